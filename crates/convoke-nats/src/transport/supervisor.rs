//! Watches the connection, and makes sure that the server holds what a node needs whenever there is one.

use std::{collections::BTreeSet, time::Duration};

use convoke_core::{backend::backoff::shortened, health::Finding};
use serde_json::Value;
use tokio::time::Instant;

use super::{node_id::NodePresence, provision::Provision};
use crate::{
    admin::check::{self, AccountInfo},
    base::{config::Config, error::Error, subjects::NodeSubjects},
    connection::{
        denied::DeniedSubject,
        health::{ServerStanding, unreachable},
    },
    jetstream::api::{self, ApiError},
    server::ServerAccess,
};

/// Pause between two looks at a server that is not ready.
const PAUSE: Duration = Duration::from_millis(500);
/// A node that was ready says in its log what is wrong when it lasts for so long: another server may take the node, and a
/// cluster that lost one chooses new leaders.
const PASSES_WITHIN: Duration = Duration::from_secs(3);
/// The interval at which a node checks its ID, the streams' format and the server's clock. It also checks when it hears of another node.
const LOOK: Duration = Duration::from_secs(30);
/// A server without JetStream is asked so often before it counts as one that has none.
const NO_API_MAX: u32 = 4;

pub(crate) struct TransportSupervisor {
    pub(crate) server: ServerAccess,
    pub(crate) config: Config,
    pub(crate) names: NodeSubjects,
    pub(crate) instance: String,
    /// The declarations of the buckets that a startup needs.
    pub(crate) buckets: Vec<Value>,
}

/// The facts from earlier looks.
#[derive(Default)]
struct SeenServers {
    presence: Option<NodePresence>,
    /// The streams were there once.
    declared: bool,
    /// Since when something is wrong.
    since: Option<Instant>,
    /// The log says so.
    told: bool,
    no_api: u32,
    /// The limit that failed the previous attempt to start.
    limit: Option<String>,
    /// The changes to streams that are in the log.
    changes: BTreeSet<String>,
}

impl SeenServers {
    /// Returns `true` if a limit has failed the startup twice in the same way. Once is not enough, because the streams
    /// that another node is creating can count as both missing and reserved.
    fn is_at_limit(&mut self, error: &Error) -> bool {
        let limit = error.is_limit().then(|| error.to_string());
        let previous = std::mem::replace(&mut self.limit, limit);
        self.limit.is_some() && self.limit == previous
    }
}

impl TransportSupervisor {
    pub(crate) async fn run(self) {
        tokio::select! {
            biased;
            why = self.denied_at_the_start() => self.fail(why),
            () = self.watch() => {}
        }
    }

    /// Waits until the server denies what a node does before it is ready: without it, it serves nothing.
    async fn denied_at_the_start(&self) -> String {
        let mut state = self.server.link.watch();
        let denied = match state.wait_for(|state| !state.denied.is_empty()).await {
            Ok(state) => state.denied.first().map(DeniedSubject::to_string),
            Err(_) => None, // the link is gone
        };
        match denied {
            Some(why) if !self.server.health.was_ready() => why,
            _ => std::future::pending().await, // its health tells
        }
    }

    async fn watch(&self) {
        let mut state = self.server.link.watch();
        let mut seen = SeenServers::default();
        loop {
            let now = state.borrow_and_update().clone();
            if now.connected {
                match self.look(&mut seen).await {
                    Ok(account) => {
                        self.up(&mut seen);
                        tokio::select! {
                            _ = state.changed() => continue,
                            () = self.server.health.recheck_wanted() => {}
                            error = self.guard(&mut seen, &account) => return self.fail(error.to_string()),
                        }
                    }
                    Err(error) if error.is_permanent() || seen.is_at_limit(&error) => {
                        return self.fail(error.to_string());
                    }
                    Err(error) => self.down(&mut seen, error.to_string()),
                }
            } else if now.is_refused() && !seen.declared {
                return self.fail(now.explain(self.server.link.servers()));
            } else if now.breaks > 0 || now.trouble.is_some() {
                self.down(&mut seen, unreachable(&self.server.link));
            }
            if let Ok(Err(_)) = tokio::time::timeout(shortened(PAUSE), state.changed()).await {
                return;
            }
        }
    }

