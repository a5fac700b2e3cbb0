//! Connection settings. The file overrides the defaults, and variables and flags override the file.
use std::{env, ffi::OsString, path::PathBuf, time::Duration};

pub use convoke::Settings;
use convoke_core::config_file::Variables;
use convoke_nats::Transport;

use crate::{CommandFailure, cli::Global};

/// The namespace of nodes that are told none.
const NAMESPACE: &str = "convoke";
/// The longest time that the server may take to let us in.
const CONNECT_WAIT: Duration = Duration::from_secs(3);

/// The variables that have no flag, apart from those that name a key, such as `Nats__Url`.
const WITHOUT_FLAG: [&str; 4] =
    ["CONVOKE_ACCEPT", "CONVOKE_NATS_DOMAIN", "CONVOKE_NATS_STORAGE_MAX", "CONVOKE_NATS_TLS_FIRST"];

/// Loads the same settings as a node. A flag overrides its environment variable.
///
/// # Errors
/// Returns an error that names the invalid key or variable.
pub fn load(flags: &Global) -> Result<Settings, CommandFailure> {
    let text = |value: &Option<String>| value.as_ref().map(OsString::from);
    let path = |value: &Option<PathBuf>| value.as_ref().map(OsString::from);
    let given = [
        ("CONVOKE_CONFIG", path(&flags.config)),
        ("CONVOKE_NAMESPACE", text(&flags.namespace)),
        ("CONVOKE_PROFILE", flags.profile.map(|profile| profile.word().into())),
        ("NATS_URL", text(&flags.nats)),
        ("CONVOKE_NATS_CREDS", path(&flags.nats_creds)),
        ("CONVOKE_NATS_USER", text(&flags.nats_user)),
        ("CONVOKE_NATS_PASSWORD", text(&flags.nats_password)),
        ("CONVOKE_NATS_INBOX_PREFIX", text(&flags.nats_inbox_prefix)),
        ("CONVOKE_NATS_CA", path(&flags.nats_ca)),
        ("REDIS_URL", text(&flags.redis)),
        ("CONVOKE_REDIS_CA", path(&flags.redis_ca)),
    ];
    let given = given.into_iter().filter_map(|(name, value)| Some((OsString::from(name), value?)));
    let others = env::vars_os().filter(|(name, _)| {
        name.to_str().is_some_and(|name| name.contains("__") || WITHOUT_FLAG.contains(&name))
    });
    Settings::read(&Variables::new(others.chain(given)), &[("namespace", NAMESPACE)])
        .map_err(CommandFailure::usage)
}

/// The configuration for NATS, which every command needs.
#[must_use]
pub fn nats(settings: &Settings) -> convoke_nats::Config {
    settings.nats.clone().unwrap_or_default()
}

/// Returns the settings with the operator's `--fsync-confirmed` applied.
#[must_use]
pub fn confirmed(settings: &Settings, fsync: bool) -> Settings {
    let mut settings = settings.clone();
    if fsync {
        settings.nats.get_or_insert_default().fsync_confirmed = true;
    }
    settings.redis.iter_mut().for_each(|redis| redis.fsync_confirmed |= fsync);
    settings
}

/// Connects to NATS, without being a node there.
///
/// # Errors
/// When the server is away, does not let us in, or the settings cannot work.
pub(crate) async fn connect(settings: &Settings) -> Result<Transport, CommandFailure> {
    let transport = Transport::connect_with(nats(settings)).await?;
    transport.reach(CONNECT_WAIT).await?;
    Ok(transport)
}
