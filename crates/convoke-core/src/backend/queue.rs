//! The table in which a service without a broker keeps its waiting work. It is not part of the API.
use bytes::Bytes;
use uuid::Uuid;

use super::transport::TransportError;
use crate::BoxFuture;

/// The highest limit of a read.
pub const PAGE_MAX: usize = 256;
/// A read returns no further row after this many bytes.
pub const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// Keeps rows in named queues. `scope` is the namespace and the service, and times are Unix milliseconds.
///
/// Calls other than `append` fail with `Refused` if the table is missing.
pub trait QueueStore: Send + Sync + 'static {
    /// Stores all rows or none, durably, and returns the IDs and numbers of the new ones. Numbers increase in the order of the
    /// rows. A queue ignores an ID that it holds. `Unavailable` means that nothing was stored.
    fn append<'a>(&'a self, scope: &'a str, rows: &'a [QueueRow]) -> QueueCall<'a, Vec<(Uuid, u64)>>;
    /// Returns `true` if a handler in the current task holds the only writer, so that a write would wait for its caller.
    fn is_held_by_caller(&self) -> bool;
    /// Returns `true` if any handler has a transaction, or a connection of the app's pool is in use. Either may hold the only writer.
    fn may_be_held_by_app(&self) -> bool;
    /// Returns up to `limit` rows.
    fn read<'a>(&'a self, scope: &'a str, query: RowQuery<'a>, limit: usize) -> QueueCall<'a, Vec<QueueRow>>;
    /// Deletes rows, and returns the IDs of those that existed. Unless `is_synced`, a power loss may bring them back.
    fn remove<'a>(
        &'a self,
        scope: &'a str,
        queue: &'a str,
        ids: &'a [Uuid],
        is_synced: bool,
    ) -> QueueCall<'a, Vec<Uuid>>;
    /// Returns those of the IDs that a queue holds.
    fn find<'a>(&'a self, scope: &'a str, queue: &'a str, ids: &'a [Uuid]) -> QueueCall<'a, Vec<Uuid>>;
    /// Returns each queue that has rows, with its earliest due time. The cost must not depend on the number of rows.
    fn heads<'a>(&'a self, scope: &'a str) -> QueueCall<'a, Vec<(String, u64)>>;
    /// Returns each wire name among the rows that are due by `until`, with their number and the time since which they wait.
    fn count<'a>(
        &'a self,
        scope: &'a str,
        queue: &'a str,
        until: u64,
    ) -> QueueCall<'a, Vec<(String, u64, u64)>>;
}

/// A call to a [`QueueStore`].
pub type QueueCall<'a, T> = BoxFuture<'a, Result<T, TransportError>>;

/// A message, a dead letter or the hold on a key.
#[derive(Debug, Clone, Default)]
pub struct QueueRow {
    /// The store assigns it. It gives the order, and `queue` and `id` identify the row, because a failover can repeat numbers.
    /// A row may become visible after one with a higher number.
    pub number: u64,
    pub queue: String,
    /// The wire name of the message.
    pub name: String,
    pub id: Uuid,
    /// Equal for rows that are looked up together, or empty.
    pub tag: String,
    /// 0 unless the row is a delayed job.
    pub due: u64,
    pub stored: u64,
    pub message: Bytes,
}

/// The rows to read. They are ordered by due time and number for `Due`, and otherwise by number.
#[derive(Debug, Clone, Copy)]
pub enum RowQuery<'a> {
    /// The rows of a queue that are due by `until`, with numbers above `after`. Empty `names` match all.
    Due {
        queue: &'a str,
        names: &'a [&'a str],
        except: &'a [Uuid],
        until: u64,
        after: u64,
    },
    /// The delayed jobs of all queues, or all other rows.
    Stored {
        is_delayed: bool,
        after: u64,
    },
    /// The rows with a tag, without the first `skip`.
    Tagged {
        tag: &'a str,
        skip: usize,
    },
    Id(Uuid),
    Number(u64),
}
