//! Who is there, as far as a node can tell, and whether it has to speak itself.
//!
//! Those who read partitions speak. Of those who wait for some, one of each version does, unless a reader wants the same
//! names: so that no name is taken away which somebody still wants. All others listen, whatever their number.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::assign::MembersView;

/// The interval at which who has to speak does.
pub(super) const BEAT: Duration = Duration::from_millis(500);
/// Five beats that were missed.
pub(crate) const GONE_AFTER: Duration = Duration::from_millis(2500);
/// Silence about the names of a version after which another node speaks for them: in time before they count as
/// unwanted.
const SPOKEN_FOR: Duration = Duration::from_millis(1500);
/// Nodes of a service that are listened to, and versions of them.
const MEMBERS_MAX: usize = 1024;

/// The state of a node's contact with those that share groups with it.
#[derive(Debug)]
pub(super) struct GroupMembership {
    me: String,
    /// Our groups.
    ours: BTreeMap<String, MemberPart>,
    heard: HashMap<String, MemberContact>,
    /// The times at which somebody wanted the names of a digest last, by group.
    wanted: HashMap<(String, u64), Instant>,
    listening_since: Instant,
    speaks: bool,
}

#[derive(Debug)]
struct MemberContact {
    at: Instant,
    groups: BTreeMap<String, MemberPart>,
}

/// A member's part in a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberPart {
    /// Stands for the wire names that it wants.
    pub(super) names: u64,
    /// True if it takes partitions: a node that leaves does not.
    pub(super) takes: bool,
    /// True if it has partitions, or will.
    pub(super) reads: bool,
    /// True if it follows the positions of event types. Members of format 2 do not.
    #[serde(default)]
    pub(super) positions: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberBeat {
    member: String,
    /// None when it will say no more until it has a reason.
    groups: BTreeMap<String, MemberPart>,
}

impl GroupMembership {
    pub(super) fn new(me: String, now: Instant) -> Self {
        Self {
            me,
            ours: BTreeMap::new(),
            heard: HashMap::new(),
            wanted: HashMap::new(),
            listening_since: now,
            speaks: false,
        }
    }

    /// Makes us a member of a group, or changes our part in it. Returns whether it changed.
    pub(super) fn join(&mut self, group: &str, part: MemberPart) -> bool {
        let before = self.ours.insert(group.to_owned(), part.clone());
        before != Some(part)
    }

    pub(super) fn leave(&mut self, group: &str) {
        self.ours.remove(group);
    }

    /// The beat that we have to send now, if any.
    pub(super) fn beat(&mut self, now: Instant) -> Option<MemberBeat> {
        let speaks =
            self.ours.iter().any(|(group, part)| part.reads || !self.is_spoken_for(group, part.names, now));
        let spoke = std::mem::replace(&mut self.speaks, speaks);
        let groups = if speaks { self.ours.clone() } else { BTreeMap::new() };
        (speaks || spoke).then(|| MemberBeat { member: self.me.clone(), groups })
    }

    /// Returns `true` if another one wants the same names and says so. Of several that wait, the first by name goes on.
    fn is_spoken_for(&self, group: &str, names: u64, now: Instant) -> bool {
        let lately = |at| now.duration_since(at) < SPOKEN_FOR;
        let goes_on = |member: &String, part: &MemberPart| part.reads || !self.speaks || *member < self.me;
        !self.speaks && lately(self.listening_since)
            || self.heard.iter().filter(|(_, heard)| lately(heard.at)).any(|(member, heard)| {
                heard.groups.get(group).is_some_and(|part| part.names == names && goes_on(member, part))
            })
    }

    /// Takes in a beat, and returns `true` if it was news.
    pub(super) fn hear(&mut self, beat: MemberBeat, now: Instant) -> bool {
        let MemberBeat { member, groups } = beat;
        if member == self.me {
            return false;
        }
        for (group, part) in &groups {
            let wanted = (group.clone(), part.names);
            if self.wanted.len() < MEMBERS_MAX || self.wanted.contains_key(&wanted) {
                self.wanted.insert(wanted, now);
            }
        }
        if groups.is_empty() {
            return self.heard.remove(&member).is_some();
        }
        if !self.heard.contains_key(&member) && self.heard.len() >= MEMBERS_MAX {
            return false;
        }
        let before = self.heard.insert(member, MemberContact { at: now, groups: groups.clone() });
        before.is_none_or(|before| before.groups != groups)
    }

    /// Nobody could be heard: silence counts from now.
    pub(super) fn was_away(&mut self, now: Instant) {
        self.listening_since = now;
        self.heard.values_mut().for_each(|heard| heard.at = now);
        self.wanted.values_mut().for_each(|at| *at = now);
    }

    /// Forgets the members that were not heard for [`GONE_AFTER`], and returns their names.
    pub(super) fn gone(&mut self, now: Instant) -> Vec<String> {
        let long_ago = |at| now.duration_since(at) >= GONE_AFTER;
        self.wanted.retain(|_, at| !long_ago(*at));
        self.heard.extract_if(|_, heard| long_ago(heard.at)).map(|(member, _)| member).collect()
    }

