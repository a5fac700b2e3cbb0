//! Shows, rewinds and forgets consumer groups.
use std::{fmt, time::SystemTime};

use convoke_nats::{ConsumerGroups, GroupStatus};
use jiff::Timestamp;
use serde::Serialize;

use crate::{
    CommandFailure, Exit,
    cli::GroupCommand,
    print::Printer,
    settings::{self, Settings},
    standalone,
    table::Table,
};

#[derive(Debug, Serialize)]
struct GroupList {
    groups: Vec<ShownGroup>,
}

#[derive(Debug, Serialize)]
struct ShownGroup {
    service: String,
    group: String,
    nodes: Vec<String>,
    events: Vec<String>,
    waiting: u64,
    settled_until: Option<Timestamp>,
}

#[derive(Debug, Serialize)]
struct ShownRewind {
    service: String,
    group: String,
    sequence: u64,
    dropped_before: Option<Timestamp>,
}

pub(crate) async fn run(
    command: &GroupCommand,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    match command {
        GroupCommand::Status { service } => {
            let all = on_nats(settings).await?.list().await?.into_iter();
            let wanted = all.filter(|group| service.as_ref().is_none_or(|service| *service == group.service));
            let list = GroupList { groups: wanted.map(ShownGroup::of).collect() };
            printer.data(&list, || list.to_string());
        }
        GroupCommand::Rewind { service, group, to } => {
            let rewound = on_nats(settings).await?.rewind(service, group, (*to).into()).await?;
            let shown = ShownRewind {
                service: service.clone(),
                group: group.clone(),
                sequence: rewound.sequence,
                dropped_before: timestamp(rewound.dropped_before),
            };
            printer.data(&shown, || shown.to_string());
        }
        GroupCommand::Forget { service, group, .. } => {
            let events = forget(settings, service, group).await?;
            let shown = serde_json::json!({ "service": service, "group": group, "events": events });
            printer.data(&shown, || format!("{group} of {service} no longer gets {}", events.join(", ")));
        }
    }
    Ok(Exit::Fine)
}

async fn on_nats(settings: &Settings) -> Result<ConsumerGroups, CommandFailure> {
    standalone::require_nats(settings).await?;
    let client = settings::connect(settings).await?.client_of(&settings.namespace)?;
    client.check_format().await?;
    Ok(client.groups())
}

async fn forget(settings: &Settings, service: &str, group: &str) -> Result<Vec<String>, CommandFailure> {
    let failed = |cause: String| CommandFailure::failed(format!("failed to forget {group}: {cause}"));
    let bus = standalone::bus(settings, Some(service)).await?;
    let bus = bus.ok_or_else(|| failed("this command is for a service without NATS".to_owned()))?;
    let events = bus.forget_group(group).await.map_err(|error| failed(error.to_string()))?;
    if events.is_empty() {
        return Err(failed("it is unknown, or a process reads it; health lists the unread ones".to_owned()));
    }
    Ok(events)
}

fn timestamp(time: Option<SystemTime>) -> Option<Timestamp> {
    time?.try_into().ok()
}

impl ShownGroup {
    fn of(status: GroupStatus) -> Self {
        let GroupStatus { service, group, nodes, events, waiting, settled_until, .. } = status;
        Self { service, group, nodes, events, waiting, settled_until: timestamp(settled_until) }
    }
}

impl fmt::Display for GroupList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.groups.is_empty() {
            return f.write_str("no consumer groups");
        }
        let mut table = Table::new(["SERVICE", "GROUP", "WAITING", "SETTLED UNTIL", "NODES"]);
        for ShownGroup { service, group, nodes, waiting, settled_until, .. } in &self.groups {
            let settled = settled_until.map_or_else(|| "now".to_owned(), |time| format!("{time:.0}"));
            let nodes = if nodes.is_empty() { "none".to_owned() } else { nodes.join(", ") };
            table.row([service.clone(), group.clone(), waiting.to_string(), settled, nodes]);
        }
        table.fmt(f)
    }
}

impl fmt::Display for ShownRewind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { service, group, sequence, dropped_before } = self;
        write!(f, "group {group} of {service} reads again from event {sequence}")?;
        match dropped_before {
            Some(oldest) => write!(f, "\nwarning: the stream no longer has the events before {oldest:.0}"),
            None => Ok(()),
        }
    }
}
