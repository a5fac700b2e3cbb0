//! Decides what a node takes of a group's partitions: its share, and never anything for others.

use std::collections::{BTreeMap, BTreeSet};

use super::assignment::PartitionAssignment;

/// The members of a group, as a node knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MembersView {
    pub(super) me: String,
    /// The names of our handlers.
    pub(super) handlers: BTreeSet<String>,
    /// The members that are there, ourselves among them, and whether they take ranges.
    pub(super) members: BTreeMap<String, bool>,
    /// The members that were named in the record a moment ago, and may not have spoken yet.
    pub(super) expected: BTreeSet<String>,
    /// All members want the same names as we do.
    pub(super) of_one_mind: bool,
    /// True if a member runs format 2, whose readers do not follow the positions of event types.
    pub(super) has_format_2: bool,
    /// True if we are leaving the group.
    pub(super) leaving: bool,
    /// True if we take only the ranges whose reader has met an event that it cannot handle.
    pub(super) stands_by: bool,
    /// True if ranges have waited so long for a member with the name they need that there is none.
    pub(super) needs_unmet: bool,
}

/// A member is a run of a node: `<node id>/<run>`. Later runs of a node have later names.
fn node_of(member: &str) -> &str {
    member.split_once('/').map_or(member, |(node, _)| node)
}

impl MembersView {
    /// Returns `true` if an owner is there, as far as we can tell. An earlier run of a node whose id runs now is not.
    fn is_there(&self, owner: &str) -> bool {
        let succeeds = |member: &String| node_of(member) == node_of(owner) && member.as_str() > owner;
        let known = || self.members.keys().chain(&self.expected);
        known().any(|member| member == owner) && !known().any(succeeds)
    }

    /// Returns `true` if all readers are known to follow the positions of event types. Until then no type is added: a reader of
    /// format 2 would handle the other types again from the added one's position.
    pub(super) fn all_follow_positions(&self) -> bool {
        !self.has_format_2
            && self.expected.iter().all(|reader| self.members.contains_key(reader) || !self.is_there(reader))
    }
}

impl PartitionAssignment {
    /// The names to ask for: never fewer than another member may want.
    fn names(&self, view: &MembersView, ours: &[String]) -> Vec<String> {
        let is_unmet =
            |name| view.needs_unmet && self.ranges.iter().any(|range| range.needs.as_ref() == Some(name));
        let is_wanted = |name| ours.contains(name) || !view.of_one_mind && !is_unmet(name);
        let mut names: BTreeSet<_> = self.selection.names.iter().filter(|name| is_wanted(name)).collect();
        if view.all_follow_positions() && !view.leaving || names.is_empty() {
            names.extend(ours);
        }
        names.into_iter().cloned().collect()
    }

    /// The assignment that we make of it: ranges of members that are gone are free, and we take what is missing to our
    /// share, from others when they let go.
    pub(super) fn planned(&self, view: &MembersView, ours: &[String]) -> Self {
        let mut plan = self.clone();
        plan.selection.names = self.names(view, ours);
        plan.handlers.retain(|handler| !view.of_one_mind || view.handlers.contains(handler));
        if view.all_follow_positions() && !view.leaving {
            plan.handlers.extend(view.handlers.iter().cloned());
        }
        if plan.selection.names != self.selection.names || plan.handlers != self.handlers {
            plan.restart_ranges();
        }
        plan.selection.mixed |= !view.has_format_2 && !plan.is_covered_by(ours);
        for range in &mut plan.ranges {
            if range.next.as_deref().is_some_and(|next| !view.is_there(next)) {
                range.next = None;
            }
            if range.owner.as_deref().is_some_and(|owner| !view.is_there(owner)) {
                let next = range.next.take();
                range.give(next);
            }
        }
        if view.members.values().any(|takes| *takes) {
            plan.take_share(view);
        } else if !view.leaving {
            plan.take_what_we_can_read(view, ours);
        }
        plan
    }

