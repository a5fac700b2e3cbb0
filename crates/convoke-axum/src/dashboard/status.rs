use std::collections::{BTreeMap, BTreeSet};

use convoke_core::report::{NodeProblem, ProblemKind};
use serde::Serialize;
use tokio::time::Instant;

use super::{
    figures::{HandlerFigures, NodeHistories},
    held::HeldHandler,
    letter_summary::DeadLetterSummary,
    names::named,
};

/// One sentence that says whether somebody must act, and what to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct ServiceStatus {
    pub(super) text: String,
    /// `None`: there is nothing to do.
    pub(super) advice: Option<String>,
}

impl ServiceStatus {
    /// The answer for what is known of the nodes and of the dead letters. `None`: the letters were not read yet. An error: they
    /// cannot be.
    pub(super) fn of(
        nodes: &NodeHistories,
        handlers: &[HandlerFigures],
        letters: Option<&Result<DeadLetterSummary, ()>>,
        can_replay: bool,
        now: Instant,
    ) -> Self {
        // Before the silent nodes: without its broker, this node hears no other one.
        let mut found = troubles(nodes, true);
        found.extend(missing(nodes, now));
        let held = HeldHandler::all(nodes, handlers, now);
        found.extend(held.iter().filter(|one| one.is_expiring).map(expiring));
        found.extend(held.iter().filter_map(outage));
        found.extend(match letters {
            Some(Ok(letters)) => waiting_letters(letters, can_replay),
            None => None,
            Some(Err(())) => Some(Self::new(
                "Failed to read dead letters.",
                "The dashboard cannot show dead letters until the broker responds. Check this node's log for the cause.",
            )),
        });
        found.extend(troubled_projections(nodes)); // it explains the failures of its handlers
        found.extend(failing(nodes, handlers, &held));
        found.extend(troubles(nodes, false));
        found.extend(held.iter().filter_map(pause));
        found.extend(stopping(nodes));
        let mut found = found.into_iter();
        let Some(mut first) = found.next() else {
            return match letters {
                None => Self::new("Loading …", "Reading dead letters."),
                Some(_) => Self { text: "All is well.".to_owned(), advice: None },
            };
        };
        let others: Vec<_> = found.map(|one| one.text).collect();
        if let Some(advice) = first.advice.as_mut().filter(|_| !others.is_empty()) {
            *advice = format!("{advice} Also: {}", others.join(" "));
        }
        first
    }

    fn new(text: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { text: text.into(), advice: Some(advice.into()) }
    }
}

fn missing(nodes: &NodeHistories, now: Instant) -> Vec<ServiceStatus> {
    let silent = nodes.iter().filter(|(_, node)| node.is_silent(now));
    let silent: Vec<_> = silent.map(|(id, _)| id.as_str()).collect();
    // Whoever waits for the broker hears no other node.
    let mut heard = nodes.values().filter(|node| !node.is_silent(now)).peekable();
    let hear_nobody =
        heard.peek().is_some() && heard.all(|node| node.report.problems.iter().any(|problem| problem.needed));
    if silent.is_empty() || hear_nobody {
        return Vec::new();
    }
    let text = format!(
        "{} {} not responding.",
        named("nodes", silent.iter().copied()),
        verb(silent.len(), "is", "are")
    );
    vec![ServiceStatus::new(
        text,
        "There was no graceful shutdown. Check the logs, and restart any node that is down.",
    )]
}

/// One answer for each dependency with which something is wrong.
fn troubles(nodes: &NodeHistories, needed: bool) -> Vec<ServiceStatus> {
    let is_wanted = |problem: &NodeProblem| {
        problem.needed == needed
            && matches!(problem.kind(), ProblemKind::Dependency(_) | ProblemKind::StreamGap)
    };
    let told = problems(nodes, is_wanted).into_iter().map(|(dependency, (kind, on))| {
        let who = named("nodes", on.iter().copied());
        let (text, advice) = if needed {
            let text = format!("{who} {} for {dependency}.", verb(on.len(), "is waiting", "are waiting"));
            (text, "Affected nodes are not ready until it recovers. Check the logs for the cause.")
        } else if kind == ProblemKind::StreamGap {
            (
                format!("{who} found a gap in the event stream."),
                "Events may be lost. The log lists them and explains the fix.",
            )
        } else {
            let text = format!("{who} {} a problem with {dependency}.", verb(on.len(), "has", "have"));
            (text, "Messages are still being handled. Check the logs for the cause.")
        };
        ServiceStatus::new(text, advice)
    });
    told.collect()
}

fn troubled_projections(nodes: &NodeHistories) -> impl Iterator<Item = ServiceStatus> {
    problems(nodes, |_| true).into_values().filter_map(|(kind, _)| match kind {
        ProblemKind::Projection(name) => Some(ServiceStatus::new(
            format!("The projection {name} has a problem."),
            "Its table may lack events. `convoke projection list` or the logs show the cause.",
        )),
        _ => None,
    })
}

