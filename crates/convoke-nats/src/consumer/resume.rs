//! A node reads on from the first event that its consumer has not acknowledged or its checkpoint lacks, whichever is lower.
//!
//! What the server sent to a process that was killed, or into a connection that broke, would else come again after the ack
//! wait, behind newer events of its key. So each attach makes a new consumer there, and removes the last one only then. What
//! was handled and not acknowledged comes again, too: the node's record says that it is done.

use std::time::{Duration, Instant, SystemTime};

use convoke_core::backend::transport::{Position, ResumePoint, Settled, StreamMark, StreamNotice};
use serde_json::json;

use super::{
    AttachedConsumer, ConsumerCursor, ConsumerInfo, EventConsumer,
    info::{LIVE, READ_UNTIL, REPEATS_UNTIL},
};
use crate::{
    base::error::Error,
    dead_letters::max_deliver::{MaxDeliverAdvisory, MaxDeliverWatch},
    jetstream::declare::StreamInfo,
    server::ServerAccess,
};

/// The metadata in which a consumer remembers how many processes of its node ended over the first event it had in hand.
const CRASHES: &str = "convoke-crashes";
/// A start waits longer than this for its first attach, so an attach within this time is part of the start.
const PROMPT_ATTACH: Duration = Duration::from_secs(1);

/// The moment at which a node started a consumer.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeStart {
    at: Instant,
    had_streams: bool,
}

impl NodeStart {
    pub(super) fn now(server: &ServerAccess) -> Self {
        Self { at: Instant::now(), had_streams: server.link.is_connected() && server.health.was_ready() }
    }

    /// The broker's time at the start, or `None` if the node is still starting. Only a late attach depends on clocks.
    fn broker_time(self, server: &ServerAccess) -> Option<SystemTime> {
        let (now, waited) = (server.clock.now().unwrap_or_else(SystemTime::now), self.at.elapsed());
        now.checked_sub(waited).filter(|_| !self.had_streams || waited >= PROMPT_ATTACH)
    }
}

/// The place at which a node goes on.
#[derive(Debug, PartialEq, Eq)]
struct Resumption {
    start: u64,
    /// Processes in a row that ended with the same event in hand.
    crashes: u32,
    /// Events up to this one are handed over one at a time.
    suspects_until: u64,
}

impl ConsumerInfo {
    /// `restarted`: whether another process of the node made the consumer. After `suspicious` crashes events are handed over
    /// one at a time, up to the last one that was in hand: the next crash shows which of them ends the node.
    fn resumption(&self, restarted: bool, suspicious: u32) -> Resumption {
        let start = self.next_unacknowledged();
        let known = self.metadata(CRASHES).unwrap_or(0);
        let stands_still = self.ack_floor.consumer_seq == 0;
        let crashes = match (self.num_ack_pending, restarted) {
            (0, _) => 0,
            (_, false) => known,
            (_, true) if stands_still => known + 1,
            (_, true) => known.clamp(1, suspicious), // it was another event's fault, or still is one's
        };
        let suspects_until = if crashes < suspicious { 0 } else { self.delivered.stream_seq };
        Resumption { start, crashes, suspects_until }
    }
}

