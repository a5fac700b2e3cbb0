//! Erases a key through one running node of each service and set of handlers.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use convoke_core::report::{Erasure, JobReply, JobRequest};
use serde_json::json;

use super::{
    desk::{JobDesk, Wanted, unexpected},
    services,
};
use crate::{CommandFailure, Exit, cli::EraseFlags, print::Printer, settings::Settings};

/// How long one service may take.
const ERASE_WITHIN: Duration = Duration::from_mins(30);

pub(crate) async fn erase(
    flags: &EraseFlags,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let services = services::find(settings, flags.service.as_deref()).await?;
    let mut desks = Vec::new();
    for (service, nodes) in &services.running {
        let mut desk = JobDesk::open(settings, Some(service), Wanted::Service).await?;
        // A node of 0.1.2 would take erased events for lost ones. It does not know pauses either.
        for node in nodes {
            desk.nodes = vec![node.clone()];
            desk.ask_each(&JobRequest::ListPauses).await?;
        }
        desk.nodes.clone_from(nodes);
        desks.push((service.as_str(), desk));
    }
    // Nothing is erased unless every service accepts the key and the tenant.
    let mut results = ask_all(&desks, flags, true, true).await?;
    if flags.yes {
        results = if desks.len() > 1 { ask_all(&desks, flags, false, true).await? } else { Vec::new() };
        results.extend(ask_all(&desks, flags, false, false).await?);
    }
    // One service that knows a message is enough.
    let last_round = || results.iter().rev().take(desks.len()).map(|(_, one)| &one.foreign);
    let mut foreign: BTreeSet<_> = last_round().flatten().collect();
    foreign.retain(|name| last_round().all(|names| names.contains(*name)));
    let (mut problems, mut found) = (BTreeSet::from_iter(services.stopped), BTreeMap::new());
    for (service, result) in &results {
        problems.extend(result.problems.iter().map(|text| format!("{service}: {text}")));
        let places: &mut BTreeMap<_, u64> = found.entry(service).or_default();
        for (place, count) in &result.found {
            // In a preview, the nodes of a service count the same messages.
            let total = places.entry(place).or_default();
            *total = if flags.yes { total.saturating_add(*count) } else { (*total).max(*count) };
        }
    }
    problems.extend(
        foreign.iter().map(|name| format!("no service that was asked can erase {name}; start its service")),
    );
    let data = json!({
        "erased": flags.yes, "complete": problems.is_empty(), "found": found, "problems": problems,
        "not_reached": Erasure::NOT_REACHED,
    });
    printer.data(&data, || {
        let (verb, mut lines) = (if flags.yes { "removed" } else { "would remove" }, Vec::new());
        for (service, found) in &found {
            let places: Vec<_> = found.iter().map(|(place, count)| format!("{place}: {count}")).collect();
            let places = if places.is_empty() { "nothing".to_owned() } else { places.join(", ") };
            lines.push(format!("{service} {verb} {places}"));
        }
        lines.push("\nNot reached by any erasure:".to_owned());
        lines.extend(Erasure::NOT_REACHED.iter().map(|place| format!("  {place}")));
        lines.extend(
            (!problems.is_empty()).then(|| "\nIncomplete. Fix this, and run the command again:".to_owned()),
        );
        lines.extend(problems.iter().map(|problem| format!("  {problem}")));
        lines.extend((!flags.yes).then(|| "\nNothing was changed. Add --yes to erase.".to_owned()));
        lines.join("\n")
    });
    Ok(if problems.is_empty() { Exit::Fine } else { Exit::Failed })
}

async fn ask_all<'a>(
    desks: &[(&'a str, JobDesk)],
    EraseFlags { key, tenant, .. }: &EraseFlags,
    preview: bool,
    keeps_events: bool,
) -> Result<Vec<(&'a str, Erasure)>, CommandFailure> {
    let request = JobRequest::Erase { key: key.clone(), tenant: tenant.clone(), preview, keeps_events };
    let mut results = Vec::new();
    for (service, desk) in desks {
        let JobReply::Erasure(erasure) = desk.ask_each_within(&request, ERASE_WITHIN).await? else {
            return Err(unexpected());
        };
        results.push((*service, erasure));
    }
    Ok(results)
}
