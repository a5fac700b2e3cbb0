/// The maximum length of a key, in bytes.
pub const KEY_BYTES_MAX: usize = 4 * 1024;
/// The maximum length of a name under which fencing tokens are tracked, in bytes.
pub const SCOPE_BYTES_MAX: usize = 256;
/// The maximum length of a value: the size of one log entry, minus the key and overhead.
pub const VALUE_BYTES_MAX: usize = 1024 * 1024 - KEY_BYTES_MAX - SCOPE_BYTES_MAX - 1024;
/// The default limit on the total size of keys and values. Override it with
/// [`Machine::with_bytes_max`](crate::kv::Machine::with_bytes_max).
pub const BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;
/// The maximum number of keys in one page of a scan.
pub const PAGE_MAX: usize = 1_000;
/// The maximum size of one page of a scan. A page always includes its first entry, however large.
pub const PAGE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Keys that are looked at for one page: expired ones are passed over, and are not there to be counted.
pub(super) const PAGE_VISITS_MAX: usize = 10_000;
/// The maximum number of names whose newest fencing token is tracked.
///
/// At the limit, the oldest token is dropped. A write with an unknown name and a token older than the dropped
/// one is rejected.
pub const FENCES_MAX: usize = 65_536;
/// Keys whose time is over that one entry of the log removes. What is left waits for the next.
pub(super) const EXPIRED_PER_ENTRY: usize = 1_024;
/// The maximum number of changes that each node retains for watchers.
pub const CHANGES_MAX: usize = 4_096;
/// The maximum total size of the changes that each node retains for watchers.
pub const CHANGE_BYTES_MAX: usize = 16 * 1024 * 1024;
