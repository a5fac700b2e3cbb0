//! Reads one range of a group's partitions, from the first event that was not acknowledged.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    ATTACH_BACKOFF, AttachedConsumer, ConsumerCursor, ConsumerInfo, EventConsumer, GroupSelection,
    session::SessionEnd,
};
use crate::{base::error::Error, jetstream::api};

/// The time for which a reader that ends waits for what it has in hand, so that the next one need not see it again.
const SETTLE_MAX: Duration = Duration::from_millis(500);
/// Pause between two looks whether the server has heard our acknowledgements.
const ACKED_PAUSE: Duration = Duration::from_millis(20);
/// Pages of consumers' names that are looked through; the server puts 1024 on one.
const PAGES_MAX: usize = 64;

/// The end of a reading.
#[derive(Debug)]
pub(crate) enum ReadingEnd {
    /// The reading was told to end.
    Over,
    /// The connection or the consumer is gone, or another node reads it.
    Lost(String),
    /// An event was handed back: its later ones must not be handed over before it comes again.
    HandedBack,
    /// The next event has this wire name, for which only other members have a handler.
    Lacks(String),
}

impl EventConsumer {
    /// Reads until it is told to end, or cannot go on.
    pub(crate) async fn read_range(
        &self,
        label: &str,
        generation: u64,
        selection: &GroupSelection,
        cursor: &mut ConsumerCursor,
    ) -> ReadingEnd {
        self.server.health.consumer_waits(label, "it is being set up");
        let mut backoff = ATTACH_BACKOFF;
        let attached = loop {
            match self.attach_range(generation, selection, cursor).await {
                Ok(attached) => break attached,
                Err(error)
                    if self.server.link.is_connected() && !error.is_permanent() && !backoff.is_longest() =>
                {
                    self.server.health.consumer_waits(label, error.to_string());
                    tokio::select! {
                        () = tokio::time::sleep(backoff.next_pause()) => {}
                        () = self.told_to_end() => return ReadingEnd::Over,
                    }
                }
                Err(error) => return ReadingEnd::Lost(error.to_string()),
            }
        };
        self.server.health.consumer_runs(label);
        cursor.flight.mend();
        let end = self.session(attached, cursor).await;
        match end {
            SessionEnd::Left => {
                self.settle_all(cursor).await;
                ReadingEnd::Over
            }
            SessionEnd::Lacks(name) => {
                self.settle_all(cursor).await;
                ReadingEnd::Lacks(name)
            }
            SessionEnd::Lost(why) => ReadingEnd::Lost(why.into_owned()),
            SessionEnd::HandedBack => ReadingEnd::HandedBack,
        }
    }

    /// Makes the consumer of this generation where the one before had come to, and removes that one.
    async fn attach_range(
        &self,
        generation: u64,
        selection: &GroupSelection,
        cursor: &mut ConsumerCursor,
    ) -> Result<AttachedConsumer, Error> {
        let stream = self.names.stream(self.source);
        let state = self.stream_state(&stream, cursor).await?;
        let prefix = self.name.rsplit_once('=').map_or(&*self.name, |(prefix, _)| prefix).to_owned() + "=";
        let before = self.generations(&stream, &prefix).await?;
        let info = match before.last() {
            Some(last) if *last > generation => {
                return Err(Error::unavailable("another node reads these partitions"));
            }
            // the server's answer to our request was lost
            Some(last) if *last == generation => self.progress(&stream, &self.name).await?,
            last => {
                let replaced_from = self.find_replacement(&state, cursor.resume_point(), cursor).await?;
                let previous = match last {
                    Some(last) => Some(self.progress(&stream, &format!("{prefix}{last}")).await?),
                    None => self.check_namespace().await.map(|()| None)?,
                };
                let config = self.successor(&state, previous.as_ref(), selection, replaced_from).await?;
                self.write(&stream, &self.name, config, "create").await?
            }
        };
        for older in before.iter().filter(|older| **older < generation) {
            self.remove(&stream, &format!("{prefix}{older}")).await?;
        }
        Ok(self.attached(&state, &info, info.next_unacknowledged(), cursor))
    }

    /// The generations of the consumers that are there, in order.
    pub(super) async fn generations(&self, stream: &str, prefix: &str) -> Result<Vec<u64>, Error> {
        let names = self.consumer_names(stream).await?;
        let mut generations: Vec<u64> =
            names.iter().filter_map(|name| name.strip_prefix(prefix)?.parse().ok()).collect();
        generations.sort_unstable();
        Ok(generations)
    }

    pub(crate) async fn consumer_names(&self, stream: &str) -> Result<Vec<String>, Error> {
        #[derive(Deserialize)]
        struct Page {
            total: usize,
            consumers: Option<Vec<String>>,
        }
        let mut names = Vec::new();
        for _ in 0..PAGES_MAX {
            let verb = format!("CONSUMER.NAMES.{stream}");
            let page: Page = self
                .server
                .requests
                .api(&verb, &json!({ "offset": names.len() }))
                .await
                .map_err(|error| self.failed(&error))?;
            let consumers = page.consumers.unwrap_or_default();
            let is_last = consumers.is_empty() || names.len() + consumers.len() >= page.total;
            names.extend(consumers);
            if is_last {
                break;
            }
        }
        Ok(names)
    }

    pub(super) async fn progress(&self, stream: &str, name: &str) -> Result<ConsumerInfo, Error> {
        let verb = format!("CONSUMER.INFO.{stream}.{name}");
        let info: ConsumerInfo = self.server.requests.api(&verb, &Value::Null).await.map_err(|error| {
            if error.err_code() == api::CONSUMER_NOT_FOUND {
                return Error::unavailable(format!("the consumer {name} was removed meanwhile"));
            }
            self.failed(&error)
        })?;
        self.check_format("consumer", &info.config)?;
        Ok(info)
    }

    /// Waits a little until what is in hand is settled, and the server knows.
    async fn settle_all(&self, cursor: &ConsumerCursor) {
        let until = Instant::now() + SETTLE_MAX;
        while Instant::now() < until && self.server.link.is_connected() {
            if cursor.flight.len() == 0 {
                match self.progress(&self.names.stream(self.source), &self.name).await {
                    Ok(progress) if progress.num_ack_pending > 0 => {}
                    _ => return,
                }
            }
            drop(tokio::time::timeout(ACKED_PAUSE, cursor.flight.settled.notified()).await);
        }
    }
}