    /// While no member has a handler for every name, a range stays with its reader until that one meets an event that it
    /// cannot handle. Levelling the shares would move it to a member that cannot go on.
    fn take_what_we_can_read(&mut self, view: &MembersView, ours: &[String]) {
        for range in self.ranges.iter_mut().filter(|range| range.owner.is_none()) {
            if range.needs.as_ref().map_or(!view.stands_by, |name| ours.contains(name)) {
                range.give(Some(view.me.clone()));
            }
        }
    }

    /// Takes free ranges first, then those of which their holders have too many.
    fn take_share(&mut self, view: &MembersView) {
        let mut room = self.room(view);
        let mut homeless = Vec::new();
        for (index, range) in self.ranges.iter().enumerate() {
            match range.holder().and_then(|holder| room.get_mut(holder)) {
                Some(room) if *room > 0 => *room -= 1, // it stays
                _ => homeless.push(index),
            }
        }
        homeless.sort_by_key(|index| self.ranges[*index].owner.is_some());
        for index in homeless.into_iter().take(room.get(&view.me).copied().unwrap_or(0)) {
            let range = &mut self.ranges[index];
            match &range.owner {
                None => range.give(Some(view.me.clone())),
                Some(owner) => range.next = (*owner != view.me).then(|| view.me.clone()),
            }
        }
    }

