//! Three nodes in one process, on one bus, with one store.
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use axum::Router;
use convoke::{
    Error, Mediator, Stores,
    http::ServedNode,
    in_process::{InProcess, stores_in_process},
    sql::sqlx::{
        SqlitePool,
        sqlite::{SqliteConnectOptions, SqliteJournalMode},
    },
};
use futures_util::future::join_all;
use tokio::sync::watch;
use tracing::info;

use crate::{
    Effects, EventFeed, Repository, app,
    cli::DemoFlags,
    http::{Guards, routes},
    node::{listen, serve},
    repository::{InProcessOrders, SqlOrders},
    settings::{Role, Settings},
};

/// The token for dead letters on the dashboard. It is no secret: only this machine reaches the demo.
const DASHBOARD_TOKEN: &str = "demo";
/// No load balancer has to notice that a node stops.
const SETTINGS: &[(&str, &str)] =
    &[("namespace", "demo"), ("dashboard_token", DASHBOARD_TOKEN), ("http.drain_delay", "0s")];
/// The nodes of a demo.
pub const NODES: u16 = 3;

/// Three running nodes.
#[derive(Debug)]
pub struct Demo {
    nodes: Vec<ServedNode>,
    /// The file that keeps the orders.
    data: Option<PathBuf>,
}

/// Stores and orders in a SQLite file, which is made when it is missing.
async fn in_file(file: &Path) -> Result<(Stores, Repository), Error> {
    let unusable = |error: &dyn std::error::Error| {
        Error::start(format!("failed to store orders in {}: {error}", file.display()))
    };
    let options = SqliteConnectOptions::new().filename(file).create_if_missing(true);
    let pool = SqlitePool::connect_lazy_with(options.journal_mode(SqliteJournalMode::Wal));
    let (stores, orders) = SqlOrders::connect(&pool).await.map_err(|error| unusable(&error))?;
    let orders: Repository = Arc::new(orders);
    orders.ping().await.map_err(|error| unusable(&error))?;
    Ok((stores.into(), orders))
}

impl Demo {
    /// Starts the nodes. `metrics` is served by each.
    ///
    /// # Errors
    /// A sentence that says what to do, when a port is taken or the file cannot be used.
    pub async fn start(flags: &DemoFlags, metrics: Router<Mediator>) -> Result<Self, Error> {
        let mut listeners = Vec::new();
        for offset in 0..NODES {
            let port = if flags.port == 0 { 0 } else { flags.port + offset };
            let listener = listen(&format!("127.0.0.1:{port}"), "--port").await?;
            listeners.push(listener);
        }
        let (stores, repository) = match &flags.data {
            Some(file) => in_file(file).await?,
            None => (stores_in_process(), Arc::new(InProcessOrders::default()) as Repository),
        };
        let (bus, mut nodes) = (InProcess::new(), Vec::new());
        for (number, listener) in (1..).zip(listeners) {
            let (node, feed) = (format!("node{number}"), EventFeed::default());
            let settings = Settings::of(&[&[("node", &*node)], SETTINGS].concat()).map_err(Error::start)?;
            let app = app(repository.clone(), feed.clone(), Effects::default())
                .on(bus.another_node(), stores.clone());
            let routes = routes(feed, Role::Api, Guards::default(), None);
            nodes.push(serve(app, routes, metrics.clone(), settings.service, listener).await?);
        }
        Ok(Self { nodes, data: flags.data.clone() })
    }

    /// Where the nodes serve HTTP.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(ServedNode::address).collect()
    }

    /// Runs until the future ends, then stops all nodes in order.
    ///
    /// # Errors
    /// What failed for good.
    pub async fn run_until(self, shutdown: impl Future<Output = ()>) -> Result<(), Error> {
        let stop = watch::Sender::new(false);
        let runs = self.nodes.into_iter().map(|node| {
            let (id, mut stopped) = (node.node().id().to_owned(), stop.subscribe());
            let stopped = async move {
                let _ = stopped.wait_for(|stop| *stop).await; // an error is the end as well
            };
            async move { (id, node.run_until(stopped).await) }
        });
        let all = join_all(runs);
        tokio::pin!(all);
        let ended = tokio::select! {
            () = shutdown => {
                stop.send_replace(true);
                all.await
            }
            ended = &mut all => ended,
        };
        for (node, report) in ended {
            let report = report?;
            info!(node, "{node} stopped: {report}");
        }
        Ok(())
    }

    /// The commands to try.
    #[must_use]
    pub fn introduction(&self) -> String {
        let addresses = self.addresses();
        let url = |n: usize| format!("http://{}", addresses[n % addresses.len()]);
        let (first, second, third) = (url(0), url(1), url(2));
        let data = match &self.data {
            Some(file) => format!("Orders are stored in {} and survive a restart.", file.display()),
            None => {
                "Orders are lost when this process exits. Use `--data orders.db` to keep them.".to_owned()
            }
        };
        format!(
            r#"Three nodes run in this process: {first}  {second}  {third}
{data}

Open the dashboard:  {first}/dashboard   (its token is `{DASHBOARD_TOKEN}`)

Place an order. Any of the three nodes may handle it:
  curl -i {first}/orders -H 'content-type: application/json' -H 'idempotency-key: demo-1' \
    -d '{{"customerId":"CUST-001","items":[{{"productId":"PROD-001","productName":"Laptop","quantity":1,"unitPrice":999.99}}]}}'
Read it from the second node and ship it through the third (replace ORDER_ID):
  curl {second}/orders/ORDER_ID
  curl -X POST {third}/orders/ORDER_ID/ship
List the orders, the events that a node received, and its health:
  curl '{first}/orders?limit=20'
  curl {second}/events
  curl {third}/health
Ctrl-C stops all three.
"#
        )
    }
}
