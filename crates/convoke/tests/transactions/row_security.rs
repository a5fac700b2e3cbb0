//! Postgres keeps tenants apart, although no statement of a handler names one.
use std::time::Duration;

use convoke::{
    App, Command, Context, Event, Handled, Outcome, handler,
    sql::{
        AnyTx, Database, Migration, Stores,
        sqlx::{PgPool, query, raw_sql},
    },
};
use convoke_testing::servers::PostgresServer;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

const TICKETS: Migration = Migration::new(
    "tickets",
    "CREATE TABLE tickets (tenant TEXT NOT NULL DEFAULT current_setting('convoke.tenant'));
     ALTER TABLE tickets ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
     CREATE POLICY own ON tickets USING (tenant = nullif(current_setting('convoke.tenant', true), ''))",
);

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "row-security.open.v1", reply = i64, idempotent)]
struct Open;

#[handler]
async fn open(_: Open, _: &Context, mut tx: AnyTx) -> Outcome<Open> {
    tx.execute(query("INSERT INTO tickets DEFAULT VALUES")).await?;
    let (tickets,) = tx.fetch_one(query("SELECT count(*) FROM tickets")).await?;
    Ok(tickets)
}

#[tokio::test]
async fn a_policy_binds_handlers_and_no_migration_or_role_escapes_it_silently() {
    let Some(server) = PostgresServer::start_or_skip("row_security").await else { return };
    let superuser = PgPool::connect(&server.url()).await.unwrap();
    raw_sql("CREATE ROLE desk LOGIN; GRANT ALL ON SCHEMA public TO desk").execute(&superuser).await.unwrap();
    let url = format!("postgres://desk@{}", server.url().split_once('@').unwrap().1);
    let database = Database::connect(&url).await.unwrap();
    database.migrate("desk", &[TICKETS]).await.unwrap();
    let app = App::new("desk").tenant("tenant").row_security().function(open);
    let node = database.add_to(app).start().await.unwrap();
    for (tenant, tickets) in [("acme", 1), ("globex", 1), ("acme", 2)] {
        assert_eq!(node.mediator().with_header("tenant", tenant).send(Open).await.unwrap(), tickets);
        let outside: (i64,) = database.fetch_one(query("SELECT count(*) FROM tickets")).await.unwrap();
        assert_eq!(outside, (0,));
    }

    let blind = Migration::new("rename", "UPDATE tickets SET tenant = upper(tenant)");
    let refused = database.migrate("desk", &[TICKETS, blind]).await.unwrap_err().to_string();
    assert!(refused.contains("NO FORCE ROW LEVEL SECURITY"), "{refused}");

    let findings = Stores::check(&superuser).await.unwrap();
    assert!(
        findings.iter().any(|one| one.to_string().contains("all tenants' rows in tickets")),
        "{findings:?}"
    );
    node.stop().await;
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "row-security.opened.v1")]
struct Opened;

#[handler(projection = "tickets.v1")]
async fn opened(_: Opened, mut tx: AnyTx) -> Handled {
    tx.execute(query("INSERT INTO tickets DEFAULT VALUES")).await?;
    Ok(())
}

#[tokio::test]
async fn the_events_of_a_projection_share_a_transaction_and_keep_their_tenants() {
    const NUMBERED: Migration =
        Migration::new("numbered", "ALTER TABLE tickets ADD written_in BIGINT DEFAULT txid_current()");
    let Some(server) = PostgresServer::start_or_skip("row_security projection").await else { return };
    let database = Database::connect(&server.url()).await.unwrap();
    database.migrate("desk", &[TICKETS, NUMBERED]).await.unwrap();
    let app = || App::new("desk").tenant("tenant").row_security();
    let publisher = database.add_to(app().keeps::<Opened>()).start().await.unwrap();
    for tenant in ["acme", "globex"].repeat(20) {
        publisher.mediator().publish(Opened).header("tenant", tenant).await.unwrap();
    }
    publisher.stop().await;

    let node = database.add_to(app().function(opened)).start().await.unwrap();
    node.mediator().projections_settled(Instant::now() + Duration::from_secs(90)).await.unwrap();
    let counts =
        "SELECT count(*), count(*) FILTER (WHERE tenant = 'acme'), count(DISTINCT written_in) FROM tickets";
    let (rows, of_acme, transactions): (i64, i64, i64) = database.fetch_one(query(counts)).await.unwrap();
    assert_eq!((rows, of_acme), (40, 20));
    // A slow machine ends a transaction early, but not after each event.
    assert!(transactions < 30, "{transactions} transactions");
    node.stop().await;
}