/// The handlers that failed in the last minute, and those of which a node's health tells, unless their dead letters or
/// outages do already.
fn failing(
    nodes: &NodeHistories,
    handlers: &[HandlerFigures],
    held: &[HeldHandler],
) -> Option<ServiceStatus> {
    let of_health =
        nodes.values().flat_map(|node| &node.report.problems).filter_map(|problem| match problem.kind() {
            ProblemKind::Handler(handler) => Some(handler),
            _ => None,
        });
    let lately = handlers.iter().filter(|one| one.failed > 0).map(|one| &*one.handler);
    let mut told: BTreeSet<_> = handlers.iter().filter(|one| one.dead > 0).map(|one| &*one.handler).collect();
    told.extend(held.iter().filter(|one| one.failing_since.is_some()).map(|one| &*one.handler));
    let failing: BTreeSet<_> = of_health.chain(lately).filter(|handler| !told.contains(handler)).collect();
    let text = format!("{} failed recently.", named("handlers", failing.iter().copied()));
    let advice = "Check the logs for the cause. A handler is listed until it recovers. A view that missed an event is listed until its node restarts.";
    (!failing.is_empty()).then(|| ServiceStatus::new(text, advice))
}

fn expiring(one: &HeldHandler) -> ServiceStatus {
    ServiceStatus::new(
        format!("Messages for {} will soon expire.", one.handler),
        "Resume the handler or fix its dependency now.",
    )
}

fn outage(one: &HeldHandler) -> Option<ServiceStatus> {
    let text = format!("{} is failing.", one.handler);
    Some(ServiceStatus::new(
        text,
        format!("{} Check the logs for the cause.", waiting(one, one.failing_since.as_ref()?)),
    ))
}

fn pause(one: &HeldHandler) -> Option<ServiceStatus> {
    let text = format!("{} is paused.", one.handler);
    Some(ServiceStatus::new(
        text,
        format!("{} Resume it when you are ready.", waiting(one, one.paused_since.as_ref()?)),
    ))
}

fn waiting(one: &HeldHandler, since: &str) -> String {
    let count = one.waiting.map(|count| format!(", and its backlog is {count}")).unwrap_or_default();
    format!("Its messages have been held back since {since}{count}.")
}

/// The wanted problems by the name of their dependency, each with its kind and its nodes.
fn problems(
    nodes: &NodeHistories,
    wanted: impl Fn(&NodeProblem) -> bool,
) -> BTreeMap<&str, (ProblemKind<'_>, Vec<&str>)> {
    let mut found = BTreeMap::new();
    for (id, node) in nodes {
        for problem in node.report.problems.iter().filter(|problem| wanted(problem)) {
            let (_, on) = found.entry(&*problem.dependency).or_insert((problem.kind(), Vec::new()));
            on.push(id.as_str());
        }
    }
    found
}

fn waiting_letters(letters: &DeadLetterSummary, can_replay: bool) -> Option<ServiceStatus> {
    let count = match letters.count {
        count if count < 1000 => count.to_string(),
        count => format!("{},{:03}", count / 1000, count % 1000),
    };
    let text = match (letters.count, letters.more) {
        (0, _) => return None,
        (_, true) => format!("More than {count} messages were dead-lettered."),
        (1, false) => "1 message was dead-lettered.".to_owned(),
        (_, false) => format!("{count} messages were dead-lettered."),
    };
    let advice = if can_replay {
        "Check the errors, fix the cause, then replay them."
    } else {
        "Check the errors with `convoke dead show`, fix the cause, then run `convoke dead replay`."
    };
    Some(ServiceStatus::new(text, advice))
}

fn stopping(nodes: &NodeHistories) -> Option<ServiceStatus> {
    let stopping = nodes.iter().filter(|(_, node)| node.report.stopping);
    let stopping: Vec<_> = stopping.map(|(id, _)| id.as_str()).collect();
    let text = format!(
        "{} {}.",
        named("nodes", stopping.iter().copied()),
        verb(stopping.len(), "is stopping", "are stopping")
    );
    let answer = ServiceStatus::new(text, "Messages in flight will finish. No new messages are accepted.");
    (!stopping.is_empty()).then_some(answer)
}

