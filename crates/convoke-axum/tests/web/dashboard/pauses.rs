//! Pauses: anyone sees them, and token holders see their reasons and change them.

use axum::http::StatusCode;
use convoke_axum::dashboard;
use convoke_testing::eventually;
use serde_json::{Value, json};

use super::{
    routes::{ask, text, update},
    shop::{Shop, TOKEN, place, router, with_token},
};

#[tokio::test(start_paused = true)]
async fn only_the_token_pauses_resumes_and_reads_the_reason() {
    let shop = Shop::open().await;
    shop.mails.mend();
    let (own, tokenless) = (router(shop.mediator(), with_token()), router(shop.mediator(), dashboard()));
    let post = async |router, action: &str, token, handler: &str| {
        let body = json!({ "handler": handler, "reason": "a secret plan" });
        ask(router, "POST", &format!("/dashboard/pauses/{action}"), token, &body).await.status()
    };
    assert_eq!(post(&own, "pause", None, "confirm").await, StatusCode::UNAUTHORIZED);
    assert_eq!(post(&tokenless, "pause", Some(TOKEN), "confirm").await, StatusCode::NOT_FOUND);
    assert_eq!(post(&own, "pause", Some(TOKEN), "confrim").await, StatusCode::NOT_FOUND);
    assert_eq!(post(&own, "pause", Some(TOKEN), "confirm").await, StatusCode::OK);
    update(&own, "", |update| update["held"][0]["paused_nodes"] == 3).await;

    place(&shop.mediator(), 4).await;
    let seen = update(&own, "", |update| update["held"][0]["waiting"] == 4).await;
    assert_eq!(seen["status"]["text"], "Mails::confirm is paused.");
    assert!(!seen.to_string().contains("secret"), "{seen}");
    let reasons = async |token| text(ask(&own, "GET", "/dashboard/pauses", token, &Value::Null).await).await;
    assert!(reasons(Some(TOKEN)).await.contains("a secret plan") && !reasons(None).await.contains("secret"));

    assert_eq!(post(&own, "resume", Some("wrong"), "confirm").await, StatusCode::UNAUTHORIZED);
    assert_eq!(shop.mails.sent(), 0);
    assert_eq!(post(&own, "resume", Some(TOKEN), "confirm").await, StatusCode::OK);
    eventually("the mails are sent", async || shop.mails.sent() == 4).await;
}
