// README.md:13 of 84001220
use axum::{Router, routing::post};
use convoke::{App, Command, Context, OrFault, Outcome, handler, http::command};
use convoke::sql::{AnyTx, Migration, sqlx::query};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "users.sign-up.v1", idempotent)]
struct SignUp { email: String }

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "users.remind.v1")]
struct Remind { email: String }

#[handler]
async fn sign_up(SignUp { email }: SignUp, cx: &Context, mut tx: AnyTx) -> Outcome<SignUp> {
    tx.execute(query("INSERT INTO users VALUES ($1)").bind(&email)).await.or_fault()?;
    cx.enqueue_after(Duration::from_mins(1), Remind { email }); // commits with the row
    Ok(())
}

#[handler]
async fn remind(Remind { email }: Remind) -> Outcome<Remind> {
    println!("reminding {email}");
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    convoke::run(App::new("users").edition(2027).discover())
        .database("sqlite://users.db") // unless DATABASE_URL is set
        .migrations(&[Migration::new("users", "CREATE TABLE users (email TEXT NOT NULL)")])
        .routes(Router::new().route("/users", post(command::<SignUp>())))
        .await
}