/// Creates the node's next consumer, and removes the previous one.
pub(super) async fn attach(
    consumer: &EventConsumer,
    cursor: &mut ConsumerCursor,
) -> Result<AttachedConsumer, Error> {
    let stream = consumer.names.stream(consumer.source);
    let state = consumer.stream_state(&stream, cursor).await?;
    let first_end = *cursor.first_end.get_or_insert(state.state.last_seq);
    let checkpoint = consumer.consume.resume_point().await;
    let replaced_from =
        consumer.find_replacement(&state, checkpoint.or(cursor.resume_point()), cursor).await?;
    let prefix = format!("{}=", consumer.name);
    let before = consumer.generations(&stream, &prefix).await?;
    let saved = checkpoint.map(|checkpoint| checkpoint.next.sequence);
    let (mut crashes, mut acknowledged, mut repeats_until) = (0, 0, 0);
    let (next, read_until) = if let Some(last) = before.last() {
        let previous = consumer.progress(&stream, &format!("{prefix}{last}")).await?;
        let resumption = resumption(consumer, &stream, &previous, cursor).await?;
        (crashes, cursor.suspects_until) = (resumption.crashes, resumption.suspects_until);
        let skips_culprit = resumption.start > previous.next_unacknowledged();
        let behind = saved.filter(|saved| *saved < resumption.start && !skips_culprit);
        repeats_until = previous.repeats_until(behind.is_some());
        match behind {
            Some(saved) => {
                acknowledged = resumption.start.min(replaced_from.unwrap_or(u64::MAX));
                (saved, previous.read_until().map(|_| 0))
            }
            None => (resumption.start, previous.read_until()),
        }
    } else {
        consumer.check_namespace().await?;
        if saved.is_some() {
            // The store may have been restored, and no consumer is left to show how far the node had come.
            repeats_until = state.state.last_seq;
        }
        let read = cursor.flight.oldest().or(cursor.last_seen.map(|last| last + 1));
        match saved.or(read).or(replaced_from) {
            Some(next) => (next, Some(0)),
            None => (first_since_start(consumer, &state, first_end, cursor.started).await?, Some(0)),
        }
    };
    let (next, read_until) = replaced_from.map_or((next, read_until), |from| (next.min(from), Some(0)));
    let start = consumer.start_within(&state, next, read_until).await?;
    save_start(consumer, &state, start).await?;
    let name = format!("{prefix}{}", before.last().map_or(0, |last| last + 1));
    let mut config = consumer.config();
    config["name"] = name.as_str().into();
    config["durable_name"] = name.as_str().into();
    config["deliver_policy"] = "by_start_sequence".into();
    config["opt_start_seq"] = start.into();
    let read_until = read_until.unwrap_or(state.state.last_seq);
    config["metadata"] = json!({
        CRASHES: crashes.to_string(),
        LIVE: json!(consumer.consume.live_names()).to_string(),
        READ_UNTIL: read_until.to_string(),
        REPEATS_UNTIL: repeats_until.to_string(),
    });
    let info = consumer.write(&stream, &name, config, "create").await?;
    for older in before {
        consumer.remove(&stream, &format!("{prefix}{older}")).await?;
    }
    cursor.last_seen.get_or_insert(start - 1);
    Ok(AttachedConsumer { acknowledged, ..consumer.attached(&state, &info, start, cursor) })
}

/// Where a new node begins. If it started without NATS, events were stored before its first look, perhaps from its own outbox.
async fn first_since_start(
    consumer: &EventConsumer,
    stream: &StreamInfo,
    first_end: u64,
    started: Option<NodeStart>,
) -> Result<u64, Error> {
    let started = started.and_then(|started| started.broker_time(&consumer.server));
    let Some(started) = started.filter(|time| stream.newest().is_some_and(|(_, stored)| stored > *time))
    else {
        return Ok(first_end + 1);
    };
    let found = consumer.events().first_after(started, stream.first_kept()..first_end + 1).await;
    found.map_err(|error| consumer.failed(&error))
}

/// Resets the count of crashes at a graceful shutdown, so that deployments do not dead-letter an event that is only waiting.
pub(super) async fn forget_crashes(consumer: &EventConsumer, name: &str) -> Result<(), Error> {
    let stream = consumer.names.stream(consumer.source);
    let progress = consumer.progress(&stream, name).await?;
    if progress.metadata(CRASHES).unwrap_or(0_u32) == 0 {
        return Ok(());
    }
    let mut config = progress.config;
    config["metadata"][CRASHES] = "0".into();
    consumer.write(&stream, name, config, "update").await.map(drop)
}

