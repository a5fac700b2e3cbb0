//! Wiring that can run, but is almost certainly a mistake.
//!
//! Edition 2027 rejects it, and a program without an edition logs it at startup. These checks ignore the transport and the
//! stores, so that a mistake shows on a developer's machine.
use super::App;
use crate::{
    handler::{OnDead, catalog::MessageEntry},
    message::MessageKind,
    runtime::{dispatch::HandlerInfo, live::is_live_handler},
};

/// Returns each mistake, with its place and its fix.
pub(super) fn find(app: &App, infos: &[&HandlerInfo]) -> Vec<String> {
    let mut mistakes = Vec::new();
    for info in infos {
        let found = misplaced_transaction(info).or_else(|| key_without_order(info));
        mistakes.extend(found.map(|mistake| format!("`{}` at {} {mistake}", info.title, info.at)));
    }
    let mut keyless: Vec<_> =
        infos.iter().filter_map(|info| MessageEntry::find(info.message)).filter(|e| !e.has_key).collect();
    keyless.sort_by_key(|event| event.name);
    keyless.dedup_by_key(|event| event.name);
    for MessageEntry { name, type_name, at, .. } in keyless {
        let event = || format!("the event `{name}` (`{}` at {at}) has no `key`", type_name());
        if app.awaited.contains(name) {
            mistakes.push(format!(
                "{}, so it can never end a wait: add `key = field` to its `#[event(..)]`",
                event()
            ));
        }
        if app.live.is_keyed(name) {
            mistakes.push(format!(
                "{}, so a live stream for a key stays empty: add `key = field` to its `#[event(..)]`, or stream all \
                 its events with `.live_unkeyed::<..>()`",
                event()
            ));
        }
    }
    mistakes
}

fn misplaced_transaction(info: &HandlerInfo) -> Option<String> {
    if !info.takes_transaction {
        None
    } else if info.options.view {
        Some("is a `view`, which cannot write, but takes a transaction: make it a `projection`".to_owned())
    } else {
        info.write_on_every_node().map(|problem| format!("takes a transaction {problem}"))
    }
}

/// A node runs its jobs with one key in order, so the key seems to work until there is a second node.
fn key_without_order(info: &HandlerInfo) -> Option<String> {
    let uses_key = info.limits.exclusive.is_some() || info.options.on_dead == OnDead::Park;
    if info.kind != MessageKind::Command || uses_key || info.intent.is_unordered {
        return None;
    }
    let MessageEntry { name, at, .. } = MessageEntry::find(info.message).filter(|command| command.has_key)?;
    Some(format!(
        "handles `{name}` ({at}), whose `key` does not order its runs across nodes: for an order, publish an event with \
         that key to a `group`; to run one at a time in any order, add `exclusive = \"..\"` to `#[handler]`; if runs may \
         overlap, write `#[handler(unordered)]`, which keeps the key for history and erasure"
    ))
}

/// Returns the warning for a node that is named after its host and shares its broker with other processes.
///
/// It is no error in any edition, because a host name can be stable.
pub(super) fn unnamed_node(infos: &[&HandlerInfo]) -> Option<String> {
    let plain = infos.iter().filter(|info| info.is_plain() && !is_live_handler(info));
    let titles: Vec<_> = plain.map(|info| format!("`{}` at {}", info.title, info.at)).collect();
    (!titles.is_empty()).then(|| {
        format!(
            "the node's ID is its host name, so a replacement with another name misses the events that wait for {}: \
             set a stable ID with `CONVOKE_NODE` or `App::node`, or give each handler a `group`",
            titles.join(", ")
        )
    })
}
