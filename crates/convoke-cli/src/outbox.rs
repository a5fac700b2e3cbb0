//! Lists and retries the waiting and quarantined messages of an outbox.

use std::{fmt, pin::pin};

use convoke_core::backend::{
    outbox::{OutboxAdmin, OutboxPart, WaitingRow},
    store::StoreErrorKind,
};
use convoke_redis::Stores;
use jiff::Timestamp;
use serde::Serialize;

use crate::{
    CommandFailure,
    bulk::{BulkResult, BulkRun, BulkTrouble},
    cli::{OutboxFlags, OutboxList, OutboxRetry},
    database,
    print::wrapped,
    settings::Settings,
};

#[doc(hidden)]
pub use crate::old_names::outbox::*;

/// The maximum number of messages that one command retries.
pub const RETRIES_MAX: usize = 100_000;
/// Most of one page.
const PAGE_MAX: usize = 1000;
const WIDTH: usize = 80;

/// The outbox of one service.
#[derive(Debug)]
pub struct ServiceOutbox {
    admin: Box<dyn OutboxAdmin>,
}

/// One page of messages, ordered by slot.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct RowPage {
    /// The total number of waiting messages.
    pub waiting: u64,
    /// The total number of quarantined messages.
    pub set_aside: u64,
    /// The earlier name of `set_aside`, which scripts may still read.
    parked: u64,
    /// The messages of this page.
    pub rows: Vec<ShownRow>,
    /// The value of `--after` for the next page, or `None` on the last page.
    pub next: Option<String>,
}

/// A message in an outbox.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct ShownRow {
    /// The position that identifies it in commands.
    pub place: String,
    /// The id under which it is published.
    pub id: String,
    /// The time at which it started to wait or was quarantined.
    pub since: Timestamp,
    /// The message's wire name. None when the row cannot be read.
    pub name: Option<String>,
    /// The node that staged it.
    pub source: Option<String>,
    /// Bytes of the message.
    pub payload_bytes: Option<usize>,
    /// The reason why it was quarantined, or `None` if it is waiting.
    pub problem: Option<String>,
}

impl ServiceOutbox {
    /// Connects to a service's outbox.
    ///
    /// # Errors
    /// Returns an error if no database or Redis is configured, or if the store is unreachable or unsupported.
    pub async fn open(settings: &Settings, of: &OutboxFlags) -> Result<Self, CommandFailure> {
        if let Some(url) = database::holding_stores(&of.database, settings, &of.service).await {
            let admin = database::outbox(&url, &settings.namespace, &of.service).await?;
            return Ok(Self { admin });
        }
        let config = settings.redis.as_ref().ok_or_else(|| {
            CommandFailure::usage("no outbox store was given: set --redis (or REDIS_URL), or --database")
        })?;
        let stores = connect_redis(config).await?;
        Ok(Self { admin: Box::new(stores.outbox(&settings.namespace, &of.service)) })
    }

    /// Lists one page of quarantined or waiting messages.
    ///
    /// # Errors
    /// Returns an error if the request to the store fails, or if `--after` is not a valid position.
    pub async fn list(&self, flags: &OutboxList) -> Result<RowPage, CommandFailure> {
        let part = if flags.waiting { OutboxPart::Waiting } else { OutboxPart::SetAside };
        let page = self.admin.page(part, flags.after.as_deref(), flags.limit).await?;
        let [waiting, set_aside] = self.admin.count().await?;
        Ok(RowPage {
            waiting,
            set_aside,
            parked: set_aside,
            rows: page.rows.iter().map(ShownRow::of).collect(),
            next: page.next,
        })
    }

    /// Requeues quarantined messages.
    ///
    /// # Errors
    /// Returns an error if the store does not reply. Completed retries are not undone.
    pub async fn retry(&self, flags: &OutboxRetry) -> Result<BulkResult, CommandFailure> {
        let mut stopped = pin!(tokio::signal::ctrl_c());
        let mut bulk = BulkRun::new("requeued", flags.dry_run, flags.rate);
        let places = tokio::select! {
            places = self.places(flags) => places?,
            _ = &mut stopped => return Ok(bulk.interrupted()),
        };
        bulk.wants(u64::try_from(places.len()).unwrap_or(u64::MAX));
        if flags.dry_run {
            return Ok(bulk.end());
        }
        for place in places {
            if !bulk.turn(stopped.as_mut()).await {
                return Ok(bulk.interrupted());
            }
            let did = self.admin.retry(&place).await.map_err(|error| match error.kind() {
                StoreErrorKind::Unavailable => BulkTrouble::All(error.into()),
                _ => BulkTrouble::This(error.to_string()),
            });
            bulk.count(&place, did)?;
        }
        Ok(bulk.end())
    }

    /// The places that were named, or all as they lie there now: what is put aside again meanwhile is not retried
    /// again.
    async fn places(&self, flags: &OutboxRetry) -> Result<Vec<String>, CommandFailure> {
        if !flags.places.is_empty() {
            return Ok(flags.places.clone());
        }
        let (mut places, mut after) = (Vec::new(), None);
        while places.len() < RETRIES_MAX {
            let limit = PAGE_MAX.min(RETRIES_MAX - places.len());
            let page = self.admin.page(OutboxPart::SetAside, after.as_deref(), limit).await?;
            places.extend(page.rows.into_iter().map(|row| row.place));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        Ok(places)
    }
}

/// Connects to the stores in Redis. Whether the server meets the profile is left to `convoke doctor`.
pub(crate) async fn connect_redis(config: &convoke_redis::Config) -> Result<Stores, CommandFailure> {
    let config = config.clone().profile(convoke_core::Profile::Fast);
    convoke_redis::check(&config).await?; // says whether it is there, where connecting would wait
    Ok(Stores::connect_with(config).await?)
}

impl ShownRow {
    fn of(row: &WaitingRow) -> Self {
        let info = row.info.as_ref();
        Self {
            place: row.place.clone(),
            id: row.id.to_string(),
            since: Timestamp::try_from(row.since).unwrap_or_default(),
            name: info.map(|info| info.name.clone()),
            source: info.and_then(|info| info.source.clone()),
            payload_bytes: info.map(|info| info.payload_bytes),
            problem: row.problem.clone(),
        }
    }
}

impl fmt::Display for RowPage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for one in &self.rows {
            let name = one.name.as_deref().unwrap_or("unreadable");
            let since = one.since.strftime("%Y-%m-%dT%H:%M:%SZ");
            writeln!(f, "{}", wrapped(&format!("{}  {since}  {name}", one.place), 4, WIDTH))?;
            let why = one.problem.as_ref().map_or_else(String::new, |problem| format!(": {problem}"));
            let source = one.source.as_ref().map_or_else(String::new, |node| format!(", staged by {node}"));
            writeln!(f, "    {}", wrapped(&format!("{}{source}{why}", one.id), 4, WIDTH))?;
        }
        write!(f, "{} waiting, {} quarantined", self.waiting, self.set_aside)?;
        self.next.as_ref().map_or(Ok(()), |next| write!(f, "; more: add --after {next}"))
    }
}
