//! Asks a node of each service for the history of a key, and merges their pages.
use std::collections::BTreeSet;

use convoke_core::report::{JobReply, JobRequest, KeyHistory};
use jiff::Timestamp;
use serde::Serialize;

use super::{
    desk::{JobDesk, Wanted, unexpected},
    services,
};
use crate::{
    CommandFailure, Exit, cli::HistoryFlags, print::Printer, settings::Settings, standalone, way::MessageWay,
};

const BY_ID_IS_PARTIAL: &str = "This may be incomplete: it has only the latest attempts that running nodes remember, and none from before \
    their start. Use --key for the stored history.";

const ONLY_KEPT: &str =
    "\nWithout NATS, handled events are missing unless the service keeps their type; see `App::keeps`.";

#[derive(Serialize)]
struct MergedHistory {
    /// The services that answered.
    services: Vec<String>,
    #[serde(flatten)]
    history: KeyHistory,
}

pub(crate) async fn history(
    flags: &HistoryFlags,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    if let Some(id) = flags.id {
        standalone::require_nats(settings).await?;
        let way = MessageWay::of(id, settings).await?;
        printer.data(&way, || format!("{}\n{BY_ID_IS_PARTIAL}", way.to_string().trim_end()));
        return Ok(Exit::Fine);
    }
    let (mut all, mut failure) =
        (MergedHistory { services: Vec::new(), history: KeyHistory::default() }, None);
    let services = services::find(settings, flags.service.as_deref()).await?;
    all.history.gaps.extend(services.stopped);
    let has_broker = services.running.iter().any(|(_, nodes)| !nodes.is_empty());
    for service in services.running.into_iter().map(|(service, _)| service).collect::<BTreeSet<_>>() {
        let merged = &mut all.history;
        match of_service(&service, flags, settings).await {
            Ok(found) => {
                if found.next.is_some() {
                    merged.gaps.insert(format!(
                        "the search of {service} stopped at {} entries; raise --limit",
                        found.entries.len()
                    ));
                }
                merged.add(found.entries);
                merged.gaps.extend(found.gaps);
                merged.searched_since_unix_ms =
                    merged.searched_since_unix_ms.max(found.searched_since_unix_ms);
                // An event is read if any service can decode it.
                merged.unread =
                    if all.services.is_empty() { found.unread } else { &merged.unread & &found.unread };
                all.services.push(service);
            }
            Err(error) => {
                merged.gaps.insert(format!("failed to ask {service}: {error}"));
                failure = Some(error);
            }
        }
    }
    if let Some(failure) = failure.filter(|_| all.services.is_empty()) {
        return Err(failure);
    }
    printer.data(&all, || text(&all) + if has_broker { "" } else { ONLY_KEPT });
    Ok(if all.history.gaps.is_empty() && !all.history.entries.is_empty() { Exit::Fine } else { Exit::Failed })
}

async fn of_service(
    service: &str,
    flags: &HistoryFlags,
    settings: &Settings,
) -> Result<KeyHistory, CommandFailure> {
    let (desk, mut history) =
        (JobDesk::open(settings, Some(service), Wanted::Service).await?, KeyHistory::default());
    loop {
        let (key, tenant) = (flags.key.clone().unwrap_or_default(), flags.tenant.clone());
        let request = JobRequest::History { key, tenant, next: history.next.take() };
        let JobReply::History(page) = desk.ask_each(&request).await? else { return Err(unexpected()) };
        history.extend(page);
        if history.next.is_none() || history.entries.len() >= flags.limit {
            return Ok(history);
        }
    }
}

fn text(MergedHistory { services, history }: &MergedHistory) -> String {
    let part =
        |before: &str, text: Option<String>| text.map(|text| format!("{before}{text}")).unwrap_or_default();
    let mut lines = Vec::new();
    for entry in &history.entries {
        let at = entry.at_unix_ms.map_or_else(|| "-".to_owned(), time);
        let about = [
            part("  job ", entry.job.clone()),
            part("  from ", entry.cause.clone()),
            part("  caller ", entry.caller.clone()),
        ];
        lines.push(format!("{at:<20}  {}{}", entry.name, about.concat()));
        lines.extend(entry.details.iter().map(|one| {
            let (at, error) = (part(" ", one.at_unix_ms.map(time)), part(": ", one.error.clone()));
            format!("{:24}{} {}  {}{at}{error}", "", one.service, one.name, one.state)
        }));
    }
    if lines.is_empty() {
        lines.push("Nothing was found for this key.".to_owned());
    }
    let since = part(", with the stream's events since ", history.searched_since_unix_ms.map(time));
    lines.push(format!("Searched {}{since}.", services.join(", ")));
    lines.extend(
        history
            .unread
            .iter()
            .map(|name| format!("Not searched: {name}, which these services cannot decode.")),
    );
    lines.extend(history.gaps.iter().map(|gap| format!("Incomplete: {gap}")));
    lines.join("\n")
}

fn time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!("{:.0}", time.unwrap_or(Timestamp::MAX))
}
