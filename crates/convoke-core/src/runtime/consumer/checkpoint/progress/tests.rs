use super::*;

const EPOCH: u64 = 7;
const SCOPE: &str = "convoke:orders:n1";

fn at(sequence: u64) -> Position {
    Position { epoch: EPOCH, sequence }
}

fn stored_at(position: Position, nanos: u64) -> StreamMark {
    StreamMark::new(position, UNIX_EPOCH + Duration::from_nanos(nanos))
}

/// An event that was stored before any restore.
fn old(sequence: u64) -> StreamMark {
    stored_at(at(sequence), sequence)
}

fn new(sequence: u64) -> StreamMark {
    stored_at(at(sequence), 1000 + sequence)
}

fn handled(sequences: impl IntoIterator<Item = u64>) -> Progress {
    let mut progress = Progress::default();
    progress.resume(ResumePoint::new(at(1), None));
    for sequence in sequences {
        progress.open(old(sequence));
        progress.event_done(old(sequence));
    }
    progress
}

fn save(progress: &mut Progress, version: u64) -> (Bytes, u64) {
    let bytes = progress.encode(1024, None).bytes;
    progress.saved(version);
    (bytes, version)
}

fn next(progress: &mut Progress) -> Option<u64> {
    progress.resume_point().map(|point| point.next.sequence)
}

#[test]
fn a_record_that_replaces_a_version_has_its_content() {
    let mut ours = handled([1]);
    ours.adopt(SCOPE, Some(&save(&mut handled([2]), 5)));
    let encoded = ours.encode(1024, None);
    assert_eq!(encoded.expected, Some(5));
    let mut successor = Progress::default();
    successor.adopt(SCOPE, Some(&(encoded.bytes, 6)));
    assert!(successor.contains(old(1), "h") && successor.contains(old(2), "h"));
}

#[test]
fn a_handler_whose_commit_failed_is_in_no_later_record() {
    let mut ours = handled([]);
    let with_handler = ours.encode(1024, Some((old(1), "h"))).bytes;
    for (bytes, expected) in [(with_handler, true), (ours.encode(1024, None).bytes, false)] {
        let mut successor = Progress::default();
        successor.adopt(SCOPE, Some(&(bytes, 1)));
        assert_eq!(successor.contains(old(1), "h"), expected);
    }
}

#[test]
fn the_resume_point_is_the_first_unsettled_event() {
    let mut progress = handled([1, 2, 4, 8]);
    assert_eq!(next(&mut progress), Some(3));
    progress.skip(at(3));
    progress.pass_over(EPOCH, 5..=6);
    assert_eq!(next(&mut progress), Some(7));
    assert!(!progress.contains(old(3), "h"), "a replay of the unreadable event must run");
}

#[test]
fn a_handler_that_outlives_its_event_marks_no_other_event() {
    let another_stream = Position { epoch: 8, sequence: 1 };
    for (from, successor) in
        [(at(4), new(5)), (another_stream, stored_at(Position { sequence: 5, ..another_stream }, 1))]
    {
        let mut progress = handled(1..=4);
        progress.open(old(5));
        progress.replace(from);
        progress.handler_done(old(5), "h");
        progress.event_done(old(5));
        assert!(!progress.contains(successor, "h"));
        assert_eq!(next(&mut progress), Some(from.sequence));
    }
}

#[test]
fn a_record_from_before_a_restore_does_not_bring_lost_events_back() {
    let before = save(&mut handled(1..=9), 1);
    let mut progress = handled(1..=9);
    progress.replace(at(4));
    progress.adopt(SCOPE, Some(&before));
    assert!(progress.contains(old(3), "h") && !progress.contains(new(4), "h"));

    let mut stale = handled(1..=9);
    stale.adopt(SCOPE, Some(&save(&mut progress, 2)));
    assert!(!stale.contains(new(4), "h"), "a process that missed the restore follows the record");
}

#[test]
fn an_older_record_replaces_what_is_in_memory() {
    let mut progress = handled([1]);
    let backup = save(&mut progress, 1);
    progress.event_done(old(2));
    save(&mut progress, 2);
    assert_eq!(progress.adopt(SCOPE, Some(&backup)), Adopted::Older);
    assert_eq!(next(&mut progress), Some(2));
}

#[test]
fn format_2_and_format_3_read_each_other() {
    #[derive(Serialize, Deserialize)]
    struct Format2 {
        epoch: u64,
        done: Vec<(u64, u64)>,
        partial: BTreeMap<u64, BTreeSet<String>>,
    }
    let record = Format2 { epoch: EPOCH, done: vec![(3, 4), (9, 9)], partial: BTreeMap::new() };
    let mut progress = Progress::default();
    progress.adopt(SCOPE, Some(&(Codec::MessagePack.encode(&record).expect("it encodes"), 1)));
    assert_eq!(next(&mut progress), Some(10));
    let bytes = progress.encode(1024, Some((old(10), "h"))).bytes;
    let read: Format2 = Codec::MessagePack.decode(&bytes, &Limits::default()).expect("it decodes");
    assert_eq!((read.epoch, read.done), (record.epoch, record.done));
    assert!(read.partial[&10].contains("h"));
}
