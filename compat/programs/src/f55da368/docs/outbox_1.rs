// docs/guides/outbox.md:15 of f55da368
use convoke::{App, Command, Context, Event, Outcome, handler};
use convoke::sql::{Migration, Tx, sqlx::{self, Postgres}};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "accounts.open.v1", idempotent)]
struct OpenAccount { number: i64 }

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "accounts.opened.v1", key = number)]
struct AccountOpened { number: i64 }

#[handler]
async fn open(cmd: OpenAccount, cx: &Context, mut tx: Tx<Postgres>) -> Outcome<OpenAccount> {
    sqlx::query("INSERT INTO accounts (number) VALUES ($1)").bind(cmd.number).execute(&mut *tx).await?;
    cx.publish(AccountOpened { number: cmd.number });
    Ok(())
}

const MIGRATIONS: &[Migration] = &[Migration::new("accounts", "CREATE TABLE accounts (number BIGINT PRIMARY KEY)")];

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    convoke::run(App::new("accounts").discover()).database("postgres://127.0.0.1/accounts").migrations(MIGRATIONS).await
}
