//! The flag of the commands that open a service's database.
use clap::Args;

/// The flag that selects a service's Postgres or SQLite database.
#[derive(Debug, Clone, Default, Args)]
pub struct DatabaseFlag {
    /// The service's database: `postgres://..` or `sqlite:orders.db`.
    #[arg(long, value_name = "URL", env = "CONVOKE_DATABASE", hide_env_values = true)]
    pub database: Option<String>,
}
