//! Looks at a server without changing anything: what a node would find at its start, and more.

mod account;
mod capacity;
mod consumers;
mod jobs;
mod nodes;
mod raft_groups;
mod server;
mod stream;
mod subscriptions;

use std::{sync::Arc, time::Duration};

use convoke_core::health::Finding;
use futures_util::future::join_all;
use serde_json::Value;
use tokio::time::{Instant, timeout, timeout_at};

pub(crate) use account::{AccountInfo, examine as of_account, of_consumers};
pub(crate) use capacity::{BUCKETS, examine as of_capacity};
pub(crate) use server::version as of_version;
pub(crate) use stream::of_stream;

use crate::{
    admin::permissions,
    base::{
        config::Config,
        error::Error,
        subjects::{NodeSubjects, StreamSource},
    },
    connection::{ConnectTrouble, LinkState, ServerConnection, request::RequestInbox},
    jetstream::{
        api::{self, ApiError},
        clock::BrokerClock,
        declare::{self, StreamInfo},
        format,
    },
    stores::{self, StoresConfig},
};

/// The longest time that the server may take to let us in.
const CONNECT_WAIT: Duration = Duration::from_secs(3);
/// The longest time that the streams may take to answer.
const ANSWER_WAIT: Duration = Duration::from_millis(1500);

/// Checks a NATS server against this configuration, without changing anything.
///
/// `stores` provides the namespace and the bucket settings. The result also includes the checks that passed.
///
/// # Errors
/// Returns an error if the configuration is invalid or the server cannot be queried.
pub async fn check(config: &Config, stores: &StoresConfig) -> Result<Vec<Finding>, Error> {
    let mut findings = examine(config, stores).await?;
    Finding::accept(&mut findings, &config.accept);
    Ok(findings)
}

async fn examine(config: &Config, stores: &StoresConfig) -> Result<Vec<Finding>, Error> {
    let names = NodeSubjects::of_namespace(&stores.namespace)?;
    let (link, inbox) = connect(config).await?;
    let mut findings = of_server(&link, config);
    let denied = permissions::denied(&link, &inbox, &names).await;
    // Before the permissions are judged, because those of another format name other streams.
    let usable = timeout(ANSWER_WAIT, format::check_namespace(&inbox, &names.namespace)).await;
    if let Ok(Err(error)) = usable
        && error.is_permanent()
    {
        findings.push(other_format(&error));
        return Ok(findings); // its streams cannot be compared with this release's
    }
    if !denied.is_empty() {
        findings.extend(denied);
        return Ok(findings); // what follows asks by the same subjects
    }
    findings.push(Finding::fine("permissions", "the NATS user has the permissions that every node needs"));
    let account = match inbox.api::<AccountInfo>("INFO", &Value::Null).await {
        Ok(account) => account,
        Err(error) if is_off(&error) => {
            findings.push(off(config));
            return Ok(findings);
        }
        Err(error) => return Err(unanswered(&error)),
    };
    let mut wanted = declare::streams_for_account(config, &names, account.requires_sizes(config));
    wanted.extend(stores::declared(stores, config));
    findings.extend(of_account(&account, config));
    findings.extend(capacity::summary(&account, &wanted, config));
    let (mut missing, mut there) = (Vec::new(), Vec::new());
    let (mut of_streams, mut replicated) = (Vec::new(), 0);
    for (declaration, answer) in ask_for(&inbox, wanted).await {
        let name = declare::name(&declaration);
        match answer {
            Some(Ok(stream)) => {
                there.push(name.to_owned());
                replicated += raft_groups::count(&stream);
                of_streams.extend(stream::examine(&declaration, &stream, config));
                of_streams.extend(of_consumers(&account, &stream, config));
            }
            Some(Err(error)) if error.err_code() == api::STREAM_NOT_FOUND => {
                of_streams.push(stream::missing(name));
                missing.push(declaration);
            }
            Some(Err(error)) => of_streams.push(stream::silent(name, &error.to_string())),
            None => of_streams.push(stream::silent(name, "no reply in time")),
        }
    }
    findings.extend(of_capacity(&inbox, &account, &missing, config).await);
    if there.contains(&names.stream(StreamSource::Due)) {
        let clock = BrokerClock::default();
        clock.read(&inbox, &names).await;
        findings.extend(clock.finding());
    }
    findings.extend(raft_groups::finding(replicated));
    findings.extend(of_streams);
    for source in [StreamSource::Events, StreamSource::Jobs, StreamSource::Due, StreamSource::Replays] {
        let stream = names.stream(source);
        if there.contains(&stream) {
            findings.extend(consumers::examine(&inbox, &stream, config).await?);
        }
    }
    if nodes::streams(&names).iter().all(|stream| there.contains(stream)) {
        findings.extend(nodes::examine(&inbox, &names).await);
    }
    findings.extend(jobs::examine(&link, &inbox, &names, &there).await?);
    findings.extend(subscriptions::examine(&link, &inbox, &names).await?);
    Ok(findings)
}

