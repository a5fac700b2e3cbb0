//! Removes the consumers of nodes that are gone for good.
use std::fmt;

use convoke_nats::GoneNode;
use serde::Serialize;

use crate::{
    CommandFailure, Exit,
    cli::PruneFlags,
    settings::{self, Settings},
};

/// The result of `convoke prune`.
#[derive(Debug, Clone, Default, Serialize)]
#[non_exhaustive]
pub struct PruneResult {
    /// True if nothing was changed.
    pub dry_run: bool,
    /// The nodes that were removed, or would be.
    pub nodes: Vec<GoneNode>,
    /// The number of waiting replays and parked messages that became dead letters.
    pub dead_letters: u64,
    /// One error for each node that was not removed.
    pub errors: Vec<String>,
}

/// Removes the selected nodes that are not running. If no node is named, it removes all of them.
///
/// # Errors
/// If the server is unavailable.
pub async fn remove_gone_nodes(
    settings: &Settings,
    flags: &PruneFlags,
) -> Result<PruneResult, CommandFailure> {
    let transport = settings::connect(settings).await?;
    let client = transport.client_of(&settings.namespace)?;
    client.check_format().await?;
    let mut gone = client.gone_nodes().await?;
    gone.retain(|gone| flags.service.as_ref().is_none_or(|service| *service == gone.service));
    gone.retain(|gone| flags.nodes.is_empty() || flags.nodes.contains(&gone.node));
    let unknown = flags.nodes.iter().filter(|node| gone.iter().all(|gone| gone.node != **node));
    let errors = unknown
        .map(|node| format!("failed to remove node {node}: it is running, unknown or already removed; `convoke prune --dry-run` lists the nodes that are gone"));
    let mut result =
        PruneResult { dry_run: flags.dry_run, errors: errors.collect(), ..PruneResult::default() };
    for node in gone {
        match if flags.dry_run { Ok(0) } else { client.remove_gone_node(&node).await } {
            Ok(dead_letters) => {
                result.dead_letters += dead_letters;
                result.nodes.push(node);
            }
            Err(error) => result.errors.push(error.to_string()),
        }
    }
    Ok(result)
}

impl PruneResult {
    /// Returns the exit code of the program.
    #[must_use]
    pub fn exit(&self) -> Exit {
        if self.errors.is_empty() { Exit::Fine } else { Exit::Failed }
    }
}

impl fmt::Display for PruneResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for GoneNode { service, node, consumers, replays, parked, .. } in &self.nodes {
            let consumers = consumers.len();
            writeln!(f, "{node} of {service}: consumers {consumers}, replays {replays}, parked {parked}")?;
        }
        let nodes = if self.nodes.len() == 1 { "node" } else { "nodes" };
        write!(
            f,
            "{} {nodes} {}",
            self.nodes.len(),
            if self.dry_run { "would be removed" } else { "removed" }
        )?;
        if self.dead_letters > 0 {
            let count = self.dead_letters;
            write!(
                f,
                "\nnew dead letters: {count}; run them with `convoke dead replay --node NODE --on OTHER`"
            )?;
        }
        self.errors.iter().try_for_each(|error| write!(f, "\n  {error}"))
    }
}
