//! Group commit for a database with one writer: statements that wait for it share one transaction, and so one sync of the disk.
//!
//! If each took its own turn, a round of claims on a slow disk would outlast the leases that wait behind it.
use std::{collections::BTreeMap, fmt::Write as _, mem, ptr};

use convoke_core::backend::sync::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};
use tracing::debug;

use super::{connection::LaneConnection, lane::Lane};
use crate::database::{Durability, IDLE_MAX, SqlDatabase, SqlValue, StoredRow, no_response, within};

/// The most statements with the same text that are sent to the writer's thread at once. Waking it costs more than a statement.
const REPEATS_MAX: usize = 8;
/// Follows each repeated statement. No other statement returns a blank row.
const SEPARATOR: &str = "; SELECT '';";

/// The statements of the next transaction. There is one for each waiting caller.
#[derive(Default)]
pub(crate) struct SharedWrites(Mutex<Vec<QueuedWrite>>);

struct QueuedWrite {
    durability: Durability,
    text: &'static str,
    values: Vec<OwnedValue>,
    caller: oneshot::Sender<Vec<StoredRow>>,
}

enum OwnedValue {
    Number(i64),
    Text(String),
    Bytes(Vec<u8>),
}

impl<D: SqlDatabase> Lane<D> {
    /// Runs a statement in the next shared transaction. Returns `None` if that failed. The caller then runs its statement alone,
    /// and so gets its own error.
    pub(crate) async fn write_together(
        &self,
        durability: Durability,
        by: Instant,
        text: &'static str,
        values: &[SqlValue<'_>],
    ) -> Result<Option<Vec<StoredRow>>, sqlx::Error> {
        let (caller, rows) = oneshot::channel();
        let write =
            QueuedWrite { durability, text, values: values.iter().map(OwnedValue::from).collect(), caller };
        let is_first = {
            let mut queued = self.shared_writes().0.lock();
            queued.push(write);
            queued.len() == 1
        };
        if is_first {
            tokio::spawn(self.clone().write_queued(by));
        }
        timeout_at(by + D::ANSWER_TIMEOUT, rows).await.map(Result::ok).map_err(|_| no_response::<D>())
    }

    async fn write_queued(self, by: Instant) {
        let connection = self.acquire(by).await;
        let mut writes = mem::take(&mut *self.shared_writes().0.lock());
        writes.retain(|write| !write.caller.is_closed());
        // The callers wait concurrently, so any order is right.
        writes.sort_by_key(|write| write.text.as_ptr());
        let Ok(mut connection) = connection else { return };
        let written = within::<D, _>(write_all(&mut connection, &writes)).await;
        match connection.noted(written) {
            Ok(results) => {
                for (write, rows) in writes.into_iter().zip(results) {
                    let _ = write.caller.send(rows); // the caller may have given up
                }
            }
            Err(error) => debug!(%error, "failed to run statements together; running them one by one"),
        }
    }
}

async fn write_all<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    writes: &[QueuedWrite],
) -> Result<Vec<Vec<StoredRow>>, sqlx::Error> {
    let is_synced = writes.iter().any(|write| write.durability == Durability::Synced);
    connection
        .begin(D::begin(if is_synced { Durability::Synced } else { Durability::Async }, IDLE_MAX))
        .await?;
    let mut results = Vec::with_capacity(writes.len());
    for mut equal in writes.chunk_by(|one, next| ptr::eq(one.text, next.text)) {
        while !equal.is_empty() {
            // Powers of two keep the number of prepared statements small.
            let (some, rest) = equal.split_at(1 << equal.len().min(REPEATS_MAX).ilog2());
            results.extend(write_equal(connection, some).await?);
            equal = rest;
        }
    }
    connection.commit().await.map(|()| results)
}

/// Runs statements that have the same text in one call, and returns the rows of each.
async fn write_equal<D: SqlDatabase>(
    connection: &mut LaneConnection<D>,
    writes: &[QueuedWrite],
) -> Result<Vec<Vec<StoredRow>>, sqlx::Error> {
    let values: Vec<_> = writes.iter().flat_map(|write| &write.values).map(OwnedValue::borrowed).collect();
    if let [write] = writes {
        return Ok(vec![D::fetch(connection, write.text, &values).await?]);
    }
    let text = repeated(writes[0].text, writes[0].values.len(), writes.len());
    let mut rows = D::fetch(connection, text, &values).await?.into_iter();
    Ok(writes.iter().map(|_| rows.by_ref().take_while(|row| !row.is_blank()).collect()).collect())
}

/// Repeats a statement, and gives each copy its own parameters.
fn repeated(text: &'static str, parameters: usize, times: usize) -> &'static str {
    static KNOWN: Mutex<BTreeMap<(&str, usize), &str>> = Mutex::new(BTreeMap::new());
    KNOWN.lock().entry((text, times)).or_insert_with(|| {
        let mut all = String::new();
        for copy in 0..times {
            let mut parts = text.split('$');
            all.extend(parts.next());
            for part in parts {
                let rest = part.trim_start_matches(|digit: char| digit.is_ascii_digit());
                let number: usize = part[..part.len() - rest.len()].parse().unwrap_or_default();
                let _ = write!(all, "${}{rest}", number + copy * parameters); // a string cannot fail
            }
            all.push_str(SEPARATOR);
        }
        all.leak()
    })
}

impl From<&SqlValue<'_>> for OwnedValue {
    fn from(value: &SqlValue<'_>) -> Self {
        match *value {
            SqlValue::Number(number) => Self::Number(number),
            SqlValue::Text(text) => Self::Text(text.to_owned()),
            SqlValue::Bytes(bytes) => Self::Bytes(bytes.to_vec()),
        }
    }
}

impl OwnedValue {
    fn borrowed(&self) -> SqlValue<'_> {
        match self {
            Self::Number(number) => SqlValue::Number(*number),
            Self::Text(text) => SqlValue::Text(text),
            Self::Bytes(bytes) => SqlValue::Bytes(bytes),
        }
    }
}