fn verb(count: usize, one: &'static str, many: &'static str) -> &'static str {
    if count == 1 { one } else { many }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use convoke_core::report::NodeReport;

    use super::*;
    use crate::dashboard::history::NodeHistory;

    const WELL: DeadLetterSummary = DeadLetterSummary { groups: Vec::new(), count: 0, more: false };

    /// Nodes, each with the names of what it needs and what it has trouble with.
    fn nodes(problems: &[(&str, &[&str], &[&str])]) -> NodeHistories {
        let problem = |needed| move |name: &&str| NodeProblem { dependency: (*name).to_owned(), needed };
        let node = |(node, away, troubled): &(&str, &[&str], &[&str])| {
            let problems = away.iter().map(problem(true)).chain(troubled.iter().map(problem(false)));
            let report = NodeReport {
                service: "shop".to_owned(),
                namespace: "convoke".to_owned(),
                node: (*node).to_owned(),
                started_unix_ms: 0,
                leads: false,
                stopping: false,
                problems: problems.collect(),
                outbox_behind_ms: None,
                handlers: Vec::new(),
                latest_chain: None,
            };
            ((*node).to_owned(), NodeHistory::new(report, Instant::now(), u64::MAX))
        };
        problems.iter().map(node).collect()
    }

    #[track_caller]
    fn check(nodes: &NodeHistories, letters: DeadLetterSummary, later: Duration, text: &str, besides: &str) {
        let answer = ServiceStatus::of(nodes, &[], Some(&Ok(letters)), true, Instant::now() + later);
        assert_eq!(answer.text, text);
        let advice = answer.advice.unwrap_or_default();
        assert_eq!(advice.split_once("Also: ").map_or("", |(_, besides)| besides), besides);
    }

    #[test]
    fn the_worst_comes_first_and_the_rest_is_told_with_the_advice() {
        let now = Duration::ZERO;
        let well = nodes(&[("a", &[], &[]), ("b", &[], &[])]);
        check(&well, WELL, now, "All is well.", "");
        check(&well, DeadLetterSummary { count: 1, ..WELL }, now, "1 message was dead-lettered.", "");
        let many = DeadLetterSummary { count: 2000, more: true, ..WELL };
        check(&well, many, now, "More than 2,000 messages were dead-lettered.", "");
        let later = Duration::from_secs(6);
        check(
            &well,
            DeadLetterSummary { count: 3, ..WELL },
            later,
            "a and b are not responding.",
            "3 messages were dead-lettered.",
        );

        let ill = nodes(&[
            ("a", &["nats"], &[]),
            ("b", &["nats"], &["redis"]),
            ("c", &["nats"], &["handler Mails::tell"]),
        ]);
        let besides =
            "3 messages were dead-lettered. Mails::tell failed recently. b has a problem with redis.";
        check(&ill, DeadLetterSummary { count: 3, ..WELL }, now, "3 nodes are waiting for nats.", besides);
        let besides = format!("3 nodes are not responding. {besides}");
        check(&ill, DeadLetterSummary { count: 3, ..WELL }, later, "3 nodes are waiting for nats.", &besides);
    }

    #[test]
    fn a_node_without_its_broker_accuses_no_other_one() {
        let mut seen = nodes(&[("a", &["nats"], &[]), ("b", &[], &[])]);
        let later = Duration::from_secs(6);
        let alone = seen.get_mut("a").expect("it is there");
        alone.hear(alone.report.clone(), Instant::now() + later, u64::MAX);
        check(&seen, WELL, later, "a is waiting for nats.", "");
    }

    #[test]
    fn a_health_check_is_not_mistaken_for_a_handler_because_of_its_name() {
        let seen = nodes(&[("a", &["handler pool"], &[])]);
        check(&seen, WELL, Duration::ZERO, "a is waiting for handler pool.", "");
    }

    #[test]
    fn an_outage_is_told_from_its_earliest_start_and_before_a_pause() {
        let (early, late) =
            ("outage of bill since 2026-03-01T09:00:00Z", "outage of bill since 2026-03-01T09:05:00Z");
        let paused = "pause of Mails::tell since 2026-02-01T00:00:00Z";
        let seen = nodes(&[("a", &[], &["handler bill", late, paused]), ("b", &[], &[early])]);
        check(&seen, WELL, Duration::ZERO, "bill is failing.", "Mails::tell is paused.");
        let status = ServiceStatus::of(&seen, &[], Some(&Ok(WELL)), true, Instant::now());
        assert!(status.advice.is_some_and(|advice| advice.contains("since 2026-03-01T09:00:00Z")));
        let seen = nodes(&[("a", &[], &[paused, "expiring backlog of Mails::tell"])]);
        check(
            &seen,
            WELL,
            Duration::ZERO,
            "Messages for Mails::tell will soon expire.",
            "Mails::tell is paused.",
        );
    }

    #[test]
    fn before_the_letters_are_read_nothing_is_said_to_be_well() {
        let answer =
            |letters| ServiceStatus::of(&nodes(&[("a", &[], &[])]), &[], letters, true, Instant::now()).text;
        assert_eq!(answer(None), "Loading …");
        assert_eq!(answer(Some(&Err(()))), "Failed to read dead letters.");
    }
}