    /// The members of a group that are there, of which the record names some since a time.
    pub(super) fn view(
        &self,
        group: &str,
        named: &BTreeMap<String, Instant>,
        names_since: Instant,
        now: Instant,
    ) -> MembersView {
        let lately = |since: Instant| now.duration_since(since.max(self.listening_since)) < GONE_AFTER;
        let mut view = MembersView {
            me: self.me.clone(),
            expected: named.iter().filter(|(_, since)| lately(**since)).map(|(who, _)| who.clone()).collect(),
            ..MembersView::default()
        };
        let Some(ours) = self.ours.get(group) else { return view };
        view.of_one_mind = !lately(names_since)
            && !self.wanted.keys().any(|(of, names)| of == group && *names != ours.names);
        view.members.insert(self.me.clone(), ours.takes);
        for (member, heard) in &self.heard {
            if let Some(part) = heard.groups.get(group) {
                view.members.insert(member.clone(), part.takes);
                view.has_format_2 |= !part.positions;
            }
        }
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: &str = "billing";

    fn part(names: u64, reads: bool) -> MemberPart {
        MemberPart { names, takes: true, reads, positions: true }
    }

    /// Members of one group that hear each other without delay, on a clock of their own.
    struct Room {
        members: Vec<GroupMembership>,
        now: Instant,
        beats: usize,
    }

    impl Room {
        /// Each with its names, and whether it reads.
        fn of(parts: &[(u64, bool)]) -> Self {
            let now = Instant::now();
            let member = |(n, (names, reads)): (usize, &(u64, bool))| {
                let mut member = GroupMembership::new(format!("n{n:03}/1"), now);
                member.join(GROUP, part(*names, *reads));
                member
            };
            Self { members: parts.iter().enumerate().map(member).collect(), now, beats: 0 }
        }

        /// Lets so many beats pass. Each member has its own moment in each of them.
        fn pass(&mut self, beats: usize) {
            let pause = BEAT / u32::try_from(self.members.len()).expect("few");
            for _ in 0..beats {
                for n in 0..self.members.len() {
                    self.now += pause;
                    if let Some(beat) = self.members[n].beat(self.now) {
                        self.beats += 1;
                        let beat = serde_json::to_vec(&beat).expect("JSON");
                        for member in &mut self.members {
                            member.hear(serde_json::from_slice(&beat).expect("a beat"), self.now);
                        }
                    }
                    self.members[n].gone(self.now);
                }
            }
        }

        fn beats_in(&mut self, beats: usize) -> usize {
            let before = self.beats;
            self.pass(beats);
            self.beats - before
        }

        /// What the last member knows when the record was as it is for long.
        fn last_view(&self) -> MembersView {
            let last = self.members.last().expect("one");
            last.view(GROUP, &BTreeMap::new(), self.now - 2 * GONE_AFTER, self.now)
        }
    }

    #[test]
    fn those_who_read_speak_and_those_who_wait_listen() {
        let mut parts = vec![(7, false); 100];
        parts[20..36].fill((7, true));
        let mut room = Room::of(&parts);
        assert_eq!(room.beats_in(5), 16 * 5);
        assert_eq!(room.last_view().members.len(), 17, "the readers, and itself");
    }

    #[test]
    fn of_many_that_wait_without_a_reader_a_few_speak_once_and_one_goes_on() {
        let mut room = Room::of(&[(7, false); 100]);
        assert!(room.beats_in(10) < 20);
        assert_eq!(room.beats_in(10), 10);
    }

    #[test]
    fn the_names_of_a_version_that_waits_are_always_wanted_by_somebody_who_speaks() {
        let mut room = Room::of(&[(8, false), (8, false), (8, false), (7, true), (7, true)]);
        room.pass(5);
        for _ in 0..2 {
            assert!(!room.last_view().of_one_mind);
            room.members.remove(0); // the one that spoke for the three
            for _ in 0..10 {
                room.pass(1);
                assert!(!room.last_view().of_one_mind, "another one speaks in time");
            }
        }
        room.members.remove(0);
        room.pass(6);
        assert!(room.last_view().of_one_mind, "nobody wants them any more");
    }

    #[test]
    fn who_stops_reading_says_so_once_and_is_not_missed() {
        let mut room = Room::of(&[(7, true), (7, true), (7, true)]);
        room.pass(2);
        room.members[0].join(GROUP, part(7, false));
        assert_eq!(room.beats_in(1), 3);
        assert_eq!(room.beats_in(1), 2);
        assert_eq!(room.last_view().members.len(), 2);
        assert_eq!(room.members[2].gone(room.now), Vec::<String>::new());
    }

    #[test]
    fn who_was_named_a_moment_ago_is_expected_and_not_for_ever() {
        let room = Room::of(&[(7, true)]);
        let named = BTreeMap::from([("n9/1".to_owned(), room.now + GONE_AFTER)]);
        let expected = |after| {
            let at = room.now + GONE_AFTER + after;
            room.members[0].view(GROUP, &named, room.now, at).expected.contains("n9/1")
        };
        assert!(expected(GONE_AFTER / 2));
        assert!(!expected(GONE_AFTER));
    }

    #[test]
    fn who_was_away_takes_nobody_for_gone() {
        let mut room = Room::of(&[(7, true), (7, true)]);
        room.pass(2);
        let later = room.now + 10 * GONE_AFTER;
        room.members[0].was_away(later);
        assert_eq!(room.members[0].gone(later), Vec::<String>::new());
        assert_eq!(room.members[0].gone(later + GONE_AFTER), ["n001/1"]);
    }
}