    /// Checks that everything is as it should be.
    async fn look(&self, seen: &mut SeenServers) -> Result<AccountInfo, Error> {
        self.check_version()?;
        let account = self.check_jetstream(seen).await?;
        let provision = self.provision(&account);
        if seen.declared {
            provision.while_running(&mut seen.changes).await?;
        } else {
            provision.at_startup().await?;
        }
        seen.declared = true;
        match &mut seen.presence {
            Some(presence) => self.still_ours(presence).await?,
            None => {
                let claim = NodePresence::claim(
                    &self.server.link,
                    &self.server.requests,
                    &self.names,
                    &self.instance,
                );
                seen.presence = Some(claim.await?);
            }
        }
        self.read_clock().await;
        Ok(account)
    }

    async fn read_clock(&self) {
        self.server.clock.read(&self.server.requests, &self.names).await;
        if let Some(finding) = self.server.clock.finding() {
            tracing::warn!(%finding, "the clocks differ; delays and schedules follow the server's");
        }
    }

    fn provision<'a>(&'a self, account: &'a AccountInfo) -> Provision<'a> {
        let Self { server, config, names, buckets, .. } = self;
        Provision { server, config, names, account, buckets }
    }

    /// Ends when another node took over the id, or the storage format has changed. While the server does not say, the
    /// node goes on.
    async fn guard(&self, seen: &mut SeenServers, account: &AccountInfo) -> Error {
        loop {
            let Some(presence) = &mut seen.presence else { return std::future::pending().await };
            drop(tokio::time::timeout(shortened(LOOK), presence.challenged()).await);
            while let Err(error) = self.still_ours(presence).await {
                if error.is_permanent() {
                    return error;
                }
                tokio::time::sleep(shortened(PAUSE)).await;
            }
            match self.provision(account).review(&mut seen.changes).await {
                Err(error) if error.is_permanent() => return error,
                Err(error) => tracing::debug!(%error, "failed to check the streams; retrying"),
                Ok(_missing) => {} // an operator may be restoring one, so it is recreated only when it is needed
            }
            self.read_clock().await;
        }
    }

    /// A node whose id was taken stops its work at once: the other one does it.
    async fn still_ours(&self, presence: &mut NodePresence) -> Result<(), Error> {
        let checked = presence.check().await;
        if checked.as_ref().is_err_and(Error::is_permanent) {
            self.server.work.leaving.cancel();
        }
        checked
    }

    fn check_version(&self) -> Result<(), Error> {
        let Some(info) = self.server.link.client().try_server_info() else { return Ok(()) };
        Finding::refusal(&[check::of_version(&info.version)]).map_or(Ok(()), |why| Err(Error::refused(why)))
    }

    async fn check_jetstream(&self, seen: &mut SeenServers) -> Result<AccountInfo, Error> {
        let error = match self.server.requests.api::<AccountInfo>("INFO", &Value::Null).await {
            Ok(account) => {
                seen.no_api = 0;
                return Ok(account);
            }
            Err(error) => error,
        };
        let refused = matches!(error.err_code(), api::NOT_ENABLED | api::NOT_ENABLED_FOR_ACCOUNT);
        if error.is_no_api() && !seen.declared {
            seen.no_api += 1;
        }
        if !seen.declared && (refused || seen.no_api >= NO_API_MAX) {
            return Err(Error::refused(check::off(&self.config).to_string()));
        }
        Err(Error::unavailable(match error {
            ApiError::Answer(answer) => format!("JetStream is not ready: {}", answer.description),
            ApiError::Transport(error) => {
                format!("JetStream is not responding ({error}): check the NATS server's log")
            }
        }))
    }

    fn up(&self, seen: &mut SeenServers) {
        seen.since = None;
        if std::mem::take(&mut seen.told) {
            tracing::info!(servers = self.server.link.servers(), "NATS is back");
        }
        self.server.health.streams_seen();
        self.server.health.set(ServerStanding::Ready);
    }

    fn down(&self, seen: &mut SeenServers, why: String) {
        let since = *seen.since.get_or_insert_with(Instant::now);
        if !seen.told && (!seen.declared || since.elapsed() >= PASSES_WITHIN) {
            tracing::warn!("{why}");
            seen.told = true;
        }
        self.server.health.set(if seen.declared {
            ServerStanding::Silent(why)
        } else {
            ServerStanding::Trouble(why)
        });
    }

    fn fail(&self, why: String) {
        tracing::error!("{why}");
        self.server.health.set(ServerStanding::Failed(why));
    }
}
