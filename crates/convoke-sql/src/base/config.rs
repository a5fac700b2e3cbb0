use convoke_core::Profile;

/// The settings of [`Stores`](crate::Stores). The defaults suit a default Postgres server, and up to five nodes under light load.
///
/// ```
/// use convoke_core::Profile;
///
/// let config = convoke_sql::Config::default().connections_max(10).profile(Profile::Strict);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The maximum number of Postgres connections that the stores open in addition to your pool. Values below 5 count as 5.
    /// Under light load, they open only a few of them. Default: 22.
    #[doc(alias = "pool size")]
    pub connections_max: u32,
    /// The durability that the server must provide. Default: [`Profile::Fast`].
    pub profile: Profile,
    /// The names of findings that must not prevent startup, such as `postgres.fsync`. Default: none.
    pub accept: Vec<String>,
    /// Lets handlers that wait for SQLite's writer share one transaction, and so one sync of the disk. Default: `false`.
    ///
    /// Enable it only if your handlers read through their [`Tx`](crate::Tx) whatever decides their writes. Another connection
    /// does not see the rows of the handlers before yours, so an update that is based on its reads can overwrite theirs.
    #[doc(alias = "group commit")]
    pub share_commits: bool,
    /// True if a `Database` has created the pool, and not the application.
    pub(crate) owns_pool: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            connections_max: 22,
            profile: Profile::Fast,
            accept: Vec::new(),
            share_commits: false,
            owns_pool: false,
        }
    }
}

impl Config {
    /// Sets the maximum number of Postgres connections that the stores open in addition to your pool.
    #[must_use]
    pub fn connections_max(mut self, connections: u32) -> Self {
        self.connections_max = connections;
        self
    }

    /// Sets the durability that the server must provide.
    #[must_use]
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        self
    }

    /// Sets whether handlers on SQLite [share their commits](#structfield.share_commits).
    #[must_use]
    pub fn share_commits(mut self, share: bool) -> Self {
        self.share_commits = share;
        self
    }

    /// Lets the node start despite the finding with this name. The finding is logged as a warning.
    #[must_use]
    pub fn accept(mut self, name: impl Into<String>) -> Self {
        self.accept.push(name.into());
        self
    }
}
