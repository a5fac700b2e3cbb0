// docs/guides/testing.md:39 of f55da368
use convoke::{App, sql::{Migration, sqlx::query}};
use convoke_testing::TestApp;

async fn a_deposit_opens_the_account(app: fn() -> App, migrations: &[Migration]) {
    let app = TestApp::of(app).sqlite(migrations).start().await; // or .postgres(migrations)
    // app.send(Deposit { .. }).await.unwrap();
    app.settled().await;
    let (accounts,): (i64,) = app.database().fetch_one(query("SELECT count(*) FROM accounts")).await.unwrap();
    assert_eq!(accounts, 1);
}
