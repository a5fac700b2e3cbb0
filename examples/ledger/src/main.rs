//! Runs one node of the ledger. The README lists the environment variables.
mod page;

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    convoke::run(ledger::app())
        .database("sqlite://ledger.db") // unless DATABASE_URL is set
        .migrations(ledger::MIGRATIONS)
        .routes(page::add_to(ledger::routes()))
        .version(env!("CARGO_PKG_VERSION"))
        .await
}
