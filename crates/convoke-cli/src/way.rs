//! Message history: the handler attempts for a message and for every message that it caused.
use std::{fmt, time::Duration};

use convoke_core::report::{GATHER_FOR, MessageRun, NodeAnswer, NodeQuestion, RunOutcome};
use serde::Serialize;
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    CommandFailure,
    nodes::rounded,
    settings::{self, Settings},
    table::Table,
};

/// The history of a message across all services of a namespace.
#[derive(Debug, Clone, Serialize)]
#[serde(transparent)]
pub struct MessageWay {
    /// The attempts, in the order in which they started.
    pub runs: Vec<MessageRun>,
}

impl MessageWay {
    /// Collects a message's history from all nodes. Each node keeps its last 4,096 attempts, and older failed ones.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable or no node has a record of the message.
    pub async fn of(message: Uuid, settings: &Settings) -> Result<Self, CommandFailure> {
        let client = settings::connect(settings).await?.client_of(&settings.namespace)?;
        let ask = async |id| {
            let deadline = Instant::now() + GATHER_FOR;
            let answers = client.ask_nodes(None, NodeQuestion::RunsOf(id), deadline).await?;
            Ok::<_, CommandFailure>(NodeAnswer::runs(answers))
        };
        let found = ask(message).await?;
        let runs = match found.first().map(|run| run.correlation) {
            None => {
                return Err(CommandFailure::failed(format!(
                    "no history found for the message {message}: each node keeps its last 4,096 handler attempts, and keeps failed ones longer"
                )));
            }
            Some(first) if first != message => ask(first).await?,
            Some(_) => found,
        };
        Ok(Self { runs })
    }
}

impl fmt::Display for MessageWay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new(["AFTER", "TOOK", "HANDLER", "NODE", "MESSAGE", ""]);
        let begun = self.runs.first().map_or(0, |run| run.stored_unix_us.unwrap_or(run.began_unix_us));
        for run in &self.runs {
            let ms = |us: u64| format!("{} ms", rounded(Duration::from_micros(us).as_secs_f64() * 1e3));
            let after = ms(run.began_unix_us.saturating_sub(begun));
            let (handler, node, message) = (run.handler.clone(), run.node.clone(), run.message.clone());
            table.row([after, ms(run.took_us), handler, node, message, said(run)]);
        }
        table.fmt(f)
    }
}

/// The attempt, if it was not the first, and how the run ended, if not well.
fn said(run: &MessageRun) -> String {
    let outcome = match run.outcome {
        RunOutcome::Ok => "",
        RunOutcome::Rejected => "refused",
        RunOutcome::Failed => "failed",
        RunOutcome::Waiting => "waits for an event",
    };
    let attempt = if run.attempt > 1 { format!("attempt {}", run.attempt) } else { String::new() };
    [attempt.as_str(), outcome].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
}
