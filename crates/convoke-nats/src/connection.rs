//! The connection: always there as a value, whether or not a server is.
mod attempts;
pub(crate) mod denied;
pub(crate) mod drain;
pub(crate) mod fire;
pub(crate) mod health;
pub(crate) mod incidents;
pub(crate) mod lame_duck;
mod optional_calls;
pub(crate) mod pull_budget;
pub(crate) mod request;
pub(crate) mod stall;

use std::{collections::BTreeSet, sync::Arc, sync::Weak, sync::atomic::Ordering, time::Duration};

use async_nats::{Client, Event, ServerError, Subscriber, connection::State, jetstream};
use bytes::Bytes;
use tokio::{sync::watch, time::Instant};

use crate::{
    base::{config::Config, error::Error},
    connection::{denied::DeniedSubject, incidents::RecentIncidents},
};
use attempts::{FailedAttempts, TlsStart};
use lame_duck::ServerMove;
use optional_calls::OptionalCalls;

/// The interval at which the client's state is compared with what its events said; it drops events in a storm.
const RECONCILE: Duration = Duration::from_millis(250);
/// The time after which all subscriptions are made anew when one was denied or over the limit: the server does not
/// say when it would allow it.
const DENIED_AGAIN: Duration = Duration::from_secs(15);
/// The time that a new connection's subscriptions get to be rejected again, so that health does not flap.
const RESUBSCRIBED_WITHIN: Duration = Duration::from_secs(2);
/// The server's error for a subscription over its limit. It drops the subscription, and keeps the connection.
const TOO_MANY_SUBSCRIPTIONS: &str = "maximum subscriptions exceeded";
/// Longest answer of a server to a JetStream request made through [`ServerConnection::jetstream`].
const API_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection that is kept, or tried for ever.
#[derive(Debug)]
pub(crate) struct ServerConnection {
    client: Client,
    jetstream: jetstream::Context,
    servers: String,
    /// Precedes `API` in the subjects of JetStream, if it has a domain.
    domain: Option<String>,
    moves: ServerMove,
    state: Arc<watch::Sender<LinkState>>,
    troubles: Arc<RecentIncidents>,
    optional_calls: Arc<OptionalCalls>,
}

/// The state of the connection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LinkState {
    pub(crate) connected: bool,
    /// The number of times that the connection broke. Another number means that what was in flight is lost.
    pub(crate) breaks: u64,
    /// The last reason why it could not be made.
    pub(crate) trouble: Option<ConnectTrouble>,
    /// The cause behind `trouble`, once every server has been tried.
    pub(crate) attempts: Option<FailedAttempts>,
    /// True if the connected server has announced that it will shut down.
    lame_duck: bool,
    /// The subjects that the server denied on this connection.
    pub(crate) denied: BTreeSet<DeniedSubject>,
    /// True if the server rejected a subscription of this connection because of its limit.
    over_limit: bool,
    /// The time of the last connection that followed such a one.
    resubscribed: Option<Instant>,
}

impl LinkState {
    /// Returns `true` if no connection can be made until the configuration changes.
    pub(crate) fn is_refused(&self) -> bool {
        self.trouble == Some(ConnectTrouble::Credentials)
            || self.attempts.as_ref().is_some_and(|attempts| attempts.permanent)
    }

    /// Explains why there is no connection to these servers, and what to do.
    pub(crate) fn explain(&self, servers: &str) -> String {
        let cause = match (&self.trouble, &self.attempts) {
            (Some(ConnectTrouble::Credentials), _) => {
                return format!(
                    "NATS at {servers} rejected the credentials: correct the user, token, key or credentials file"
                );
            }
            (_, Some(FailedAttempts { cause, .. })) | (Some(ConnectTrouble::Other(cause)), None) => {
                format!(" ({})", cause.trim_start_matches("nats: "))
            }
            (None, None) => String::new(),
        };
        let advice = self.attempts.as_ref().and_then(|attempts| attempts.advice);
        format!(
            "NATS cannot be reached at {servers}{cause}: {}",
            advice.unwrap_or("start it or correct the address")
        )
    }

    fn note_breaks(&mut self, breaks: u64) {
        self.lame_duck &= breaks == self.breaks;
        self.breaks = breaks;
    }
}

/// Why a connection could not be made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ConnectTrouble {
    /// The server does not accept us.
    Credentials,
    /// Anything else, in async-nats' words.
    Other(String),
}

