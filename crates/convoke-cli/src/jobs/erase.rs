//! Erases a key through one running node of each service.
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use convoke_core::report::{Erasure, JobReply, JobRequest};
use serde_json::json;

use super::desk::{JobDesk, Wanted, unexpected};
use crate::{
    CommandFailure, Exit,
    cli::EraseFlags,
    nodes,
    print::Printer,
    settings::{self, Settings},
    standalone,
};

/// How long one service may take.
const ERASE_WITHIN: Duration = Duration::from_mins(30);

pub(crate) async fn erase(
    flags: &EraseFlags,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let services = services(settings, flags.service.as_deref()).await?;
    // Nothing is erased unless every service accepts the key and the tenant.
    let mut results = ask_all(settings, &services, flags, true).await?;
    if flags.yes {
        results = ask_all(settings, &services, flags, false).await?;
    }
    // One service that knows a message is enough.
    let mut foreign: BTreeSet<_> = results.values().flat_map(|one| &one.foreign).collect();
    foreign.retain(|name| results.values().all(|one| one.foreign.contains(*name)));
    let mut problems: Vec<_> = results
        .iter()
        .flat_map(|(of, one)| one.problems.iter().map(move |text| format!("{of}: {text}")))
        .collect();
    problems.extend(
        foreign.iter().map(|name| format!("no service that was asked can erase {name}; start its service")),
    );
    let found: BTreeMap<_, _> = results.iter().map(|(service, one)| (service, &one.found)).collect();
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

async fn services(settings: &Settings, wanted: Option<&str>) -> Result<BTreeSet<String>, CommandFailure> {
    if let Some((service, _)) = standalone::find(settings, wanted).await? {
        return Ok([service].into());
    }
    let client = settings::connect(settings).await?.client_of(&settings.namespace)?;
    let (_, reports) = nodes::look(&client, wanted).await?;
    if reports.is_empty() {
        return Err(nodes::none_replied(&settings.namespace, wanted));
    }
    Ok(reports.into_iter().map(|report| report.service).collect())
}

async fn ask_all<'a>(
    settings: &Settings,
    services: &'a BTreeSet<String>,
    EraseFlags { key, tenant, .. }: &EraseFlags,
    preview: bool,
) -> Result<BTreeMap<&'a str, Erasure>, CommandFailure> {
    let request = JobRequest::Erase { key: key.clone(), tenant: tenant.clone(), preview };
    let mut results = BTreeMap::new();
    for service in services {
        let desk = JobDesk::open(settings, Some(service), Wanted::Service).await?;
        let JobReply::Erasure(erasure) = desk.ask_each_within(&request, ERASE_WITHIN).await? else {
            return Err(unexpected());
        };
        results.insert(service.as_str(), erasure);
    }
    Ok(results)
}
