//! The contenders that are part of this program: Convoke, and what one would write with async-nats.

mod async_nats;
mod by_hand;
mod convoke;

use clap::Args;

use super::contender::Role;
use crate::{BoxError, node_runtime::Flavor};

/// Who answers and asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Library {
    /// A `#[handler]` and `Mediator::send`.
    Convoke,
    /// The same after `telemetry::start`, with nothing sampled.
    ConvokeObserved,
    /// A subscriber loop in a task, and `Client::request`.
    AsyncNats,
    /// An endpoint of `async_nats::service`, and `Client::request`.
    AsyncNatsService,
    /// The steps of Convoke, by hand on async-nats.
    ByHand,
}

impl Library {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Convoke => "convoke",
            Self::ConvokeObserved => "convoke-observed",
            Self::AsyncNats => "async-nats",
            Self::AsyncNatsService => "async-nats-service",
            Self::ByHand => "by-hand",
        }
    }
}

/// One program of a contender.
#[derive(Debug, Args)]
pub(crate) struct Part {
    library: Library,
    flavor: Flavor,
    role: Role,
    /// The NATS server.
    #[arg(long, env = "NATS_URL")]
    nats: String,
}

impl Part {
    pub(crate) fn is_of(&self, library: Library) -> bool {
        self.library == library
    }
}

/// Does its part until its standard input is closed.
pub(crate) fn run(part: Part) -> Result<(), BoxError> {
    let Part { library, flavor, role, nats } = part;
    let runtime = flavor.runtime()?;
    // In a task, as a service would: the thread that is blocked is no worker.
    let task = runtime.spawn(async move {
        match (library, role) {
            (Library::Convoke, role) => convoke::run(role, &nats).await,
            (Library::ConvokeObserved, role) => {
                let config = ::convoke::telemetry::Config::new("benches").log_filter("warn").log_to_stderr();
                let _telemetry = config.start()?;
                convoke::run(role, &nats).await
            }
            (Library::ByHand, Role::Respond) => by_hand::respond(&nats).await,
            (Library::ByHand, Role::Request) => by_hand::request(&nats).await,
            (Library::AsyncNats, Role::Respond) => async_nats::respond(&nats).await,
            (Library::AsyncNatsService, Role::Respond) => async_nats::serve(&nats).await,
            (Library::AsyncNats | Library::AsyncNatsService, Role::Request) => {
                async_nats::request(&nats).await
            }
        }
    });
    runtime.block_on(task)?
}