impl ServerConnection {
    /// Checks the configuration and starts to connect.
    ///
    /// # Errors
    /// When the configuration cannot work. A server that is away is no error.
    pub(crate) async fn connect(config: &Config) -> Result<Arc<Self>, Error> {
        let servers = config.check()?;
        let state = Arc::new(watch::Sender::new(LinkState::default()));
        let troubles = Arc::new(RecentIncidents::default());
        let optional_calls = Arc::new(OptionalCalls::default());
        let (told, heard, optional) =
            (Arc::clone(&state), Arc::clone(&troubles), Arc::clone(&optional_calls));
        let options = config.options()?.event_callback(move |event| {
            if !denial(&event).is_some_and(|denied| optional.deny(&denied)) {
                note(&told, &heard, event);
            }
            std::future::ready(())
        });
        let (attempted, tls) = (Arc::clone(&state), TlsStart::of(config));
        let options = options.reconnect_to_server_callback(move |servers, _| {
            let attempts = FailedAttempts::of(&servers, tls);
            attempted.send_if_modified(|state| {
                std::mem::replace(&mut state.attempts, attempts.clone()) != attempts
            });
            std::future::ready(None) // the client chooses the server
        });
        let client = options.connect(servers).await.map_err(|err| {
            Error::config(format!("failed to set up the connection to NATS at {}: {err}", config.servers()))
        })?;
        let (servers, domain, moves) = (config.servers(), config.domain.clone(), ServerMove::default());
        let jetstream = jetstream::ContextBuilder::new().timeout(API_TIMEOUT);
        let jetstream = jetstream.api_prefix(api_prefix(domain.as_deref())).build(client.clone());
        let link =
            Arc::new(Self { client, jetstream, servers, domain, moves, state, troubles, optional_calls });
        tokio::spawn(reconcile(Arc::downgrade(&link)));
        Ok(link)
    }

    /// The client. Its own `request` is not for us: it leaks an entry for each timeout and can hang.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// JetStream through the client; put a deadline around each call.
    pub(crate) fn jetstream(&self) -> &jetstream::Context {
        &self.jetstream
    }

    /// The JetStream domain, if one is configured.
    pub(crate) fn domain(&self) -> Option<&str> {
        self.domain.as_deref()
    }

    /// The subject of a JetStream API call, such as `STREAM.INFO.ORDERS`.
    pub(crate) fn api_subject(&self, verb: &str) -> String {
        format!("{}.{verb}", api_prefix(self.domain()))
    }

    /// The progress of a move to another server.
    pub(crate) fn moves(&self) -> &ServerMove {
        &self.moves
    }

    /// Returns `true` if there is a connection. Waits for one only during a move to another server.
    pub(crate) async fn is_usable(&self, deadline: Instant) -> bool {
        if !self.is_connected() && self.moves.is_leaving() {
            drop(tokio::time::timeout_at(deadline, self.moves.may_rejoin()).await); // the connection's state decides
        }
        self.is_connected()
    }

    /// The servers' addresses, for people.
    pub(crate) fn servers(&self) -> &str {
        &self.servers
    }

    /// The incidents that were borne.
    pub(crate) fn troubles(&self) -> &RecentIncidents {
        &self.troubles
    }

    /// The calls for which a missing permission is no problem.
    pub(crate) fn optional_calls(&self) -> &OptionalCalls {
        &self.optional_calls
    }

    /// Returns `true` if there is a connection now.
    pub(crate) fn is_connected(&self) -> bool {
        self.client.connection_state() == State::Connected
    }

    /// The subjects that the server denied on this connection.
    pub(crate) fn denied(&self) -> BTreeSet<DeniedSubject> {
        self.state.borrow().denied.clone()
    }

    /// Returns `true` if the server's limit keeps this connection from having all its subscriptions.
    pub(crate) fn lacks_subscriptions(&self) -> bool {
        let state = self.state.borrow();
        state.over_limit || state.resubscribed.is_some_and(|at| at.elapsed() < RESUBSCRIBED_WITHIN)
    }

    /// Waits until the server denies a subject that is meant. It may have done so before.
    pub(crate) async fn denial(&self, is_meant: impl Fn(&DeniedSubject) -> bool) -> DeniedSubject {
        let mut state = self.watch();
        loop {
            if let Some(denied) = state.borrow_and_update().denied.iter().find(|denied| is_meant(denied)) {
                return denied.clone();
            }
            state.changed().await.expect("this connection holds the sender");
        }
    }

    /// Subscribes, and retries for ever. Each attempt may `wait` for room in the client's queue.
    pub(crate) async fn subscribe(&self, subject: &str, wait: Duration, pause: Duration) -> Subscriber {
        loop {
            match tokio::time::timeout(wait, self.client.subscribe(subject.to_owned())).await {
                Ok(Ok(subscriber)) => return subscriber,
                _ => tokio::time::sleep(pause).await,
            }
        }
    }

