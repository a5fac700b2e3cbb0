use super::{Verdict::*, *};

const EPOCH: u64 = 7;
/// The epoch of a recreated stream.
const NEXT: u64 = 8;

const DROPPED: &str = "the stream dropped events 11 to";
const RESTORED: &str = "it was restored";
const RECREATED: &str = "another event stream";

fn at(sequence: u64) -> Place {
    Place { epoch: EPOCH, sequence }
}

fn recreated_at(sequence: u64) -> Place {
    Place { epoch: NEXT, sequence }
}

fn stream(first: u64, last: u64) -> EventRange {
    EventRange::new(EPOCH, first, last)
}

/// A projection at event 10 that has only begun to read.
fn new() -> ProjectionRecord {
    let mut record = ProjectionRecord::new(&["added"]);
    record.position = at(10);
    record
}

/// A projection that has applied every event up to 10.
fn built() -> ProjectionRecord {
    let mut record = new();
    record.complete_since = Some(at(0));
    record
}

fn history(since: u64, until: u64) -> Option<Coverage> {
    Some(Coverage { since: at(since), until: at(until), is_whole: since == 0 })
}

/// Reduces a gap to its cause and to the position after a skip.
fn cause(obstacle: Obstacle) -> (&'static str, Place) {
    assert!(obstacle.is_gap, "{obstacle:?}");
    let cause = [DROPPED, RESTORED, RECREATED].into_iter().find(|cause| obstacle.problem.contains(cause));
    (cause.unwrap(), obstacle.skip_to)
}

#[test]
fn a_look_passes_foreign_events_and_reopens_after_expiry_restore_or_recreation() {
    let recreated = EventRange::new(NEXT, 1, 20);
    let cases = [
        ("nothing new", built(), stream(1, 10), 0, stream(1, 10), IdleAt(10)),
        ("own events", built(), stream(1, 20), 11, stream(1, 20), Read),
        ("foreign events", built(), stream(1, 20), 10, stream(1, 20), IdleAt(20)),
        ("events published during the look", built(), stream(1, 20), 10, stream(1, 25), IdleAt(20)),
        ("applied events expired", built(), stream(11, 20), 0, stream(11, 20), IdleAt(20)),
        ("every event was applied and expired", built(), stream(11, 10), 0, stream(11, 10), IdleAt(10)),
        ("an unread event expired", built(), stream(12, 20), 0, stream(12, 20), Reopen),
        ("it expired during the look", built(), stream(1, 20), 0, stream(12, 20), Reopen),
        ("it expired, and the reader may have it", built(), stream(12, 20), 15, stream(12, 20), Read),
        ("it expired before a new projection", new(), stream(12, 20), 0, stream(12, 20), IdleAt(20)),
        ("restored", built(), stream(1, 9), 0, stream(1, 9), Reopen),
        ("restored during the look", built(), stream(1, 20), 5, stream(1, 9), Reopen),
        ("recreated", built(), recreated, 15, recreated, Reopen),
        ("recreated during the look", built(), stream(1, 20), 0, recreated, Reopen),
        ("recreated under a new projection", new(), recreated, 0, recreated, Reopen),
    ];
    for (case, record, range, newest, later, verdict) in cases {
        assert_eq!(judge(&record, &StreamLook { range, newest, later }), verdict, "{case}");
    }
}

#[test]
fn a_reader_does_not_open_on_a_restored_or_recreated_stream() {
    let cases = [
        ("at the end", stream(1, 10), Ok(())),
        ("behind", stream(11, 20), Ok(())),
        ("restored", stream(1, 9), Err((RESTORED, at(9)))),
        ("recreated", EventRange::new(NEXT, 3, 20), Err((RECREATED, recreated_at(2)))),
    ];
    for (case, range, expected) in cases {
        assert_eq!(check_position(&built(), range).map_err(cause), expected, "{case}");
    }
}

#[test]
fn an_applied_event_that_vanishes_before_it_expires_reveals_a_restore() {
    assert_eq!(check_expired(&built(), stream(9, 20), 8), Ok(()));
    assert_eq!(check_expired(&built(), stream(8, 20), 8).map_err(cause), Err((RESTORED, at(7))));
}

