//! Decides where a group starts to read an event type that it has never read.
use std::collections::{BTreeMap, BTreeSet};

use tracing::{info, warn};

use super::{TransportError, TransportErrorKind};

/// The group that serves waiting workflows. It stores each event once, so reading old events again does no harm.
const WAITS: &str = "waits";

/// Where a group starts to read an event type that it has never read. See `App::group_start`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupStart {
    /// At the oldest event in the stream.
    #[doc(alias = "earliest")]
    Oldest,
    /// After the events that are stored when the first node with the type's handler connects.
    #[doc(alias = "latest")]
    Now,
}

/// A node's groups, and where each is to start. See [`Transport::prepare_groups`](super::Transport::prepare_groups).
#[derive(Debug, Clone, Default)]
pub struct GroupPlan {
    /// By the name under which the group is stored.
    pub(crate) groups: BTreeMap<&'static str, PlannedGroup>,
    /// The wire names that the node's plain handlers read, not counting live streams.
    pub(crate) plain: BTreeSet<&'static str>,
    /// True if a group that takes over from other handlers must say where it starts.
    pub(crate) is_strict: bool,
    /// True if the plan is only checked. It then adds no types and logs nothing.
    pub(crate) is_trial: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct PlannedGroup {
    /// The name in the program, which differs from the stored one after a rename.
    pub(crate) name: &'static str,
    pub(crate) start: Option<GroupStart>,
    /// The handlers' names by wire name.
    pub(crate) handlers: BTreeMap<&'static str, Vec<String>>,
}

/// What a broker knows of one service, by group. `None` stands for the plain handlers of all nodes.
#[doc(hidden)]
pub type KnownGroups = BTreeMap<Option<String>, KnownGroup>;

/// What a group reads, or has read.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct KnownGroup {
    /// For each wire name, about the sequence number up to which it has read. It tells which of two groups ran last.
    pub next: BTreeMap<String, u64>,
    /// Empty if the handlers' names were not recorded.
    pub handlers: BTreeSet<String>,
}

/// An event type that a group has never read.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct AddedType {
    pub group: &'static str,
    pub name: &'static str,
    /// The first sequence number to handle, or `None` for the oldest event.
    pub first: Option<u64>,
}

#[doc(hidden)]
impl GroupPlan {
    /// Returns each group's stored name, its name in the program, and its wire names.
    pub fn groups(&self) -> impl Iterator<Item = (&'static str, &'static str, Vec<&'static str>)> {
        self.groups
            .iter()
            .map(|(stored, group)| (*stored, group.name, group.handlers.keys().copied().collect()))
    }

    /// Returns `true` if the program has chosen edition 2027 or a later one.
    pub fn is_2027(&self) -> bool {
        self.is_strict
    }

    pub fn is_trial(&self) -> bool {
        self.is_trial
    }

    /// Returns `true` if a group's start depends on the end of the stream.
    pub fn starts_now(&self) -> bool {
        self.groups.values().any(|group| group.start == Some(GroupStart::Now))
    }

