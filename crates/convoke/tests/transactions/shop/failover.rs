//! Outages and failovers of Postgres.
use std::{collections::BTreeSet, net::Ipv4Addr, sync::atomic::AtomicU16};

use convoke::Tick;
use convoke_conformance::TcpProxy;
use futures_util::future::{join, join_all};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
};

use super::*;

/// Stands for a DNS name: new connections go to its current server, and open ones stay where they are.
struct ServerName {
    port: u16,
    target: Arc<AtomicU16>,
    _accepting: JoinSet<()>,
}

impl ServerName {
    async fn of(server: &PostgresServer) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let (port, target) = (listener.local_addr().unwrap().port(), Arc::new(AtomicU16::new(server.port())));
        let (mut accepting, current) = (JoinSet::new(), Arc::clone(&target));
        accepting.spawn(async move {
            let mut links = JoinSet::new();
            while let Ok((mut client, _)) = listener.accept().await {
                let target = current.load(Ordering::SeqCst);
                links.spawn(async move {
                    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, target)).await?;
                    client.set_nodelay(true).and(server.set_nodelay(true))?;
                    copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
        Self { port, target, _accepting: accepting }
    }

    fn lead_to(&self, server: &PostgresServer) {
        self.target.store(server.port(), Ordering::SeqCst);
    }
}

async fn standby_of(database: &Database) -> Database {
    let builder = PostgresServer::builder().option("fsync", "off").standby_of(&database.server);
    let server = builder.start().await.unwrap();
    Database { admin: PgPool::connect(&server.url()).await.unwrap(), server }
}

#[handler]
async fn on_node(event: Ordered, tx: Tx<Postgres>) -> Handled {
    see(tx, "node", event.number).await
}

#[handler(every = "1s")]
async fn each_second(_: Tick, tx: Tx<Postgres>) -> Handled {
    see(tx, "tick", 0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unavailable_database_uses_no_attempt_of_an_event_a_group_a_job_or_a_tick() {
    let Some(database) = Database::start("an outage is no attempt").await else { return };
    let all = |app: App| app.function(on_node).function(in_group).function(each_second);
    let shop = Shop::open_with(&database.server.url(), all).await;
    // Only the handlers lose the database, so that their messages are still claimed and reach them.
    let link = TcpProxy::to_port(database.server.port()).await.unwrap();
    link.refuse();
    let working = shop.pool.connect_options();
    shop.pool.set_connect_options(url_at(link.port()).parse().unwrap());
    for connection in join_all((0..10).map(|_| shop.pool.acquire())).await.into_iter().flatten() {
        drop(connection.detach());
    }
    shop.node.mediator().publish(Ordered { shop: 1, number: 1 }).await.unwrap();
    shop.node.mediator().enqueue(Order { number: 2, ..Order::default() }).await.unwrap();
    sleep(Duration::from_secs(3)).await;
    assert_eq!(shop.runs(), 0);

    shop.pool.set_connect_options((*working).clone());
    link.heal();
    database.has(4, "seen WHERE who <> 'tick'").await;
    let ticks = database.count("seen WHERE who = 'tick'").await;
    eventually_within(PATIENCE, "a tick", async || database.count("seen WHERE who = 'tick'").await > ticks)
        .await;
    shop.has_no_dead_letter().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_ends_during_a_statement_uses_no_attempt() {
    let Some(database) = Database::start("a connection ends").await else { return };
    database.run("CREATE SEQUENCE attempts").await;
    let shop = Shop::open(&database.server.url()).await;
    let first = "SELECT pg_terminate_backend(pg_backend_pid()) WHERE nextval('attempts') = 1".to_owned();
    shop.node.mediator().enqueue(Order { number: 1, first, millis: 0 }).await.unwrap();
    database.has(1, "orders").await;
    assert_eq!(shop.runs(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_or_a_read_only_server_uses_no_attempt() {
    let Some(database) = Database::start("a full disk").await else { return };
    database.run("CREATE SEQUENCE attempts").await;
    let shop = Shop::open(&database.server.url()).await;
    let first = "DO $$ BEGIN CASE nextval('attempts')
        WHEN 1 THEN RAISE disk_full; WHEN 2 THEN RAISE read_only_sql_transaction; ELSE NULL; END CASE; END $$";
    shop.node.mediator().enqueue(Order { number: 1, first: first.to_owned(), millis: 0 }).await.unwrap();
    database.has(1, "orders").await;
    assert_eq!(shop.runs(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_statement_that_alone_lacks_room_uses_up_its_attempts() {
    let Some(database) = Database::start("an oversized statement").await else { return };
    let shop = Shop::open(&database.server.url()).await;
    let first = "DO $$ BEGIN RAISE disk_full; END $$".to_owned();
    shop.node.mediator().enqueue(Order { number: 1, first, millis: 0 }).await.unwrap();
    eventually_within(PATIENCE, "it is dead-lettered", async || shop.dead_letters().await.len() == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_drop_their_connections_to_a_server_that_is_no_longer_the_primary() {
    let Some(primary) = Database::start("connections to a standby").await else { return };
    let standby = standby_of(&primary).await;
    let name = ServerName::of(&primary.server).await;
    let shop = Shop::open(&url_at(name.port)).await;
    shop.pool.acquire().await.unwrap().close().await.unwrap();
    name.lead_to(&standby.server);
    let stale = join_all((0..10).map(async |_| shop.pool.acquire().await.unwrap())).await;
    name.lead_to(&primary.server);
    drop(stale);
    eventually_within(PATIENCE, "the connections are idle", async || shop.pool.num_idle() == 10).await;

    for number in 0..20 {
        eventually_within(PATIENCE, "the stores are on the primary", async || {
            // A claim may still meet the standby. A handler must not.
            let sent = shop.order(number).await;
            assert_eq!(shop.runs(), u32::try_from(number).unwrap() + u32::from(sent.is_ok()), "{sent:?}");
            sent
        })
        .await;
    }
    let in_recovery = sqlx::query_scalar::<_, bool>("SELECT pg_is_in_recovery()");
    assert!(!in_recovery.fetch_one(&shop.pool).await.unwrap(), "queries have left the standby too");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_under_load_loses_and_doubles_no_order() {
    let Some(old) = Database::start("a promotion under load").await else { return };
    let new = standby_of(&old).await;
    old.run("ALTER SYSTEM SET synchronous_standby_names = '*'").await;
    old.run("SELECT pg_reload_conf()").await;
    old.has(1, "pg_stat_replication WHERE sync_state = 'sync'").await;
    let name = ServerName::of(&old.server).await;
    let shop = Shop::open_with(&url_at(name.port), |app| app.function(in_group)).await;

    let (acknowledged, is_over) = (watch::Sender::new(BTreeSet::new()), watch::Sender::new(false));
    let caller = async |first: i64| {
        for number in (first..).step_by(8).take_while(|_| !*is_over.borrow()) {
            eventually_within(PATIENCE, "the order succeeds under its key", || shop.order(number)).await;
            acknowledged.send_modify(|numbers| assert!(numbers.insert(number)));
            sleep(Duration::from_millis(20)).await;
        }
    };
    let more_orders = async || {
        let wanted = acknowledged.borrow().len() + 24;
        acknowledged.subscribe().wait_for(|numbers| numbers.len() >= wanted).await.unwrap();
    };
    let failover = async {
        more_orders().await;
        old.server.kill();
        new.run("SELECT pg_promote()").await;
        name.lead_to(&new.server);
        let promoted = Instant::now();
        more_orders().await;
        is_over.send_replace(true);
        promoted.elapsed()
    };
    let (_, recovery) = join(join_all((0..8).map(caller)), failover).await;

    assert!(recovery < Duration::from_secs(10), "{recovery:?}");
    let acknowledged = Vec::from_iter(acknowledged.borrow().iter().copied());
    let orders = sqlx::query_scalar::<_, i64>("SELECT number FROM orders ORDER BY number");
    assert_eq!(orders.fetch_all(&new.admin).await.unwrap(), acknowledged);
    new.has(0, "orders WHERE number NOT IN (SELECT number FROM seen)").await;
    assert_eq!(new.count("seen").await, new.count("orders").await, "each event was applied once");
    shop.node.ready(PATIENCE).await.unwrap();
    shop.has_no_dead_letter().await;
}
