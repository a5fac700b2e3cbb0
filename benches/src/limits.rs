//! Backlogs and limits across nodes: what a backlog costs other commands, and what `rate` and `exclusive` cost.

pub(crate) mod backlog;
pub(crate) mod failing;
pub(crate) mod rate;
pub(crate) mod tenants;

use std::time::Duration;

use convoke::{App, Command, Mediator, Node, Stores, nats, sql::Database};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::BoxError;

/// The longest time that a node may take to become ready.
const READY_WITHIN: Duration = Duration::from_secs(20);
/// The commands that are being enqueued at once.
const ENQUEUING_MAX: usize = 128;

/// Starts an app with NATS as its broker and its stores, and waits until it is ready.
pub(crate) async fn start(app: App, url: String) -> Result<Node, BoxError> {
    start_with(app, nats::Config::new(url), |stores| stores).await
}

/// Like [`start`], with a configuration and a function that replaces some of the stores.
pub(crate) async fn start_with(
    app: App,
    config: nats::Config,
    stores: impl FnOnce(Stores) -> Stores,
) -> Result<Node, BoxError> {
    let transport = nats::Transport::connect_with(config).await?;
    let node = app.stores(stores(transport.stores().into())).transport(transport).start().await?;
    node.ready(READY_WITHIN).await?;
    Ok(node)
}

/// Starts an app that has only a database, and waits until it is ready.
pub(crate) async fn start_on_database(app: App, url: String) -> Result<Node, BoxError> {
    let node = Database::connect(&url).await?.add_to(app).start().await?;
    node.ready(READY_WITHIN).await?;
    Ok(node)
}

/// Enqueues one command for each number below `count`.
pub(crate) async fn enqueue_all<C: Command>(
    mediator: Mediator,
    count: u32,
    command: impl Fn(u32) -> C + Send,
) -> Result<(), BoxError> {
    let commands: Vec<_> = (0..count).map(command).collect();
    let enqueue = |command| {
        let mediator = mediator.clone();
        async move { mediator.enqueue(command).await.map(drop) }
    };
    let enqueuing: Vec<_> = commands.into_iter().map(enqueue).collect();
    Ok(stream::iter(enqueuing).buffer_unordered(ENQUEUING_MAX).try_collect().await?)
}