    /// The number of ranges that each member should have which takes some. Those that have most already get the odd
    /// ones.
    fn room(&self, view: &MembersView) -> BTreeMap<String, usize> {
        let mut takers: BTreeMap<String, usize> =
            view.members.iter().filter(|(_, takes)| **takes).map(|(member, _)| (member.clone(), 0)).collect();
        for holder in self.ranges.iter().filter_map(|range| range.holder()) {
            match takers.get_mut(holder) {
                Some(held) => *held += 1,
                None if view.members.contains_key(holder) => {} // it goes
                None => drop(takers.insert(holder.to_owned(), 1)), // it may be there
            }
        }
        if takers.is_empty() {
            return takers;
        }
        let (share, odd) = (self.ranges.len() / takers.len(), self.ranges.len() % takers.len());
        let mut by_held: Vec<_> = takers.into_iter().collect();
        by_held.sort_by(|(a, a_held), (b, b_held)| b_held.cmp(a_held).then(a.cmp(b)));
        by_held
            .into_iter()
            .enumerate()
            .map(|(place, (member, _))| (member, share + usize::from(place < odd)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::subjects::RANGES;

    /// What `me` knows when it hears these members, itself among them.
    fn view(me: &str, members: &[(&str, bool)]) -> MembersView {
        let members = members.iter().map(|(member, takes)| ((*member).to_owned(), *takes)).collect();
        MembersView { me: me.to_owned(), members, of_one_mind: true, ..MembersView::default() }
    }

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn fresh() -> PartitionAssignment {
        PartitionAssignment::new(names(&["a"]), RANGES, 7)
    }

    /// What becomes of it when each member looks in its turn, and lets go what others want.
    fn settled(mut of: PartitionAssignment, members: &[(&str, bool)]) -> PartitionAssignment {
        for _ in 0..RANGES {
            let before = of.clone();
            for (me, _) in members {
                of = of.planned(&view(me, members), &names(&["a"]));
            }
            of.ranges.iter_mut().filter(|range| range.next.is_some()).for_each(|range| range.ended(false));
            if of == before {
                return of;
            }
        }
        panic!("it never ends: {of:?}");
    }

    /// How many ranges each has, or will have.
    fn shares(of: &PartitionAssignment) -> Vec<(String, usize)> {
        let mut shares = BTreeMap::<String, usize>::new();
        for range in &of.ranges {
            *shares.entry(range.holder().unwrap_or("nobody").to_owned()).or_default() += 1;
        }
        shares.into_iter().collect()
    }

    #[track_caller]
    fn check(of: &PartitionAssignment, expected: &[(&str, usize)]) {
        let expected: Vec<_> = expected.iter().map(|(who, count)| ((*who).to_owned(), *count)).collect();
        assert_eq!(shares(of), expected, "{of:?}");
    }

    #[test]
    fn the_first_member_takes_all_and_the_next_ones_their_share() {
        let one = settled(fresh(), &[("a/1", true)]);
        check(&one, &[("a/1", RANGES)]);
        assert!(one.ranges.iter().all(|range| range.generation == 8 && range.next.is_none()));
        let members = [("a/1", true), ("b/1", true)];
        let asked = one.planned(&view("b/1", &members), &names(&["a"]));
        check(&asked, &[("a/1", 8), ("b/1", 8)]);
        assert!(asked.ranges.iter().all(|range| range.owner.as_deref() == Some("a/1")), "until it lets go");
        let two = settled(asked, &members);
        let members = [("a/1", true), ("b/1", true), ("c/1", true)];
        let asked = two.planned(&view("c/1", &members), &names(&["a"]));
        check(&asked, &[("a/1", 6), ("b/1", 5), ("c/1", 5)]);
        assert_eq!(
            asked.ranges.iter().filter(|range| range.next.is_some()).count(),
            5,
            "no more moves than needed"
        );
        check(&settled(asked, &members), &[("a/1", 6), ("b/1", 5), ("c/1", 5)]);
    }

    #[test]
    fn nobody_takes_anything_for_others() {
        let members = [("a/1", true), ("b/1", true)];
        let plan = fresh().planned(&view("b/1", &members), &names(&["a"]));
        check(&plan, &[("b/1", 8), ("nobody", 8)]);
    }

    #[test]
    fn what_the_dead_had_is_taken_by_the_living_under_a_new_generation() {
        let two = settled(fresh(), &[("a/1", true), ("b/1", true)]);
        let left = settled(two.clone(), &[("b/1", true)]);
        check(&left, &[("b/1", RANGES)]);
        for (before, after) in two.ranges.iter().zip(&left.ranges) {
            let moved = before.owner != after.owner;
            assert_eq!(after.generation > before.generation, moved, "{before:?} {after:?}");
            assert_eq!(after.next, None);
        }
    }

    #[test]
    fn who_goes_is_waited_for_and_gets_nothing() {
        let two = settled(fresh(), &[("a/1", true), ("b/1", true)]);
        let leaving = two.planned(&view("b/1", &[("a/1", false), ("b/1", true)]), &names(&["a"]));
        check(&leaving, &[("b/1", RANGES)]);
        assert_eq!(leaving.ranges.iter().filter(|range| range.owner.as_deref() == Some("a/1")).count(), 8);
        let alone = two.planned(&view("a/1", &[("a/1", false)]), &names(&["a"]));
        assert!(alone.ranges.iter().all(|range| range.next.is_none()), "there is nobody to give it to");
        let mut last = alone.ranges[0].clone();
        last.ended(true);
        assert_eq!(last.owner, None);
    }

    #[test]
    fn nothing_is_taken_from_who_may_not_have_spoken_yet_unless_a_later_run_of_it_is_there() {
        let one = settled(fresh(), &[("a/1", true)]);
        let expects = |me: &str, who: &str| {
            let expected = [who.to_owned()].into();
            MembersView { expected, ..view(me, &[(me, true)]) }
        };
        let plan = one.planned(&expects("b/1", "a/1"), &names(&["a"]));
        assert!(plan.ranges.iter().all(|range| range.owner.as_deref() == Some("a/1")));
        check(&one.planned(&expects("a/2", "a/1"), &names(&["a"])), &[("a/2", RANGES)]);
        let later = settled(fresh(), &[("a/2", true)]);
        let plan = later.planned(
            &MembersView {
                expected: ["a/2".to_owned()].into(),
                ..view("b/1", &[("a/1", true), ("b/1", true)])
            },
            &names(&["a"]),
        );
        assert!(
            plan.ranges.iter().all(|range| range.owner.as_deref() == Some("a/2")),
            "the earlier run is the one that ends"
        );
    }

    #[test]
    fn names_are_added_at_once_and_taken_away_when_nobody_wants_them() {
        let one = settled(fresh(), &[("a/1", true)]);
        let members = [("a/1", true), ("b/1", true)];
        let mixed = MembersView { of_one_mind: false, ..view("b/1", &members) };
        let both = one.planned(&mixed, &names(&["b"]));
        assert_eq!(both.selection.names, ["a", "b"]);
        assert!(
            both.ranges.iter().zip(&one.ranges).all(|(now, before)| now.generation == before.generation + 1)
        );
        assert_eq!(
            both.planned(&mixed, &names(&["a"])).selection.names,
            ["a", "b"],
            "the older node takes none away"
        );
        assert_eq!(both.planned(&view("b/1", &members), &names(&["b"])).selection.names, ["b"]);
    }

    #[test]
    fn no_name_is_added_while_a_reader_may_run_format_2() {
        let one = settled(fresh(), &[("a/1", true)]);
        let alone = MembersView { of_one_mind: false, ..view("b/1", &[("b/1", true)]) };
        let unheard = MembersView { expected: ["a/1".to_owned()].into(), ..alone.clone() };
        for view in [unheard, MembersView { has_format_2: true, ..alone }] {
            assert_eq!(one.planned(&view, &names(&["a", "b"])).selection.names, ["a"]);
        }
    }

    #[test]
    fn a_range_waits_for_a_member_with_the_name_it_needs_but_not_for_ever() {
        let mut split = PartitionAssignment::new(names(&["a", "b", "c"]), RANGES, 7);
        split.ranges[0].needs = Some("c".to_owned());
        let mixed = MembersView { of_one_mind: false, ..view("b/1", &[("b/1", false)]) };
        check(&split.planned(&mixed, &names(&["a", "b"])), &[("b/1", RANGES - 1), ("nobody", 1)]);
        check(&split.planned(&mixed, &names(&["a", "c"])), &[("b/1", RANGES)]);
        let unmet = split.planned(&MembersView { needs_unmet: true, ..mixed }, &names(&["a"]));
        assert_eq!(unmet.selection.names, ["a", "b"]);
        check(&unmet, &[("b/1", RANGES)]);
    }

    #[test]
    fn of_more_members_than_ranges_some_wait_and_one_of_them_follows_a_reader_that_goes() {
        let members: Vec<_> = (0..20).map(|n| format!("n{n:02}/1")).collect();
        let mut plan = fresh();
        for _ in 0..2 * RANGES {
            for me in &members {
                // who waits is silent: others know of those alone whom the record names
                let readers: BTreeSet<_> = plan.readers().chain([me]).cloned().collect();
                let heard: Vec<_> = readers.iter().map(|reader| (reader.as_str(), true)).collect();
                plan = plan.planned(&view(me, &heard), &names(&["a"]));
                plan.ranges
                    .iter_mut()
                    .filter(|range| range.next.is_some())
                    .for_each(|range| range.ended(false));
            }
        }
        let readers: BTreeSet<_> = plan.readers().cloned().collect();
        assert_eq!(readers.len(), RANGES);
        let (dead, waited) = (readers.first().expect("some"), members.iter().find(|m| !readers.contains(*m)));
        let waited = waited.expect("four wait");
        let heard: Vec<_> =
            readers.iter().filter(|r| *r != dead).chain([waited]).map(|m| (m.as_str(), true)).collect();
        let followed = plan.planned(&view(waited, &heard), &names(&["a"]));
        for (before, after) in plan.ranges.iter().zip(&followed.ranges) {
            let expected =
                if before.owner.as_ref() == Some(dead) { Some(waited) } else { before.owner.as_ref() };
            assert_eq!(after.owner.as_ref(), expected);
        }
    }
}