    /// Sends a request that many may answer, and returns the subscription to their replies. `by` limits the sending.
    pub(crate) async fn ask_all(&self, subject: &str, body: Bytes, by: Instant) -> Result<Subscriber, Error> {
        let (subject, inbox) = (subject.to_owned(), self.client.new_inbox());
        let asked = async {
            let answers = self.client.subscribe(inbox.clone()).await.map_err(Error::unavailable)?;
            self.client.publish_with_reply(subject, inbox, body).await.map_err(Error::unavailable)?;
            Ok(answers)
        };
        tokio::time::timeout_at(by, asked).await.map_err(Error::unavailable)?
    }

    /// Tells each change.
    pub(crate) fn watch(&self) -> watch::Receiver<LinkState> {
        self.state.subscribe()
    }

    /// Waits for a connection; whether there is one.
    pub(crate) async fn connected_by(&self, deadline: Instant) -> bool {
        let mut state = self.watch();
        tokio::time::timeout_at(deadline, state.wait_for(|state| state.connected)).await.is_ok()
    }
}

/// The subject prefix of the JetStream API in a domain.
pub(crate) fn api_prefix(domain: Option<&str>) -> String {
    domain.map_or_else(|| "$JS.API".to_owned(), |domain| format!("$JS.{domain}.API"))
}

fn denial(event: &Event) -> Option<DeniedSubject> {
    let Event::ServerError(ServerError::Other(text)) = event else { return None };
    DeniedSubject::read(text)
}

fn note(state: &watch::Sender<LinkState>, troubles: &RecentIncidents, event: Event) {
    match event {
        Event::Connected => state.send_modify(|state| {
            state.connected = true;
            (state.trouble, state.attempts) = (None, None);
            state.denied.clear(); // it is asked anew
            state.resubscribed = std::mem::take(&mut state.over_limit).then(Instant::now);
        }),
        Event::Disconnected => state.send_modify(|state| {
            state.connected = false;
            state.note_breaks(state.breaks + 1);
        }),
        Event::Closed => state.send_modify(|state| state.connected = false),
        Event::ClientError(error) => {
            let text = error.to_string();
            let refused = text.contains("authorization violation") || text.contains("signing nonce");
            let trouble = if refused { ConnectTrouble::Credentials } else { ConnectTrouble::Other(text) };
            state.send_if_modified(|state| {
                let news = state.trouble.as_ref() != Some(&trouble);
                state.trouble = Some(trouble);
                news
            });
        }
        Event::SlowConsumer(sid) => {
            tracing::warn!(sid, "messages were dropped: a subscription was not read fast enough");
            troubles.tell(
                incidents::IncidentKind::Dropped,
                "messages were dropped because they were not read fast enough: add nodes, or processors to this one",
            );
        }
        Event::ServerError(ServerError::Other(text)) if text.eq_ignore_ascii_case(TOO_MANY_SUBSCRIPTIONS) => {
            if state.send_if_modified(|state| !std::mem::replace(&mut state.over_limit, true)) {
                tracing::warn!(fix = health::SUBSCRIPTIONS_FIX, "NATS rejected a subscription: too many");
            }
        }
        Event::ServerError(ref error) => {
            tracing::warn!(%error, "the NATS server reported an error");
            if let Some(denied) = denial(&event) {
                let news = |state: &mut LinkState| {
                    state.denied.len() < DeniedSubject::MAX && state.denied.insert(denied)
                };
                state.send_if_modified(news);
            }
        }
        Event::LameDuckMode => state.send_modify(|state| state.lame_duck = true),
        Event::Draining => {}
    }
}

async fn reconcile(link: Weak<ServerConnection>) {
    let mut denied_since = None;
    loop {
        let Some(link) = link.upgrade() else { return };
        if link.lacks_subscriptions() || link.state.borrow().denied.iter().any(|denied| denied.subscribe) {
            let since = *denied_since.get_or_insert_with(Instant::now);
            if since.elapsed() >= DENIED_AGAIN {
                denied_since = None;
                drop(link.client.force_reconnect().await); // a closed client needs none
            }
        } else {
            denied_since = None;
        }
        let connected = link.is_connected();
        let connects = link.client.statistics().connects.load(Ordering::Relaxed);
        link.state.send_if_modified(|state| {
            let breaks = state.breaks.max(connects.saturating_sub(1));
            let news = (state.connected, state.breaks) != (connected, breaks);
            state.connected = connected;
            state.note_breaks(breaks);
            news
        });
        drop(link);
        tokio::time::sleep(RECONCILE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_message_is_counted_and_told() {
        let (state, troubles) = (watch::Sender::new(LinkState::default()), RecentIncidents::default());
        note(&state, &troubles, Event::SlowConsumer(7));
        note(&state, &troubles, Event::SlowConsumer(7));
        assert_eq!(troubles.counters().messages_dropped, 2);
        assert!(troubles.lately()[0].contains("not read fast enough"), "{:?}", troubles.lately());
        assert!(!state.borrow().connected, "the link is as it was");
    }
}
