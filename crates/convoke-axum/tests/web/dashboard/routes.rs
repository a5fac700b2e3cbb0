use std::{
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use axum::{Router, body::Body, response::Response};
use convoke::{
    App, Context, Event, Failure, Handled, handler,
    in_process::{InProcess, stores_in_process},
};
use convoke_axum::{ServeConfig, dashboard, serve_node};
use convoke_testing::eventually;
use futures_util::future::join_all;
use http::{Request, StatusCode, header::AUTHORIZATION};
use http_body_util::BodyExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::{net::TcpListener, time::timeout};
use tower::ServiceExt;

use crate::dashboard::shop::{
    ERROR, Mails, OrderPlaced, PASSWORD, Shop, TOKEN, node_among, place, router, with_token,
};

pub(super) async fn ask(
    router: &Router,
    method: &str,
    path: &str,
    token: Option<&str>,
    body: &Value,
) -> Response {
    let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
    let request = match token {
        Some(token) => request.header(AUTHORIZATION, format!("Bearer {token}")),
        None => request,
    };
    let request = request.body(Body::from(body.to_string())).expect("a request");
    router.clone().oneshot(request).await.expect("a router answers")
}

pub(super) async fn text(response: Response) -> String {
    let body = response.into_body().collect().await.expect("it ends").to_bytes();
    String::from_utf8(body.to_vec()).expect("text")
}

async fn get(router: &Router, path: &str) -> String {
    text(ask(router, "GET", path, None, &Value::Null).await).await
}

/// The next update. `None`: the stream ended.
async fn next_update(live: &mut Response) -> Option<Value> {
    let frame = live.body_mut().frame().await?.expect("the stream goes on").into_data().expect("data");
    let event = std::str::from_utf8(&frame).expect("text").trim();
    Some(serde_json::from_str(event.strip_prefix("data: ").expect("an event")).expect("JSON"))
}

/// The first update of which this is true.
pub(super) async fn update(router: &Router, find: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let path = format!("/dashboard/live?find={find}");
    let mut live = ask(router, "GET", &path, None, &Value::Null).await;
    assert_eq!(live.status(), StatusCode::OK);
    let found = async {
        loop {
            let update = next_update(&mut live).await.expect("the node runs");
            if holds(&update) {
                return update;
            }
        }
    };
    timeout(Duration::from_secs(20), found).await.expect("the update comes")
}

fn needs_somebody(update: &Value) -> bool {
    update["status"]["text"] == "3 messages were dead-lettered."
}

#[tokio::test]
async fn letters_of_one_cause_are_one_group_that_is_replayed_with_the_token_alone() {
    let shop = Shop::open().await;
    let router = router(shop.mediator(), with_token());
    place(&shop.mediator(), 3).await;
    let update = update(&router, "", needs_somebody).await;
    let [group] = &update["letters"].as_array().expect("groups")[..] else { panic!("{update}") };
    assert_eq!((&group["handler"], &group["count"]), (&json!("Mails::confirm"), &json!(3)));
    let range = json!({ "first": group["first"], "last": group["last"] });
    for path in ["replay", "drop"] {
        for token in [None, Some("another")] {
            let path = format!("/dashboard/letters/{path}");
            let refused = ask(&router, "POST", &path, token, &range).await;
            assert_eq!(refused.status(), StatusCode::UNAUTHORIZED);
        }
    }
    shop.mails.mend();
    let replayed = text(ask(&router, "POST", "/dashboard/letters/replay", Some(TOKEN), &range).await).await;
    assert_eq!(replayed, r#"{"done":3,"refused":0,"next":null}"#);
    eventually("the mails are sent", || async { shop.mails.sent() == 3 }).await;
    let gone = ask(&router, "POST", "/dashboard/letters/replay", Some(TOKEN), &range).await;
    assert_eq!(gone.status(), StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn the_letters_of_a_node_that_is_gone_stay_and_can_be_replayed_here() {
    static PRINTED: AtomicU32 = AtomicU32::new(0);
    #[handler]
    async fn print(_: OrderPlaced, cx: &Context) -> Handled {
        if cx.node() == "pod-a" {
            return Err(Failure::poison("no paper"));
        }
        PRINTED.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
    let (bus, stores) = (InProcess::new(), stores_in_process());
    let start = |id| App::new("shop").node(id).function(print).on(bus.another_node(), stores.clone()).start();
    let gone = start("pod-a").await.expect("it starts");
    place(&gone.mediator(), 3).await;
    eventually("all have failed", || async { bus.bus().dead_letters().len() == 3 }).await;
    gone.stop().await;
    let successor = start("pod-b").await.expect("it starts");
    let router = router(successor.mediator(), with_token());
    let update = update(&router, "", needs_somebody).await;
    let group = &update["letters"][0];
    assert_eq!(group["per_node"], true);
    let range = json!({ "first": group["first"], "last": group["last"] });
    let waiting = text(ask(&router, "POST", "/dashboard/letters/replay", Some(TOKEN), &range).await).await;
    assert_eq!(waiting, r#"{"done":0,"refused":0,"waiting":3,"next":null}"#);
    let here = "/dashboard/letters/replay-here";
    assert_eq!(ask(&router, "POST", here, None, &range).await.status(), StatusCode::UNAUTHORIZED);
    assert_eq!(
        text(ask(&router, "POST", here, Some(TOKEN), &range).await).await,
        r#"{"done":3,"refused":0,"next":null}"#
    );
    eventually("they are handled", || async { PRINTED.load(Ordering::SeqCst) == 3 }).await;
    assert!(bus.bus().dead_letters().is_empty());
}

#[tokio::test]
async fn without_the_token_no_id_no_content_and_no_error_leaves_the_node() {
    let shop = Shop::open().await;
    let router = router(shop.mediator(), with_token());
    place(&shop.mediator(), 3).await;
    let update = update(&router, "", needs_somebody).await;
    let (first, last) = (&update["letters"][0]["first"], &update["letters"][0]["last"]);
    let letters = format!("/dashboard/letters?first={first}&last={last}");
    let mut live = ask(&router, "GET", "/dashboard/live", None, &Value::Null).await;
    while next_update(&mut live).await.expect("the node runs")["has_history"] != true {}
    let runs = text(ask(&router, "GET", "/dashboard/way", Some(TOKEN), &Value::Null).await).await;
    let runs: Value = serde_json::from_str(&runs).expect("JSON");
    let id = runs[0]["id"].as_str().expect("a token holder gets the newest ID");
    let (newest, named) =
        (get(&router, "/dashboard/way").await, get(&router, &format!("/dashboard/way?id={id}")).await);
    assert!(newest.contains("Mails::confirm") && named.contains("Mails::confirm"), "{newest} {named}");
    let told = [update.to_string(), newest, named, get(&router, &letters).await].concat();
    assert!(!told.contains(id), "{told}");
    assert!(
        told.contains("Mails::confirm") && !told.contains(ERROR) && !told.contains("a customer"),
        "{told}"
    );

    let shown = text(ask(&router, "GET", &letters, Some(TOKEN), &Value::Null).await).await;
    assert!(shown.contains(ERROR) && shown.contains("a customer"), "{shown}");
    assert!(!shown.contains(PASSWORD), "the service hides this field: {shown}");
}

#[tokio::test]
async fn all_is_well_only_when_the_health_of_each_node_says_so() {
    let is_away = || async { Err::<(), _>("the connection was refused by 10.0.0.7") };
    let node =
        App::new("shop").node("node1").health_check("printer", is_away).start().await.expect("it starts");
    let router = router(node.mediator(), dashboard());
    let update = update(&router, "", |update| update["status"]["text"] != "Loading …").await;
    assert_eq!(update["status"]["text"], "node1 is waiting for printer.");
    assert!(!update.to_string().contains("10.0.0.7"), "{update}");
}

#[tokio::test]
async fn handlers_are_found_by_a_part_of_their_name_or_message() {
    let shop = Shop::open().await;
    let router = router(shop.mediator(), dashboard());
    for (find, count) in [("", 1), ("CONFIRM", 1), ("order-pl", 1), ("ship", 0)] {
        let update = update(&router, find, |_| true).await;
        assert_eq!(update["handlers"].as_array().map(Vec::len), Some(count), "{find}");
    }
}

fn column<'a>(rows: &'a Value, key: &str) -> Vec<&'a str> {
    rows.as_array().expect("a list").iter().map(|row| row[key].as_str().expect("a string")).collect()
}

#[tokio::test]
async fn internal_handlers_are_hidden_unless_they_are_in_trouble() {
    #[derive(Debug, Clone, Serialize, Deserialize, Event)]
    #[event(name = "shop.paid.v1", key = order)]
    struct Paid {
        order: String,
        receipt: String,
    }
    let app = App::new("shop").service(Mails::default()).awaits::<Paid>();
    let node = app.on(InProcess::new(), stores_in_process()).start().await.expect("it starts");
    let router = router(node.mediator(), dashboard());
    let healthy = update(&router, "", |update| update["figures"]["nodes"] == 1).await;
    assert_eq!(column(&healthy["handlers"], "handler"), ["Mails::confirm"]);
    assert_eq!(column(&healthy["flow"]["events"], "name"), ["shop.order-placed.v1"]);
    assert_eq!(healthy["more_handlers"], 0);

    // An awaited event above 64 KiB is dead-lettered.
    let oversized = Paid { order: "1".to_owned(), receipt: "x".repeat(100_000) };
    node.mediator().publish(oversized).await.expect("it is stored");
    let troubled = update(&router, "", |update| update["handlers"][0]["dead"] == 1).await;
    assert_eq!(column(&troubled["handlers"], "handler"), ["Waits::shop.paid.v1", "Mails::confirm"]);
}

#[tokio::test]
async fn busy_handlers_are_listed_above_idle_ones() {
    #[derive(Debug, Clone, Serialize, Deserialize, Event)]
    #[event(name = "shop.closed.v1")]
    struct Closed;
    #[handler]
    async fn archive(_: Closed) -> Handled {
        Ok(())
    }
    #[handler]
    async fn pack(_: OrderPlaced) -> Handled {
        Ok(())
    }
    let node = App::new("shop").function(archive).function(pack).start().await.expect("it starts");
    let router = router(node.mediator(), dashboard());
    let idle = update(&router, "", |update| update["figures"]["nodes"] == 1).await;
    assert_eq!(column(&idle["handlers"], "handler"), ["archive", "pack"]);
    place(&node.mediator(), 3).await;
    let busy = update(&router, "", |update| update["figures"]["rate"].as_f64() > Some(0.0)).await;
    assert_eq!(column(&busy["handlers"], "handler"), ["pack", "archive"]);
}

#[tokio::test]
async fn the_nodes_are_asked_once_for_all_viewers_and_not_when_there_is_none() {
    static ASKED: AtomicU32 = AtomicU32::new(0);
    let node = node_among(|| {
        ASKED.fetch_add(1, Ordering::SeqCst);
        Vec::new()
    });
    let node = node.await;
    let router = router(node.mediator(), dashboard());
    assert_eq!(ASKED.load(Ordering::SeqCst), 0);
    let mut viewers = Vec::new();
    for _ in 0..10 {
        viewers.push(ask(&router, "GET", "/dashboard/live", None, &Value::Null).await);
    }
    join_all(viewers.iter_mut().map(async |viewer| {
        next_update(viewer).await.expect("the node runs");
        next_update(viewer).await.expect("the node runs");
    }))
    .await;
    assert!((2..=3).contains(&ASKED.load(Ordering::SeqCst)), "{ASKED:?}");
    drop(viewers);
    // One that was under way may end; then nobody asks.
    eventually("nobody asks", || async {
        let before = ASKED.load(Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(1500)).await;
        ASKED.load(Ordering::SeqCst) == before
    })
    .await;
}

#[tokio::test]
async fn whoever_holds_all_places_keeps_nobody_out() {
    let node = App::new("shop").start().await.expect("it starts");
    let router = router(node.mediator(), dashboard());
    let mut first = ask(&router, "GET", "/dashboard/live", None, &Value::Null).await;
    next_update(&mut first).await.expect("the node runs");
    let mut others = Vec::new();
    for _ in 0..64 {
        others.push(ask(&router, "GET", "/dashboard/live", None, &Value::Null).await);
    }
    let mut last = others.pop().expect("there are 64");
    next_update(&mut last).await.expect("there is a place for the last one");
    let ended = async { while next_update(&mut first).await.is_some() {} };
    timeout(Duration::from_secs(5), ended).await.expect("the first one made room");
}

#[tokio::test]
async fn open_pages_do_not_hold_up_a_stop() {
    let node = App::new("shop").start().await.expect("it starts");
    let router = router(node.mediator(), dashboard());
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let served = serve_node(node, listener, router.clone(), ServeConfig::default()).expect("it listens");
    let mut live = ask(&router, "GET", "/dashboard/live", None, &Value::Null).await;
    next_update(&mut live).await.expect("the node runs");
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let running = tokio::spawn(served.run_until(async {
        let _ = stopped.await;
    }));
    stop.send(()).expect("it runs");
    let ended = async { while next_update(&mut live).await.is_some() {} };
    timeout(Duration::from_millis(900), ended)
        .await
        .expect("the stream ends before the next update would come");
    running.await.expect("no panic").expect("it stops");
}

#[tokio::test]
async fn in_edition_2027_a_public_port_shows_nothing_without_the_token() {
    let node = App::new("shop").edition(2027).start().await.expect("it starts");
    let way = "/dashboard/way?id=00000000-0000-0000-0000-000000000001";
    for path in ["/dashboard/live", way, "/dashboard/workflows"] {
        for (dashboard, token, status) in [
            (dashboard(), None, 403),
            (with_token(), None, 401),
            (with_token(), Some("another"), 401),
            (with_token(), Some(TOKEN), 200),
            (dashboard().public(), None, 200),
        ] {
            let response = ask(&router(node.mediator(), dashboard), "GET", path, token, &Value::Null).await;
            assert_eq!(response.status(), status, "{path} with {token:?}");
        }
    }
}
