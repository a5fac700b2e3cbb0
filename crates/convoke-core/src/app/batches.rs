//! The wiring that cannot work with batch handlers. The macros reject the rest.
use crate::runtime::dispatch::HandlerInfo;

/// `middleware` names the app's behaviours and layers that must see each message.
pub(super) fn problems(infos: &[&HandlerInfo], middleware: &[&str]) -> Vec<String> {
    let mut problems = Vec::new();
    for HandlerInfo { name, title, at, read, .. } in infos.iter().filter(|info| info.takes_batches) {
        problems.extend(middleware.iter().map(|middleware| {
            format!(
                "`{title}` at {at} takes a batch, and `{middleware}` would see only the first event of each: take one \
                 event, or use a `Behavior` that sets `ACCEPTS_BATCHES`"
            )
        }));
        let is_beside = |other: &HandlerInfo| {
            read.projection.is_some() && other.read.projection == read.projection && other.name == *name
        };
        problems.extend(infos.iter().filter(|other| is_beside(other) && !other.takes_batches).map(|other| {
            format!(
                "`{title}` at {at} takes a batch of `{name}`, and `{}` at {} takes one event in the same projection: \
                 give them the same form",
                other.title, other.at
            )
        }));
    }
    problems
}
