//! Reports the events that handlers are no longer retrying to the node's table of problems.
use std::{sync::Arc, time::Duration};

use crate::{
    base::recent_problems::Shown,
    runtime::problems::{NodeProblems, ProblemCode, Subject},
};

/// How long health shows a dead-lettered event, at least, or a rejected call.
const SHOWN_FOR: Duration = Duration::from_mins(1);

/// Shows each handler's latest failure, unless an earlier one is more severe.
#[derive(Debug, Default)]
pub(crate) struct FailingHandlers(pub(crate) Arc<NodeProblems>);

/// What happens to an event that a handler failed on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EventFate {
    /// The event becomes a dead letter. Shown until the handler handles another one, and for at least a minute.
    DeadLettered,
    /// A view lacks the event. Shown until the node restarts, because later events do not repair the view.
    Missing,
}

impl FailingHandlers {
    pub(crate) fn failed(&self, handler: &str, event: &str, fate: EventFate, cause: &str) {
        let (code, shown, what) = match fate {
            EventFate::DeadLettered => {
                (ProblemCode::HandlerDeadLettered, Shown::UntilCleared(SHOWN_FOR), not_stored_yet(event))
            }
            EventFate::Missing => {
                let what = format!("this view is missing {event}, which it failed to handle");
                (ProblemCode::ViewMissingEvent, Shown::For(Duration::MAX), what)
            }
        };
        let (subject, text) = (Subject::Handler(handler.to_owned()), format!("{what}: {cause}"));
        self.0.report_unless(subject, (code, text), shown, |(known, _), _| *known > code);
    }

    /// Records that the dead letter of an event is stored. An empty `handler` stands for all handlers of the event.
    pub(crate) fn dead_lettered(&self, handler: &str, event: &str) {
        let before = not_stored_yet(event);
        self.0.edit(|subject, (_, text)| {
            if matches!(subject, Subject::Handler(title) if handler.is_empty() || title == handler)
                && let Some(cause) = text.strip_prefix(&before)
            {
                *text = format!("it failed on {event}, which was dead-lettered{cause}");
            }
        });
    }

    /// Reports that the broker rejected a call about dead letters or parked messages.
    pub(crate) fn rejected(&self, text: String) {
        self.0.report(Subject::DeadLetters, (ProblemCode::DeadLetterRejected, text), Shown::For(SHOWN_FOR));
    }

    /// Records that the handler has handled an event.
    pub(crate) fn works(&self, handler: &str) {
        self.0.clear(|subject| matches!(subject, Subject::Handler(title) if title == handler));
    }
}

fn not_stored_yet(event: &str) -> String {
    format!("it failed on {event}, and no dead letter is stored yet")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(failing: &FailingHandlers, expected: &[&str]) {
        let told = failing.0.shown(|subject, (code, text)| subject.clone().problem(*code, text));
        let told: Vec<_> = told
            .into_iter()
            .map(|one| format!("{}: {}", one.name, one.problem.expect("a sentence")))
            .collect();
        assert_eq!(told, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_letter_is_told_for_a_minute_and_until_the_handler_works_again() {
        let failing = FailingHandlers::default();
        let told = "handler bill: it failed on sold 1, which was dead-lettered: disk full";
        failing.failed("bill", "sold 1", EventFate::DeadLettered, "disk full");
        failing.dead_lettered("ship", "sold 1");
        failing.dead_lettered("bill", "sold 0");
        check(&failing, &["handler bill: it failed on sold 1, and no dead letter is stored yet: disk full"]);
        failing.dead_lettered("bill", "sold 1");
        failing.works("bill");
        check(&failing, &[told]);
        tokio::time::advance(SHOWN_FOR).await;
        check(&failing, &[]);
        failing.failed("bill", "sold 1", EventFate::DeadLettered, "disk full");
        failing.dead_lettered("", "sold 1");
        tokio::time::advance(SHOWN_FOR * 2).await;
        check(&failing, &[told]);
        failing.works("bill");
        check(&failing, &[]);
    }

    #[tokio::test(start_paused = true)]
    async fn what_a_view_lacks_is_told_as_long_as_the_node_runs() {
        let failing = FailingHandlers::default();
        failing.failed("count", "sold 1", EventFate::Missing, "no `seats`");
        failing.works("count");
        tokio::time::advance(SHOWN_FOR * 60).await;
        check(
            &failing,
            &["handler count: this view is missing sold 1, which it failed to handle: no `seats`"],
        );
    }
}
