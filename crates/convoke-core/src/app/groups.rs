//! The former names of groups, and where groups start.
use std::collections::BTreeMap;

use super::App;
use crate::{
    backend::transport::{GroupPlan, GroupStart},
    config::is_name,
    message::MessageKind,
    runtime::live::is_live_handler,
};

/// What the program says about its groups, by their names in the program.
#[derive(Default)]
pub(super) struct GroupDeclarations {
    former: BTreeMap<&'static str, &'static str>,
    starts: BTreeMap<&'static str, GroupStart>,
}

impl App {
    /// Lets a renamed group continue where it was under its former name.
    ///
    /// The group is still stored under `former`, so it keeps its position, dead letters and parked keys, and nodes from before
    /// and after the rename share its events. Logs, the dashboard and the CLI show `former`. Keep this call for as long as the
    /// group exists. If you rename the group again, change only `group`.
    ///
    /// ```
    /// # use convoke_core::App;
    /// let app = App::new("orders").group_formerly("mailer", "mail");
    /// ```
    #[doc(alias = "rename")]
    #[must_use]
    pub fn group_formerly(mut self, group: &'static str, former: &'static str) -> Self {
        if self.groups.former.insert(group, former).is_some_and(|first| first != former) {
            self.problems
                .push(format!("the group `{group}` has two former names: keep the one that it had first"));
        }
        self
    }

    /// Chooses where a group starts to read an event type that it has never read. Default: at the oldest stored event.
    ///
    /// It applies to all types of a new group, and to each type that you add later. The first node that connects with a type's
    /// handler fixes the position for all nodes, so a restart skips nothing.
    ///
    /// ```
    /// # use convoke_core::{App, GroupStart};
    /// let app = App::new("orders").group_start("mail", GroupStart::Now);
    /// ```
    #[doc(alias = "auto.offset.reset", alias = "deliver policy")]
    #[must_use]
    pub fn group_start(mut self, group: &'static str, start: GroupStart) -> Self {
        if self.groups.starts.insert(group, start).is_some_and(|first| first != start) {
            self.problems.push(format!("the group `{group}` has two starts: remove one `group_start`"));
        }
        self
    }
}

/// Checks the declarations, and gives the handlers of each renamed group its former name.
pub(super) fn plan(app: &mut App) -> GroupPlan {
    let GroupDeclarations { former, starts } = &app.groups;
    let stored = |group: &'static str| former.get(group).copied().unwrap_or(group);
    let mut plan = GroupPlan { is_strict: app.config.edition.is_2027(), ..GroupPlan::default() };
    let infos = app.registry.handlers.iter_mut().map(|handler| &mut handler.info);
    let mut names = BTreeMap::new();
    for info in infos
        .filter(|info| info.kind == MessageKind::Event && info.replay().is_none() && !is_live_handler(info))
    {
        let Some(name) = info.options.group else {
            plan.plain.insert(info.name);
            continue;
        };
        names.insert(name, stored(name));
        info.options.group = Some(stored(name));
        let group = plan.groups.entry(stored(name)).or_default();
        group.name = name;
        group.start = starts.get(name).copied();
        group.handlers.entry(info.name).or_default().push(info.title.clone());
    }
    for group in former.keys().chain(starts.keys()).filter(|group| !names.contains_key(*group)) {
        app.problems.push(format!(
            "no handler has `group = \"{group}\"`: correct the name in `group_formerly` or `group_start`, or remove that call"
        ));
    }
    for (group, former) in former {
        if names.iter().any(|(other, stored)| other != group && stored == former) {
            app.problems.push(format!(
                "the group `{group}` cannot continue as `{former}`, because another group does: choose its start with \
                 `group_start` instead"
            ));
        }
    }
    for name in former.values().filter(|name| !is_name(name)) {
        app.problems
            .push(format!("the group name `{name}` is invalid: use 1 to 64 letters, digits, `-` and `_`"));
    }
    plan
}
