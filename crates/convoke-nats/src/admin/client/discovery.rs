//! Questions to all nodes of a service, or of a namespace.

use async_nats::StatusCode;
use convoke_core::report::{HandlerReport, NodeAnswer, NodeQuestion, NodeReport};
use futures_util::StreamExt;
use tokio::time::{Instant, timeout_at};

use crate::{
    base::{
        error::Error,
        subjects::{is_wire_name, is_word},
    },
    connection::{ServerConnection, health::unreachable},
};

/// The most answers that are gathered.
const ANSWERS_MAX: usize = 10_000;
/// The most bytes of answers that are read.
const ANSWERS_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Sends a question to a subject, and gathers the answers that arrive until the deadline.
pub(crate) async fn gather_answers(
    link: &ServerConnection,
    subject: String,
    question: NodeQuestion,
    deadline: Instant,
) -> Result<Vec<NodeAnswer>, Error> {
    if !link.is_connected() {
        return Err(Error::unavailable(unreachable(link)));
    }
    let mut answers = link.ask_all(&subject, question.to_bytes(), deadline).await?;
    let (mut gathered, mut bytes) = (Vec::new(), 0);
    // While answers keep coming, the timeout alone would let them go on.
    while gathered.len() < ANSWERS_MAX
        && Instant::now() < deadline
        && let Ok(Some(answer)) = timeout_at(deadline, answers.next()).await
        && answer.status != Some(StatusCode::NO_RESPONDERS)
    {
        bytes += answer.payload.len();
        if bytes > ANSWERS_BYTES_MAX {
            break;
        }
        gathered.extend(NodeAnswer::from_bytes(&answer.payload).ok().and_then(checked));
    }
    Ok(gathered)
}

/// Leaves out what is no name: any client may answer, and people read the names in a terminal.
fn checked(mut answer: NodeAnswer) -> Option<NodeAnswer> {
    match &mut answer {
        NodeAnswer::Report(report) => {
            let NodeReport { service, namespace, node, handlers, problems, .. } = &mut **report;
            if ![service, namespace, node].into_iter().all(|name| is_word(name)) {
                return None;
            }
            handlers
                .retain(|HandlerReport { handler, message, .. }| is_wire_name(message) && is_text(handler));
            problems.retain(|problem| is_text(&problem.dependency));
        }
        NodeAnswer::Runs(runs) => {
            runs.retain(|run| is_word(&run.node) && is_wire_name(&run.message) && is_text(&run.handler));
        }
    }
    Some(answer)
}

fn is_text(text: &str) -> bool {
    !text.chars().any(char::is_control)
}

#[cfg(test)]
mod tests {
    use convoke_core::{MessageKind, description::Runs, report::DurationCounts};

    use super::*;

    fn report(node: &str, message: &str) -> NodeAnswer {
        let handler = HandlerReport {
            handler: "Orders::place".to_owned(),
            kind: MessageKind::Command,
            message: message.to_owned(),
            runs_on: Runs::OneNode,
            runs: 1,
            rejected: 0,
            failed: 0,
            queued: 0,
            durations: DurationCounts::default(),
            latencies: DurationCounts::default(),
        };
        NodeAnswer::Report(Box::new(NodeReport {
            service: "orders".to_owned(),
            namespace: "eu".to_owned(),
            node: node.to_owned(),
            started_unix_ms: 0,
            leads: false,
            stopping: false,
            problems: Vec::new(),
            outbox_behind_ms: None,
            handlers: vec![handler],
            latest_chain: None,
        }))
    }

    #[test]
    fn what_is_no_name_does_not_reach_a_terminal() {
        let fine = report("n1", "orders.place.v1");
        assert_eq!(checked(fine.clone()), Some(fine));
        assert_eq!(checked(report("\u{1b}[2J", "orders.place.v1")), None);
        let Some(NodeAnswer::Report(hostile)) = checked(report("n1", "\u{1b}[2J$(reboot)")) else {
            panic!("the node itself is fine");
        };
        assert!(hostile.handlers.is_empty(), "{hostile:?}");
    }
}
