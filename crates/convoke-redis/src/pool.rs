//! The way to Redis: every call has a deadline, and a dead connection is replaced.

use std::fmt::Display;
use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};
use std::time::Duration;

use convoke_core::backend::{backoff::Backoff, store::StoreError, sync::Mutex};
use redis::{Cmd, ErrorKind, RedisError, RedisResult, ServerErrorKind, Value};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{debug, info, warn};

use crate::config::Config;
use crate::error::{AnswerVerdict, Error, store_error, verdict};
use crate::script::ScriptCall;
use crate::waiters::RecordWaiters;

mod attempt;
mod barrier;
mod client;
mod endpoint;
mod primary;
mod sentinel_url;
mod sentinels;
mod subscription;
mod watchdog;

use attempt::CallAttempt;
use client::RedisClient;
use endpoint::invalid_settings;
pub(crate) use endpoint::{RedisEndpoint, ServerAddress};
pub(crate) use sentinels::{MonitoredPrimary, Sentinel, Sentinels};
use subscription::Subscription;
use watchdog::SilenceWatchdog;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(200));

/// A connection that is replaced when it is dead.
#[derive(Debug)]
pub(crate) struct WatchedConnection {
    pub(crate) endpoint: Arc<RedisEndpoint>,
    channel: String,
    waiters: Arc<RecordWaiters>,
    command_timeout: Duration,
    attempt_timeout: Duration,
    watchdog_timeouts: u32,
    line: Mutex<Arc<ConnectionLine>>,
    /// True since the log was told that Redis is away.
    away: AtomicBool,
}

/// A connection, which reconnects by itself when it is closed, but not when it is silent.
#[derive(Debug)]
struct ConnectionLine {
    wire: RedisClient,
    watchdog: Mutex<SilenceWatchdog>,
    /// It is replaced together with the wire, because it takes the same way to the server.
    subscription: tokio::sync::Mutex<Subscription>,
}

/// The operation of one call.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RedisOperation<'a> {
    Command(&'a Cmd),
    Script(&'a ScriptCall<'a>),
    /// Waits for `wait_replicas` replicas, if that is set.
    Replicate,
}

impl WatchedConnection {
    /// Connects with the first call. Needs the runtime it will run on.
    pub(crate) fn new(config: &Config, channel: String, waiters: Arc<RecordWaiters>) -> Result<Self, Error> {
        let endpoint = Arc::new(RedisEndpoint::new(config)?);
        let wire = endpoint.wire(&waiters).map_err(invalid_settings)?;
        let watchdog = SilenceWatchdog::new(config.watchdog_timeouts, config.connect_timeout, Instant::now());
        Ok(Self {
            endpoint,
            channel,
            waiters,
            command_timeout: config.command_timeout,
            attempt_timeout: config.attempt_timeout,
            watchdog_timeouts: config.watchdog_timeouts,
            line: Mutex::new(Arc::new(ConnectionLine::new(wire, watchdog))),
            away: AtomicBool::new(false),
        })
    }

    /// Runs an operation once: when the answer is lost, nobody knows whether it ran.
    pub(crate) async fn once(&self, operation: RedisOperation<'_>) -> Result<Value, StoreError> {
        self.attempt(operation, Instant::now() + self.command_timeout).await.map_err(store_error)
    }

    /// Runs an operation that may run several times as well as once, until it is answered or the time is up.
    pub(crate) async fn repeated(&self, operation: RedisOperation<'_>) -> Result<Value, StoreError> {
        self.repeated_with(Instant::now(), Duration::ZERO, operation).await
    }

    /// Makes one attempt of an operation, for a caller that has another way when it fails.
    pub(crate) async fn one_attempt(&self, operation: RedisOperation<'_>) -> RedisResult<Value> {
        self.attempt(operation, Instant::now() + self.attempt_timeout.min(self.command_timeout)).await
    }

    /// Repeats an operation until it is answered, or `command_timeout` has passed since `began`. A large one gets `extra` time.
    pub(crate) async fn repeated_with(
        &self,
        began: Instant,
        extra: Duration,
        operation: RedisOperation<'_>,
    ) -> Result<Value, StoreError> {
        let deadline = began + self.command_timeout + extra;
        let mut backoff = BACKOFF;
        loop {
            let attempt_ends = deadline.min(Instant::now() + self.attempt_timeout + extra);
            let error = match self.attempt(operation, attempt_ends).await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            let pause = backoff.next_pause();
            let passes = matches!(verdict(&error), AnswerVerdict::Passing | AnswerVerdict::Demoted);
            if !passes || Instant::now() + pause >= deadline {
                return Err(store_error(error));
            }
            debug!(%error, "Redis did not execute the command; retrying");
            sleep(pause).await;
        }
    }

