//! Lists and repairs the projections in a service's database.
use std::{fmt::Write as _, time::Duration};

use convoke_core::backend::projection::{ProjectionAdmin, ProjectionStatus};
use jiff::Timestamp;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    CommandFailure, Exit,
    cli::{ProjectionCommand, ProjectionFlags},
    database,
    print::{Printer, wrapped},
    settings::Settings,
    table::Table,
};

const WIDTH: usize = 80;
/// The interval at which `forget` looks for a writer.
const LOOK_EVERY: Duration = Duration::from_millis(250);

pub(crate) async fn run(
    command: &ProjectionCommand,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    match command {
        ProjectionCommand::List(of) => {
            let projections = open(of, settings).await?.list().await?;
            printer.data(&json!({ "projections": projections }), || listing(&projections, of, settings));
        }
        ProjectionCommand::Skip { name, of } => {
            let Some(error) = open(of, settings).await?.skip(name).await? else {
                return Err(CommandFailure::failed(format!(
                    "nothing was skipped: the projection `{name}` has not stopped"
                )));
            };
            let text = || wrapped(&format!("{name} continues. Skipped: {error}"), 0, WIDTH);
            printer.data(&json!({ "projection": name, "skipped": error }), text);
        }
        ProjectionCommand::Accept { name, of } => {
            let Some(reason) = open(of, settings).await?.accept(name).await? else {
                return Err(CommandFailure::failed(format!(
                    "nothing was accepted: the projection `{name}` is not incomplete"
                )));
            };
            let text = || wrapped(&format!("{name} counts as complete. Accepted: {reason}"), 0, WIDTH);
            printer.data(&json!({ "projection": name, "accepted": reason }), text);
        }
        ProjectionCommand::Forget { name, yes: false, .. } => {
            return Err(CommandFailure::usage(format!(
                "a node that starts `{name}` would apply every event again: make sure that none runs it, and confirm with --yes"
            )));
        }
        ProjectionCommand::Forget { name, of, yes: true } => {
            let admin = open(of, settings).await?;
            check_unused(&admin, name).await?;
            if !admin.forget(name).await? {
                return Err(CommandFailure::failed(format!("the service has no projection `{name}`")));
            }
            printer.data(&json!({ "forgotten": name }), || {
                format!("{name} was forgotten; its tables are unchanged")
            });
        }
    }
    Ok(Exit::Fine)
}

/// Fails if the projection's record changes before it is old enough to have no writer.
async fn check_unused(admin: &ProjectionAdmin, name: &str) -> Result<(), CommandFailure> {
    let status = async || admin.list().await.map(|all| all.into_iter().find(|one| one.name == name));
    let Some(first) = status().await? else { return Ok(()) };
    let until = Instant::now() + ProjectionStatus::STALLED_AFTER.saturating_sub(age(&first));
    while Instant::now() < until {
        sleep(LOOK_EVERY).await;
        if let Some(ProjectionStatus { node, .. }) =
            status().await?.filter(|now| now.updated_unix_ms != first.updated_unix_ms)
        {
            return Err(CommandFailure::failed(format!(
                "nothing was forgotten: the node {node} still runs `{name}`"
            )));
        }
    }
    Ok(())
}

/// The time since a writer last updated the record.
fn age(projection: &ProjectionStatus) -> Duration {
    let now = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or_default();
    Duration::from_millis(now.saturating_sub(projection.updated_unix_ms))
}

async fn open(of: &ProjectionFlags, settings: &Settings) -> Result<ProjectionAdmin, CommandFailure> {
    let url = of.database.or_configured(settings).ok_or_else(|| {
        CommandFailure::usage("no database was given: set --database, CONVOKE_DATABASE or DATABASE_URL")
    })?;
    Ok(ProjectionAdmin::new(database::projections(&url).await?, &settings.namespace, &of.service))
}

fn listing(projections: &[ProjectionStatus], of: &ProjectionFlags, settings: &Settings) -> String {
    if projections.is_empty() {
        return format!(
            "the service {} has no projections in the namespace {}",
            of.service, settings.namespace
        );
    }
    let mut table =
        Table::new(["PROJECTION", "STATE", "POSITION", "LAG", "APPLIED", "SKIPPED", "NODE", "UPDATED"]);
    for one in projections {
        table.row([
            one.name.clone(),
            state(one),
            format!("{} of {}", one.position, one.end),
            span(one.lag_ms),
            one.applied.to_string(),
            one.skipped.to_string(),
            one.node.clone(),
            format!("{} ago", span(u64::try_from(age(one).as_millis()).unwrap_or(u64::MAX))),
        ]);
    }
    let mut text = table.to_string();
    for ProjectionStatus { name, error, is_at_gap, .. } in projections {
        let Some(error) = error else { continue };
        let remedy = if *is_at_gap { "Rebuild it under a new name" } else { "Deploy a fix" };
        let advice = format!("{remedy}, or run `convoke projection skip {name} --service {}`.", of.service);
        let _ = write!(text, "\n\n{}\n{advice}", wrapped(&format!("{name}: {error}"), 4, WIDTH));
    }
    for (name, reason) in projections.iter().filter_map(|one| Some((&one.name, one.incomplete.as_ref()?))) {
        let advice =
            format!("If that does no harm, run `convoke projection accept {name} --service {}`.", of.service);
        let _ = write!(text, "\n\n{}\n{advice}", wrapped(&format!("{name}: {reason}"), 4, WIDTH));
    }
    text
}

fn state(projection: &ProjectionStatus) -> String {
    match projection {
        ProjectionStatus { error: Some(_), .. } => "stopped".to_owned(),
        _ if age(projection) > ProjectionStatus::STALLED_AFTER => "stalled".to_owned(),
        ProjectionStatus { has_caught_up: true, incomplete: Some(_), .. } => "incomplete".to_owned(),
        ProjectionStatus { has_caught_up: true, .. } => "built".to_owned(),
        ProjectionStatus { position, end, .. } => {
            format!("building {}%", position.saturating_mul(100).checked_div(*end).unwrap_or(0))
        }
    }
}

fn span(millis: u64) -> String {
    const UNITS: [(u64, &str); 4] = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s")];
    let (size, unit) = UNITS.into_iter().find(|(size, _)| millis >= *size).unwrap_or((1, "ms"));
    format!("{} {unit}", millis / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rebuild_shows_its_progress() {
        let state_at = |position: u64, end: u64| {
            let status = json!({"name": "list.v2", "events": [], "epoch": 1, "position": position, "end": end, "applied": 0,
                "skipped": 0, "has_caught_up": false, "lag_ms": 0, "error": null, "node": "n1", "updated_unix_ms": u64::MAX});
            state(&serde_json::from_value(status).expect("a status"))
        };
        assert_eq!([state_at(0, 0), state_at(999, 1000)], ["building 0%", "building 99%"]);
    }
}