/// The finding about a storage format that this release may not use. The error includes the remedy.
fn other_format(error: &Error) -> Finding {
    Finding::error("storage format", error.to_string())
}

type Answered = Option<Result<StreamInfo, ApiError>>;

/// All at once: a stream without a leader does not answer.
async fn ask_for(inbox: &RequestInbox, wanted: Vec<Value>) -> Vec<(Value, Answered)> {
    let deadline = Instant::now() + ANSWER_WAIT;
    let asked = wanted.into_iter().map(async |declaration| {
        let answer = timeout_at(deadline, declare::find(inbox, &declaration)).await.ok();
        (declaration, answer)
    });
    join_all(asked).await
}

/// The findings about the server, by what it says of itself.
pub(crate) fn of_server(link: &ServerConnection, config: &Config) -> Vec<Finding> {
    let Some(info) = link.client().try_server_info() else { return Vec::new() };
    let mut findings = vec![server::version(&info.version)];
    findings.extend(server::max_payload(info.max_payload, config));
    findings.extend(server::clustered(info.cluster.as_deref(), config));
    findings.push(server::fsync(config));
    findings.extend(server::duplicate_window(config));
    findings
}

/// Returns `true` if an answer means that there is no JetStream.
fn is_off(error: &ApiError) -> bool {
    let refused = matches!(error.err_code(), api::NOT_ENABLED | api::NOT_ENABLED_FOR_ACCOUNT);
    refused || error.is_no_api()
}

pub(crate) fn off(config: &Config) -> Finding {
    match &config.domain {
        Some(domain) => Finding::error("nats", format!("JetStream does not respond in the domain {domain}"))
            .remedy("correct `nats.domain`, or check the leaf node's connection to its hub"),
        None => Finding::error("nats", "JetStream is off").remedy(
            "start the server with `-js`, or enable JetStream for the account; on a leaf node, set `nats.domain`",
        ),
    }
}

fn unanswered(error: &ApiError) -> Error {
    Error::unavailable(format!("JetStream is not responding ({error}): check the NATS server's log"))
}

/// A connection that is there, or why there is none.
async fn connect(config: &Config) -> Result<(Arc<ServerConnection>, RequestInbox), Error> {
    let link = ServerConnection::connect(config).await?;
    reach(&link, config, CONNECT_WAIT).await?;
    let opened = timeout(CONNECT_WAIT, RequestInbox::open(Arc::clone(&link))).await;
    let inbox = opened.map_err(|_| unreachable(config, &LinkState::default(), CONNECT_WAIT))??;
    Ok((link, inbox))
}

/// Waits for the connection, or for what will not pass.
pub(crate) async fn reach(link: &ServerConnection, config: &Config, wait: Duration) -> Result<(), Error> {
    let deadline = Instant::now() + wait;
    let decided = |state: &LinkState| state.connected || state.is_refused();
    let mut state = link.watch();
    drop(timeout_at(deadline, state.wait_for(decided)).await); // the state tells
    let state = state.borrow().clone();
    if state.connected { Ok(()) } else { Err(unreachable(config, &state, wait)) }
}

fn unreachable(config: &Config, state: &LinkState, wait: Duration) -> Error {
    let servers = config.servers();
    let has_advice = state.attempts.as_ref().is_some_and(|attempts| attempts.advice.is_some());
    match &state.trouble {
        _ if state.is_refused() => Error::refused(state.explain(&servers)),
        // a handshake that is not answered says no more than silence
        Some(ConnectTrouble::Other(why)) if has_advice || !why.ends_with("timed out") => {
            Error::unavailable(state.explain(&servers))
        }
        _ => Error::unavailable(format!(
            "NATS at {servers} did not respond within {} s: check its log, or correct the address",
            wait.as_secs()
        )),
    }
}