    /// Returns the types that the groups have never read, with their starts. `end` is the stream's next sequence number, and
    /// `count` returns the number of stored events of such a type.
    ///
    /// # Errors
    /// Returns an error if a group would handle events again, and the program has not chosen that.
    pub fn added_types(
        &self,
        known: &KnownGroups,
        end: u64,
        count: impl Fn(&str) -> u64,
    ) -> Result<Vec<AddedType>, TransportError> {
        let next = |group: &str, name: &str| known.get(&Some(group.to_owned()))?.next.get(name).copied();
        let mut added = Vec::new();
        for (&stored, group) in &self.groups {
            let mut replaced = None;
            for &name in group.handlers.keys() {
                if next(group.name, name) > next(stored, name) {
                    return Err(refused(format!(
                        "failed to start the group `{0}`: it has already run under that name, and would handle events again \
                         as `{stored}`; remove its `group_formerly`, or choose an unused name instead of `{0}`",
                        group.name
                    )));
                }
                if next(stored, name).is_some() {
                    continue;
                }
                if group.start.is_none() && replaced.is_none() && count(name) > 0 {
                    replaced = self.predecessor(stored, name, known).map(|other| (name, other));
                }
                let first = (group.start == Some(GroupStart::Now)).then_some(end);
                added.push(AddedType { group: stored, name, first });
            }
            let Some((name, other)) = replaced else { continue };
            let problem = self.choices(stored, name, other, known);
            if self.is_strict || group.name != stored {
                return Err(refused(format!("failed to start the group `{}`: {problem}", group.name)));
            }
            if !self.is_trial {
                warn!(group = stored, problem, "a group may handle stored events again");
            }
        }
        if self.is_trial {
            return Ok(Vec::new());
        }
        for &AddedType { group, name, .. } in added.iter().filter(|added| added.first.is_none()) {
            if let events @ 1.. = count(name) {
                info!(group, event = name, events, "a group starts at the oldest stored event of a type");
            }
        }
        Ok(added)
    }
}

impl GroupPlan {
    /// Fails if a group needs a transport that can choose its start.
    pub(super) fn check_starts_at_oldest(&self) -> Result<(), TransportError> {
        match self.groups.values().find(|group| group.start == Some(GroupStart::Now)) {
            Some(PlannedGroup { name, .. }) => Err(refused(format!(
                "failed to start the group `{name}`: this transport can only start a group at the oldest event; remove its \
                 `group_start`, or forward `prepare_groups` in the transport's wrapper"
            ))),
            None => Ok(()),
        }
    }

    /// Finds a group, or the plain handlers, that read this type and have lost it or one of its handlers to the group `stored`.
    ///
    /// Handlers' names alone do not suffice. They are often renamed with their group, and not every release recorded them.
    fn predecessor<'a>(&self, stored: &str, name: &str, known: &'a KnownGroups) -> Option<Option<&'a str>> {
        let titles = &self.groups[stored].handlers[name];
        let candidates = known.iter().filter_map(|(other, group)| {
            let (other, next) = (other.as_deref(), *group.next.get(name)?);
            let kept = other.and_then(|other| self.groups.get(other)).map(|other| &other.handlers);
            let is_moved = |title: &String| {
                group.handlers.contains(title)
                    && !kept.is_some_and(|kept| kept.values().any(|all| all.contains(title)))
            };
            let has_moved = titles.iter().any(is_moved);
            let still_reads = kept.is_some_and(|kept| kept.contains_key(name))
                || other.is_none() && self.plain.contains(name);
            (stored != WAITS && other != Some(WAITS) && (has_moved || !still_reads))
                .then_some((has_moved, next, other))
        });
        candidates.max().map(|(_, _, other)| other)
    }

    fn choices(&self, stored: &str, name: &str, other: Option<&str>, known: &KnownGroups) -> String {
        let group = self.groups[stored].name;
        let start = |start: &str| format!("`.group_start({group:?}, GroupStart::{start})`");
        let mut choices = Vec::new();
        let is_new = known.get(&Some(stored.to_owned())).is_none_or(|known| known.next.is_empty());
        if let Some(other) = other.filter(|other| is_new && !self.groups.contains_key(other)) {
            choices.push(format!("`.group_formerly({group:?}, {other:?})` if you renamed the group"));
        }
        choices.push(start("Now") + " to skip the stored events");
        choices.push(start("Oldest") + " if the handlers are new, or are to handle those events again");
        let other = other
            .map_or_else(|| "a handler without a group".to_owned(), |other| format!("the group `{other}`"));
        format!(
            "it starts at the oldest `{name}`, but {other} may have handled those events. Choose its start on the app: {}",
            choices.join(", or ")
        )
    }
}

fn refused(text: String) -> TransportError {
    TransportError::new(TransportErrorKind::Refused, text)
}
