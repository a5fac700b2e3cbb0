//! Follows a session's position in the event stream, to notice events that are dropped before they are read.

use std::ops::RangeInclusive;

use convoke_core::backend::transport::StreamGap;

use super::delivery::DeliveryInfo;

/// How far a session has read.
///
/// The server skips dropped events as silently as those that do not match the filter. So after a jump that happened while the
/// session was behind, the start of the stream is looked up to tell the two apart.
#[derive(Debug, Default)]
pub(super) struct ReadPosition {
    /// True if other nodes read the same consumer, so that delivery numbers have gaps.
    shared: bool,
    /// The number of the last delivery.
    number: u64,
    /// The sequence number of the last first delivery, or the one before the consumer's start.
    delivered: u64,
    /// No event up to this sequence number is still to come.
    until: u64,
    /// True if events may be waiting at the server.
    behind: bool,
    /// The position before the earliest jump that is not explained yet.
    jumped_from: Option<u64>,
    /// True until the session has left the oldest events behind. There, the stream is expected to drop what was just read.
    at_oldest: bool,
}

/// A delivery did not arrive, so later ones would be out of order.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DeliveryLost;

impl ReadPosition {
    /// For a consumer that starts at `start` in a stream with these sequence numbers, and has `waiting` events.
    pub(super) fn new(start: u64, stream: RangeInclusive<u64>, waiting: u64, shared: bool) -> Self {
        let delivered = start.max(*stream.start()).saturating_sub(1);
        let until = if waiting == 0 { delivered.max(*stream.end()) } else { delivered };
        let at_oldest = start <= *stream.start() && *stream.start() > 1;
        Self { shared, number: 0, delivered, until, behind: waiting > 0, jumped_from: None, at_oldest }
    }

    /// Notes a delivery, and returns the sequence numbers that it skipped. `is_asking`: the server may send more.
    pub(super) fn delivered(
        &mut self,
        delivery: &DeliveryInfo,
        is_asking: bool,
    ) -> Result<Option<RangeInclusive<u64>>, DeliveryLost> {
        let previous = std::mem::replace(&mut self.number, delivery.number);
        let follows = delivery.number == previous + 1;
        if !follows && !self.shared && previous > 0 {
            return Err(DeliveryLost);
        }
        let mut skipped = None;
        if delivery.sequence > self.delivered {
            skipped = Some(self.delivered + 1..=delivery.sequence - 1)
                .filter(|skipped| follows && !skipped.is_empty());
            self.move_past(delivery.sequence - 1);
            (self.delivered, self.until) = (delivery.sequence, self.until.max(delivery.sequence));
        }
        self.behind = delivery.waiting > 0 || !is_asking;
        Ok(skipped)
    }

    pub(super) fn has_delivery(&self) -> bool {
        self.number > 0
    }

    /// Notes a heartbeat, with the server's last delivery number and position. Returns `true` if nothing up to there is missing.
    pub(super) fn idle(&mut self, number: u64, sequence: u64) -> bool {
        let is_complete = self.shared || number == self.number;
        if is_complete {
            self.move_past(sequence);
            self.behind = false;
        }
        is_complete
    }

    fn move_past(&mut self, sequence: u64) {
        if sequence > self.until && self.behind {
            self.jumped_from.get_or_insert(self.until);
        }
        self.until = self.until.max(sequence);
    }

    /// Returns `true` if the start of the stream should be looked up for [`compare`](Self::compare).
    pub(super) fn may_miss_events(&self) -> bool {
        self.behind || self.jumped_from.is_some()
    }

    /// Compares the position with the first sequence number that the stream still has.
    pub(super) fn compare(&mut self, first_kept: u64) -> Option<StreamGap> {
        let jumped_from = self.jumped_from.take().filter(|_| !self.at_oldest);
        let first = jumped_from.or(self.behind.then_some(self.until)).map(|read| read + 1);
        let first = first.filter(|first| *first < first_kept);
        self.at_oldest = first.is_some() || self.at_oldest && self.until < first_kept;
        self.until = self.until.max(first_kept - 1);
        Some(StreamGap::Expired { first: first?, last: first_kept - 1 })
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn deliver(
        position: &mut ReadPosition,
        (number, sequence): (u64, u64),
        waiting: u64,
    ) -> Result<Option<RangeInclusive<u64>>, DeliveryLost> {
        position
            .delivered(&DeliveryInfo { sequence, number, deliveries: 1, stored: UNIX_EPOCH, waiting }, true)
    }

    #[test]
    fn a_jump_is_a_gap_only_if_the_stream_has_dropped_what_was_skipped() {
        for (first_kept, expected) in [(11, None), (40, Some(StreamGap::Expired { first: 11, last: 39 }))] {
            let mut position = ReadPosition::new(10, 1..=90, 5, false);
            assert_eq!(deliver(&mut position, (1, 10), 4), Ok(None));
            assert_eq!(deliver(&mut position, (2, 40), 0), Ok(Some(11..=39)));
            assert_eq!(position.compare(first_kept), expected);
            assert!(!position.may_miss_events());
        }
    }

    #[test]
    fn an_idle_consumer_misses_nothing_while_other_events_expire() {
        let mut position = ReadPosition::new(10, 1..=90, 0, false);
        assert!(position.idle(0, 500));
        assert_eq!(deliver(&mut position, (1, 900), 0), Ok(Some(10..=899)));
        assert!(!position.may_miss_events());
    }

    #[test]
    fn a_consumer_that_starts_at_the_oldest_event_may_see_it_expire() {
        let mut position = ReadPosition::new(50, 50..=900, 5, false);
        assert!(deliver(&mut position, (1, 70), 4).is_ok());
        assert_eq!(position.compare(60), None);
        assert_eq!(position.compare(80), Some(StreamGap::Expired { first: 71, last: 79 }));
        assert_eq!(position.compare(80), None, "a gap is reported once");
    }

    #[test]
    fn a_missing_delivery_ends_the_session_unless_the_consumer_is_shared() {
        for (shared, expected) in [(false, Err(DeliveryLost)), (true, Ok(None))] {
            let mut position = ReadPosition::new(1, 1..=9, 9, shared);
            assert!(deliver(&mut position, (1, 1), 8).is_ok());
            assert_eq!(deliver(&mut position, (3, 3), 6), expected);
        }
    }
}
