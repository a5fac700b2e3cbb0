use std::time::Duration;

/// The maximum length of a lock name, in bytes.
pub const NAME_BYTES_MAX: usize = 256;
/// The shortest lease. It is long enough to outlast a leader election.
pub const TTL_MIN: Duration = Duration::from_secs(1);
/// The longest lease. A dead node can hold a lock for this long.
pub const TTL_MAX: Duration = Duration::from_secs(3600);
/// The maximum number of waiters for one lock.
pub const WAITERS_MAX: usize = 256;
/// The maximum number of locks held at the same time.
pub const LOCKS_MAX: usize = 10_000;
/// The default lease duration. Override it with [`Lock::ttl`](crate::locks::Lock::ttl).
pub const TTL: Duration = Duration::from_secs(10);
/// How long [`Lock::try_acquire`](crate::locks::Lock::try_acquire) waits for the cluster.
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a release is retried. After that, the lease expires by itself.
pub const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two tries to renew a lease.
pub(super) const RENEW_PAUSE: Duration = Duration::from_millis(50);
