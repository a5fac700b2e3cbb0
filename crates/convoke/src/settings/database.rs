use std::{fmt, num::NonZeroU32};

use serde::Deserialize;

/// The `database` table of the [`Settings`](super::Settings).
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct DatabaseSettings {
    /// A `postgres://` or `sqlite://` URL. Default: the URL in your code.
    pub url: Option<String>,
    /// The maximum number of connections for handlers. Default: 10.
    pub pool_size: NonZeroU32,
    /// The maximum number of Postgres connections that the stores open in addition. Default: 22.
    pub connections_max: Option<u32>,
    /// Lets handlers on SQLite share one transaction. Your handlers must then read through their `Tx`. Default: `false`.
    pub share_commits: bool,
}

const POOL_SIZE: NonZeroU32 = NonZeroU32::new(10).expect("it is not zero");

impl Default for DatabaseSettings {
    fn default() -> Self {
        Self { url: None, pool_size: POOL_SIZE, connections_max: None, share_commits: false }
    }
}

impl fmt::Debug for DatabaseSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DatabaseSettings")
            .field("url", &self.url.as_ref().map(|_| "***"))
            .field("pool_size", &self.pool_size)
            .field("connections_max", &self.connections_max)
            .field("share_commits", &self.share_commits)
            .finish()
    }
}
