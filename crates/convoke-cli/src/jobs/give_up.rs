//! Turns a handler's failing messages into dead letters.
use convoke_core::report::{JobReply, JobRequest};
use serde_json::json;

use super::desk::{JobDesk, Wanted, unexpected};
use crate::{CommandFailure, Exit, cli::GiveUpFlags, print::Printer, settings::Settings};

pub(crate) async fn give_up(
    flags: &GiveUpFlags,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let GiveUpFlags { handler, key, tenant, service, yes } = flags;
    let mut desk = JobDesk::open(settings, service.as_deref(), Wanted::Service).await?;
    let ask = async |desk: &JobDesk, preview, after| {
        let (handler, key, tenant) = (handler.clone(), key.clone(), tenant.clone());
        match desk.ask_each(&JobRequest::GiveUp { handler, key, tenant, preview, after }).await? {
            JobReply::Failing { messages, next } => Ok((messages, next)),
            _ => Err(unexpected()),
        }
    };
    // Each node counts the messages that it holds. Without NATS, the list is empty and the database finds a node.
    let (nodes, mut found, mut start) = (std::mem::take(&mut desk.nodes), 0, None);
    for at in 0..nodes.len().max(1) {
        desk.nodes = Vec::from_iter(nodes.get(at).cloned());
        let (messages, next) = ask(&desk, true, None).await?;
        (found, start) = (found + messages, next);
    }
    desk.nodes = nodes;
    let requeued = async |preview| {
        let (mut jobs, mut after) = (0, start);
        while after.is_some() {
            let (messages, next) = ask(&desk, preview, after).await?;
            (jobs, after) = (jobs + messages, next);
        }
        Ok::<_, CommandFailure>(jobs)
    };
    found += requeued(true).await?;
    if *yes {
        ask(&desk, false, None).await?;
        requeued(false).await?;
    }
    printer.data(&json!({ "handler": handler, "failing": found, "given_up": yes }), || {
        let next = if *yes {
            "They become dead letters now or, if the handler is paused, when you resume it. See `convoke dead list`."
        } else {
            "Nothing was changed. Add --yes to turn them into dead letters."
        };
        format!("failing messages of {handler}: about {found}\n{next}")
    });
    Ok(Exit::Fine)
}