/// Saves the start in the checkpoint, which decides if the consumer is lost.
async fn save_start(consumer: &EventConsumer, stream: &StreamInfo, start: u64) -> Result<(), Error> {
    let at = |sequence| Position { epoch: stream.epoch(), sequence };
    let newest = stream.newest().map(|(sequence, stored)| StreamMark::new(at(sequence), stored));
    consumer.consume.notice(StreamNotice::Resumed(ResumePoint::new(at(start), newest)));
    if consumer.consume.resume_point().await.is_none() {
        return Ok(());
    }
    match consumer.consume.save_checkpoint().await {
        Settled::Done if !consumer.consume.needs_resume() => Ok(()),
        _ => Err(Error::unavailable("failed to save the checkpoint")),
    }
}

async fn resumption(
    consumer: &EventConsumer,
    stream: &str,
    progress: &ConsumerInfo,
    cursor: &ConsumerCursor,
) -> Result<Resumption, Error> {
    let deliveries_max = consumer.config.deliveries_max;
    let resumption = progress.resumption(cursor.epoch.is_none(), (deliveries_max / 2).max(1));
    let alone = progress.delivered.consumer_seq == progress.ack_floor.consumer_seq + 1;
    if resumption.crashes < deliveries_max || !alone {
        return Ok(resumption);
    }
    // the only event that was in hand, and none behind it was handled
    let culprit = progress.delivered.stream_seq;
    let given_up = MaxDeliverAdvisory::of(stream, &consumer.name, culprit, resumption.crashes);
    let (names, server) = (consumer.names.clone(), consumer.server.clone());
    let watch = MaxDeliverWatch { names, server, node: Default::default() };
    watch.give_up(&given_up).await.map_err(|error| consumer.failed(&error))?;
    Ok(Resumption { start: culprit + 1, crashes: 0, suspects_until: 0 })
}

impl ConsumerCursor {
    /// Returns `true` while events are handed over one at a time, to find the one that crashes the node.
    pub(super) fn has_suspects(&self) -> bool {
        let next = self.last_seen.map_or(0, |last| last + 1);
        self.flight.oldest().unwrap_or(next) <= self.suspects_until
    }
}

#[cfg(test)]
mod tests {
    use super::{super::info::ReadingPlace, *};

    const SUSPICIOUS: u32 = 3;

    #[track_caller]
    fn check(before: (u64, u32), now: (u64, u64, u64), restarted: bool, expected: (u64, u32, u64)) {
        let (opt_start, known) = before;
        let (floor, delivered, in_hand) = now;
        let place = |stream_seq| ReadingPlace { stream_seq, consumer_seq: stream_seq + 1 - opt_start };
        let progress = ConsumerInfo {
            config: json!({"opt_start_seq": opt_start, "metadata": {CRASHES: known.to_string()}}),
            ack_floor: place(floor),
            delivered: place(delivered),
            num_ack_pending: in_hand,
            ..ConsumerInfo::default()
        };
        let (start, crashes, suspects_until) = expected;
        let expected = Resumption { start, crashes, suspects_until };
        assert_eq!(progress.resumption(restarted, SUSPICIOUS), expected);
    }

    #[test]
    fn a_node_reads_on_from_the_first_event_that_was_not_acknowledged() {
        check((1, 0), (9, 9, 0), true, (10, 0, 0));
        check((1, 0), (9, 20, 4), false, (10, 0, 0));
        check((1, 0), (9, 20, 4), true, (10, 1, 0));
    }

    #[test]
    fn crashes_over_one_event_are_counted_and_their_suspects_are_handed_over_one_at_a_time() {
        check((10, 1), (9, 20, 4), true, (10, 2, 0));
        check((10, 2), (9, 20, 4), true, (10, 3, 20));
        check((10, 3), (12, 13, 1), true, (13, 3, 13)); // innocent ones went by
        check((13, 3), (12, 13, 1), true, (13, 4, 13));
        check((13, 4), (12, 13, 1), false, (13, 4, 13));
        check((13, 4), (30, 30, 0), true, (31, 0, 0));
    }
}
