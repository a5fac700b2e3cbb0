//! Mistakes that show only when a handler runs.
use std::sync::Once;

use tracing::warn;

use super::Context;
use crate::{
    backend::store::StoreError,
    base::log_limit::LogLimit,
    message::{MessageKind, outcome::Fault},
    runtime::dispatch::HandlerInfo,
};

/// Limits the log lines about one handler's mistakes.
#[derive(Debug)]
pub(crate) struct MistakeLines {
    write: Once,
    rejection: LogLimit,
    reused_event: LogLimit,
}

impl Default for MistakeLines {
    fn default() -> Self {
        Self { write: Once::new(), rejection: LogLimit::default(), reused_event: LogLimit::default() }
    }
}

impl HandlerInfo {
    /// Returns `true` for an event handler that every node runs, and that resumes under the node's ID.
    pub(crate) fn is_plain(&self) -> bool {
        self.kind == MessageKind::Event && self.options.group.is_none() && self.replay().is_none()
    }

    /// Returns the problem and its fix, if a write of this handler would be repeated on every node by mistake.
    pub(crate) fn write_on_every_node(&self) -> Option<&'static str> {
        (self.is_plain() && !self.intent.is_on_every_node).then_some(
            "but has no `group`, so every node repeats its writes: add `group = \"..\"` to `#[handler]`, or \
             `every_node` if each node should write",
        )
    }
}

impl Context {
    /// Checks a write that `App::build` could not see, such as a transaction that the handler begins itself.
    pub(super) fn check_write(&self) -> Result<(), StoreError> {
        let info = &self.endpoint().info;
        let Some(problem) = info.write_on_every_node().filter(|_| !info.takes_transaction) else {
            return Ok(());
        };
        let text = || format!("`{}` at {} writes to the stores {problem}", info.title, info.at);
        if self.node_inner().config.edition.is_2027() {
            return Err(StoreError::refused(text()));
        }
        info.mistake_lines.write.call_once(|| self.log(|| warn!("{}", text())));
        Ok(())
    }

    /// Adds the fix to a handler's fault, if it is a `Rejection` that the command or query does not declare.
    #[cold]
    pub(crate) fn explain(&self, fault: Fault) -> Fault {
        let HandlerInfo { name, kind, title, at, options, mistake_lines, .. } = &self.endpoint().info;
        // Events and ticks cannot declare an error.
        if !fault.is_undeclared_rejection() || *kind == MessageKind::Event || options.schedule.is_some() {
            return fault;
        }
        let hint = format!(
            "`{name}` does not declare this `Rejection`, so it is a fault: set `error = Rejection` in its `#[{}(..)]`",
            kind.word()
        );
        if let Some(faults) = mistake_lines.rejection.count() {
            self.log(|| warn!(faults, "`{title}` at {at} failed: {hint}"));
        }
        fault.with_hint(hint)
    }

    /// Reports that a wait returns an event which another workflow received before this one was enqueued.
    pub(crate) fn report_reused_event(&self, event: &str) {
        let HandlerInfo { title, at, intent, mistake_lines, .. } = &self.endpoint().info;
        if !intent.reuses_events
            && let Some(waits) = mistake_lines.reused_event.count()
        {
            self.log(|| {
                warn!(
                    waits,
                    "a wait of `{title}` at {at} ended with a `{event}` that another workflow had received before this \
                     one was enqueued: wait for a key that identifies one occurrence, or write \
                     `#[handler(reuses_events)]`"
                );
            });
        }
    }
}
