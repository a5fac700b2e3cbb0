//! The processes that a server starts: Postgres has one for each connection, and each in a group of its own.

use rustix::process::{Pid, Signal, kill_process};

use super::wait_until;

/// Sends `signal` to the children of a process that stands still, and waits until it has its effect.
///
/// Without `/proc` it does nothing, and the children of a dead Postgres end by themselves.
pub(super) fn signal(parent: u32, signal: Signal) {
    // Each thread lists the children that it has started, and chromedriver starts its browser from another thread than the first.
    let threads = std::fs::read_dir(format!("/proc/{parent}/task")).into_iter().flatten().flatten();
    let children: String =
        threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("children")).ok()).collect();
    let children = || children.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?));
    for child in children() {
        // It can only fail when the child has ended.
        let _ = kill_process(child, signal);
    }
    wait_until(|| children().all(|child| obeyed(child, signal)));
}

/// Reads the state of a process, which is the letter after its name in brackets.
fn obeyed(process: Pid, signal: Signal) -> bool {
    let text = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    let state = text.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
    match state {
        None | Some('Z' | 'X') => true,
        Some('T' | 't') => signal == Signal::STOP,
        Some(_) => signal == Signal::CONT,
    }
}
