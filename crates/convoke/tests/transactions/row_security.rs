//! Postgres keeps tenants apart, although no statement of a handler names one.
use convoke::{
    App, Command, Context, Outcome, handler,
    sql::{
        AnyTx, Database, Migration, Stores,
        sqlx::{PgPool, query, raw_sql},
    },
};
use convoke_testing::servers::PostgresServer;
use serde::{Deserialize, Serialize};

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
