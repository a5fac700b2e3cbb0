//! Real `nats-server`, `redis-server`, `postgres`, `pgbouncer`, `haproxy` and `nginx` processes for tests, and a browser.
//!
//! Each fixture starts a server on a free loopback port, with a private directory. You can kill, pause and
//! restart it. The server is removed when the value is dropped or the test process exits for any reason.
//!
//! ```no_run
//! # async fn test() {
//! use convoke_testing::servers::NatsServer;
//!
//! let Some(nats) = NatsServer::start_or_skip("events survive a restart").await else { return };
//! nats.restart().await.expect("it comes back on the same port with the same store");
//! # }
//! ```
//!
//! The executables are searched for in this order:
//!
//! - the environment variables `NATS_SERVER`, `REDIS_SERVER`, `POSTGRES_BIN`, `PGBOUNCER`, `HAPROXY`,
//!   `NGINX` and `CHROMEDRIVER`
//! - the workspace's `target/tools`, where `scripts/get-servers.sh` installs them
//! - `PATH` and Debian's standard locations
//!
//! If an executable is missing, `start_or_skip` prints `skipped: ..`. If `CI` or `CONVOKE_REQUIRE_SERVERS=1`
//! is set, it panics instead, so that a skipped test cannot look like a pass. If `CONVOKE_SKIP_LOG` names a
//! file, each skipped test is appended to it.

mod binary;
mod browser;
mod certificates;
mod error;
mod instance;
mod load_balancer;
mod nats;
mod pgbouncer;
mod port;
mod postgres;
mod process;
mod redis;
mod skip;

#[doc(hidden)]
pub use crate::old_names::load_balancers::*;
pub use browser::Browser;
pub use certificates::Certificates;
pub use error::{Error, ErrorKind};
pub use instance::ServerInstance;
pub use load_balancer::LoadBalancer;
pub use nats::{NatsBuilder, NatsServer};
pub use pgbouncer::{PgBouncer, PgBouncerBuilder};
pub use port::free as free_port;
pub use postgres::{PostgresBuilder, PostgresServer};
pub use process::resident_bytes;
pub use redis::{RedisBuilder, RedisServer};
pub use skip::started_or_skipped;

use std::path::PathBuf;

/// The files of a server's TLS set-up.
#[derive(Debug, Clone)]
struct TlsFiles {
    certificate: PathBuf,
    key: PathBuf,
    authority: PathBuf,
    verify_clients: bool,
}

impl TlsFiles {
    fn of(certificates: &Certificates, verify_clients: bool) -> Self {
        Self {
            certificate: certificates.server(),
            key: certificates.server_key(),
            authority: certificates.authority(),
            verify_clients,
        }
    }
}