    async fn attempt(&self, operation: RedisOperation<'_>, deadline: Instant) -> RedisResult<Value> {
        let line = self.line();
        let attempt = CallAttempt::new(self, &line);
        match timeout_at(deadline, operation.run(&line.wire)).await {
            Ok(Err(error)) if error.is_io_error() => {
                attempt.broken();
                self.is_away(&error);
                Err(error)
            }
            Ok(answer) => {
                attempt.answered();
                if self.away.load(Ordering::Relaxed) && self.away.swap(false, Ordering::Relaxed) {
                    info!("Redis is back");
                }
                if let Err(error) = &answer {
                    self.rejected(&line, error);
                }
                answer
            }
            Err(_) => Err(std::io::Error::from(std::io::ErrorKind::TimedOut).into()),
        }
    }

    /// Replaces the connection if this error shows that another one is needed.
    fn rejected(&self, line: &Arc<ConnectionLine>, error: &RedisError) {
        if matches!(verdict(error), AnswerVerdict::Demoted | AnswerVerdict::Unauthorized) {
            self.replace_stale(line);
        }
        // A cluster that was down at startup may be used before it is checked.
        if matches!(error.kind(), ErrorKind::Server(ServerErrorKind::Moved | ServerErrorKind::CrossSlot))
            && let Err(error) = self.use_cluster()
        {
            self.is_away(&error);
        }
    }

    /// Switches to the cluster protocol. Returns `false` if the settings rule out a cluster.
    pub(crate) fn use_cluster(&self) -> Result<bool, Error> {
        if self.endpoint.is_pinned() {
            return Ok(false);
        }
        let mut current = self.line.lock();
        if !self.endpoint.cluster.swap(true, Ordering::Relaxed) {
            let wire = self.endpoint.wire(&self.waiters).map_err(|error| {
                self.endpoint.cluster.store(false, Ordering::Relaxed);
                invalid_settings(error)
            })?;
            let watchdog = current.watchdog.lock().reborn(Instant::now());
            *current = Arc::new(ConnectionLine::new(wire, watchdog));
            info!("the Redis server is part of a cluster; using all of its shards");
        }
        Ok(true)
    }

    /// Makes wake-ups arrive. A user who may not subscribe polls instead.
    pub(crate) async fn listen(&self) {
        let line = self.line();
        let subscribe = async { line.subscription.lock().await.confirm(self).await };
        match timeout_at(Instant::now() + self.attempt_timeout, subscribe).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => debug!(%error, "Redis notifications are unavailable for now"),
            Err(_) => debug!("Redis notifications are unavailable for now"),
        }
    }

    /// Tells that Redis is away, once until it is back.
    fn is_away(&self, error: &dyn Display) {
        if !self.away.swap(true, Ordering::Relaxed) {
            warn!(%error, "Redis is unavailable; work that needs it is delayed or rejected");
        }
    }

    fn line(&self) -> Arc<ConnectionLine> {
        let line = Arc::clone(&self.line.lock());
        if !line.wire.is_retired() {
            return line;
        }
        self.replace(&line);
        Arc::clone(&self.line.lock())
    }

    /// An attempt that began at `began` was given up unanswered.
    fn unanswered(&self, line: &Arc<ConnectionLine>, began: Instant) {
        if line.watchdog.lock().unanswered(began, Instant::now()) {
            self.is_away(&format_args!("{} attempts got no reply", self.watchdog_timeouts));
            self.replace(line);
        }
    }

    fn replace_stale(&self, line: &Arc<ConnectionLine>) {
        if line.watchdog.lock().is_old(Instant::now()) {
            warn!("the connection to Redis is unusable; reconnecting");
            self.replace(line);
        }
    }

    fn replace(&self, line: &Arc<ConnectionLine>) {
        let mut current = self.line.lock();
        // Somebody else may have seen it first.
        if Arc::ptr_eq(&current, line) {
            match self.endpoint.wire(&self.waiters) {
                Ok(wire) => {
                    *current =
                        Arc::new(ConnectionLine::new(wire, line.watchdog.lock().reborn(Instant::now())))
                }
                Err(error) => warn!(%error, "failed to reconnect to Redis"),
            }
        }
    }
}

impl ConnectionLine {
    fn new(wire: RedisClient, watchdog: SilenceWatchdog) -> Self {
        Self { wire, watchdog: Mutex::new(watchdog), subscription: Default::default() }
    }
}

impl RedisOperation<'_> {
    async fn run(self, wire: &RedisClient) -> RedisResult<Value> {
        match self {
            Self::Command(cmd) => wire.send(cmd).await,
            Self::Script(call) => {
                let reply = match wire.send(call.by_hash()).await {
                    Err(error) if error.kind() == ErrorKind::Server(ServerErrorKind::NoScript) => {
                        wire.send(&call.by_source()).await
                    }
                    answer => answer,
                }?;
                if call.must_be_replicated(&reply) {
                    wire.replicated().await?;
                }
                Ok(reply)
            }
            Self::Replicate => wire.replicated().await.map(|()| Value::Okay),
        }
    }
}
