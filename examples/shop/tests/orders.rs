use std::time::Duration;

use convoke::{Caller, sql::sqlx::query};
use convoke_testing::TestApp;
use shop::messages::{ListOrders, OrderPlaced, PlaceOrder};

#[tokio::test]
async fn an_order_is_listed_and_a_review_is_requested_later() {
    let app = TestApp::of(shop::app).sqlite(shop::MIGRATIONS).start().await;
    let ann = app.with_caller(Caller::new("ann"));

    let id = ann.send(PlaceOrder { item: "tea".into(), quantity: 2 }).await.unwrap();
    app.settled().await;
    assert_eq!(ann.query(ListOrders {}).await.unwrap(), ["2 x tea"]);
    assert_eq!(app.published::<OrderPlaced>().len(), 1);

    app.advance(Duration::from_hours(72)).await;
    let requests = query("SELECT order_id FROM review_requests");
    assert_eq!(app.database().fetch_all::<(String,)>(requests).await.unwrap(), [(id,)]);
}