#[test]
fn a_skip_does_not_pass_events_that_were_published_after_a_restore() {
    let mut record = built();
    record.obstacle = check_position(&record, stream(1, 4)).err();
    assert_eq!(check_position(&record, stream(1, 9)).map_err(cause), Err((RESTORED, at(4))));
    assert_eq!(check_expired(&record, stream(1, 20), 10).map_err(cause), Err((RESTORED, at(4))));
}

#[test]
fn a_jump_in_sequence_numbers_is_a_loss_only_if_the_stream_has_dropped_them() {
    let cases = [
        ("no jump", built(), [11, 12, 13], stream(14, 20), None),
        ("foreign events", built(), [11, 15, 18], stream(12, 20), Some((11, true))),
        ("expiry within the batch", built(), [11, 15, 18], stream(13, 20), Some((11, false))),
        ("expiry before the batch", built(), [12, 13, 14], stream(12, 20), Some((10, false))),
        ("expiry before a new projection", new(), [12, 13, 14], stream(12, 20), None),
    ];
    for (case, record, read, range, expected) in cases {
        let jump = first_jump(&record, read.into_iter());
        assert_eq!(jump.map(|before| (before, is_complete(&record, range, before))), expected, "{case}");
    }
}

#[test]
fn a_built_projection_passes_expired_events_only_through_the_history() {
    let cases = [
        ("no history", None, at(20), Err((DROPPED, at(20)))),
        ("a history that covers them", history(10, 30), at(20), Ok(at(30))),
        ("a history that covers the first of them", history(0, 15), at(20), Ok(at(15))),
        ("a history that ends at the position", history(0, 10), at(20), Err((DROPPED, at(20)))),
        ("a history that begins among them", history(15, 30), at(20), Err((DROPPED, at(15)))),
        ("a history that begins after them", history(25, 30), at(20), Err((DROPPED, at(20)))),
        ("recreated", None, recreated_at(0), Err((RECREATED, recreated_at(0)))),
        ("recreated, with kept events of the old stream", history(0, 15), recreated_at(0), Ok(at(15))),
    ];
    for (case, kept, start, expected) in cases {
        let found = bridge(&built(), kept, start).map(|bridge| (bridge.until, bridge.is_incomplete));
        assert_eq!(found.map_err(cause), expected.map(|until| (until, false)), "{case}");
    }
}

#[test]
fn a_new_projection_is_incomplete_unless_a_whole_history_reaches_the_stream() {
    let accepted = history(5, 30).map(|kept| Coverage { is_whole: true, ..kept });
    // The last column has `until`, `is_seamless` and `is_incomplete`.
    let cases = [
        ("nothing expired", None, at(0), (at(0), true, false)),
        ("no history", None, at(20), (at(20), false, true)),
        ("a whole history", history(0, 30), at(20), (at(30), true, false)),
        ("a history that lags", history(0, 15), at(20), (at(20), false, true)),
        ("a late history", history(5, 30), at(20), (at(30), true, true)),
        ("a late history that was accepted", accepted, at(20), (at(30), true, false)),
        ("a history that begins within the stream", history(25, 30), at(20), (at(20), false, true)),
    ];
    for (case, kept, start, expected) in cases {
        let found = bridge(&ProjectionRecord::new(&["added"]), kept, start).unwrap();
        assert_eq!((found.until, found.is_seamless, found.is_incomplete), expected, "{case}");
    }
}

#[test]
fn an_accept_during_a_rebuild_holds_unless_more_events_may_be_lost() {
    let mut accepted = new();
    accepted.accepted = Some(0);
    let is_incomplete = |record: &ProjectionRecord, kept| bridge(record, kept, at(20)).unwrap().is_incomplete;
    assert!(is_incomplete(&new(), history(5, 30)));
    assert!(!is_incomplete(&accepted, history(5, 30)));
    assert!(is_incomplete(&accepted, history(5, 15)), "the history lags");
    assert!(is_incomplete(&accepted, None), "a type is not kept");
}
