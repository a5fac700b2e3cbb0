//! The page in a browser. `SCREENSHOTS` names a folder for pictures of it.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use convoke::{
    MessageKind, Node,
    description::Runs,
    job::JobState,
    report::{DurationCounts, HandlerReport, NodeAnswer, NodeReport},
};
use convoke_axum::{Dashboard, ServeConfig, ServedNode, dashboard, serve_node};
use convoke_testing::{eventually, eventually_within, servers::Browser};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{projections, workflows::suspend};
use crate::dashboard::shop::{Shop, TOKEN, node_among, place, router, with_token};
use crate::till::{self, Checkout};

async fn serve(node: Node, dashboard: Dashboard) -> ServedNode {
    let router = router(node.mediator(), dashboard);
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    serve_node(node, listener, router, ServeConfig::default()).expect("it listens")
}

/// Looks at the page in each width and scheme, also with the eyes of axe.
async fn look(browser: &Browser, name: &str) {
    let no_barriers = async |name: &str| {
        let barriers = browser.barriers().await;
        assert_eq!(barriers, Vec::<String>::new(), "{name}");
    };
    browser.look(name, no_barriers).await;
}

/// Presses Tab until an element whose label begins like this has the focus.
async fn tab_to(browser: &Browser, label: &str) {
    const STOPS_MAX: usize = 20;
    for _ in 0..STOPS_MAX {
        browser.press(Browser::TAB).await;
        let focused = browser.run("return document.activeElement.getAttribute('aria-label') ?? ''").await;
        if focused.as_str().is_some_and(|focused| focused.starts_with(label)) {
            return;
        }
    }
    panic!("no way leads to {label} by keyboard");
}

#[tokio::test(flavor = "multi_thread")]
async fn letters_are_replayed_by_keyboard() {
    let Some(browser) = Browser::start_or_skip("letters_are_replayed_by_keyboard").await else { return };
    let mut shop = Shop::open().await;
    let served = serve(shop.nodes.remove(0), with_token()).await;
    browser.open(&format!("http://{}/dashboard", served.address())).await;
    browser.says("answer", "All is well.").await;
    look(&browser, "well").await;

    place(&served.node().mediator(), 3).await;
    browser.says("answer", "3 messages were dead-lettered.").await;
    look(&browser, "letters").await;
    tab_to(&browser, "Inspect").await;
    browser.press(Browser::ENTER).await;
    browser.says("why", "the token").await;
    look(&browser, "token").await;
    for key in TOKEN.chars().chain([Browser::ENTER]) {
        browser.press(key).await;
    }
    browser.says("page", "a customer").await;
    look(&browser, "content").await;

    // Enter drops nothing by accident.
    tab_to(&browser, "Drop").await;
    browser.press(Browser::ENTER).await;
    browser.says("what", "Permanently drop 3 messages of Mails::confirm?").await;
    browser.press(Browser::ENTER).await;
    assert_eq!(browser.run("return document.querySelectorAll('dialog[open], li').length").await, 1);

    shop.mails.mend();
    tab_to(&browser, "Replay").await;
    browser.press(Browser::ENTER).await;
    browser.says("said", "3 messages replayed.").await;
    eventually("the letters are handled", || async { shop.mails.sent() == 3 }).await;
    let groups = "return document.querySelectorAll('li').length";
    eventually("the letters are gone", async || browser.run(groups).await == json!(0)).await;
    assert_eq!(
        browser.complaints().await,
        Vec::<Value>::new(),
        "nothing is on the console or from elsewhere"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_of_a_message_have_different_labels() {
    let Some(browser) = Browser::start_or_skip("versions_of_a_message_have_different_labels").await else {
        return;
    };
    let mut shop = Shop::open().await;
    let served = serve(shop.nodes.remove(0), dashboard()).await;
    browser.open(&format!("http://{}/dashboard", served.address())).await;
    browser.says("answer", "All is well.").await;
    let drawn =
        "return [...document.querySelectorAll('.flow text')].some(text => text.textContent.endsWith('v1'))";
    assert_eq!(browser.run(drawn).await, true);

    let labels = async |names: [&str; 2], most: usize| {
        let call = format!("labels({}, {most})", json!(names));
        browser.run(&format!("return import('/dashboard/pictures.js').then(({{ labels }}) => {call})")).await
    };
    assert_eq!(labels(["ledger.posted.v1", "ledger.posted.v2"], 22).await, json!(["posted.v1", "posted.v2"]));
    let long = ["shop.order-placed.v1", "shop.order-placed.v2"];
    assert_eq!(labels(long, 11).await, json!(["order-pl…v1", "order-pl…v2"]));
    let same_verb = ["orders.created.v1", "users.created.v1"];
    assert_eq!(labels(same_verb, 22).await, json!(same_verb));
    assert_eq!(labels(["ticks.v1", "3 others"], 22).await, json!(["ticks.v1", "3 others"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_workflow_is_cancelled_by_keyboard() {
    let Some(browser) = Browser::start_or_skip("a_waiting_workflow_is_cancelled_by_keyboard").await else {
        return;
    };
    let served = serve(till::app().start().await.expect("it starts"), with_token()).await;
    let mediator = served.node().mediator();
    suspend(&mediator, 12).await;
    let rows = async |count: u32| {
        let rows = "return document.querySelectorAll('#workflows li').length";
        eventually("the page has its rows", async || browser.run(rows).await == json!(count)).await;
    };
    browser.open(&format!("http://{}/dashboard", served.address())).await;
    browser.says("page", "Waits for till.paid.v1 until").await;
    browser.says("workflows", "Finished steps: reserve").await;
    rows(10).await;
    assert_eq!(browser.run("return /visit-|cart-/.test(document.body.textContent)").await, false);
    tab_to(&browser, "Next page").await;
    browser.press(Browser::ENTER).await;
    rows(2).await;

    tab_to(&browser, "Show keys").await;
    browser.press(Browser::ENTER).await;
    browser.says("why", "the token").await;
    for key in TOKEN.chars().chain([Browser::ENTER]) {
        browser.press(key).await;
    }
    browser.says("workflows", "till.paid.v1 of cart-11").await;
    look(&browser, "workflows").await;

    // Enter alone keeps the workflow.
    let job = mediator.job::<Checkout>("visit-11");
    tab_to(&browser, "Cancel till.checkout.v1 visit-11").await;
    browser.press(Browser::ENTER).await;
    browser.says("what", "Cancel till.checkout.v1 visit-11?").await;
    browser.press(Browser::ENTER).await;
    let dialogs = "return document.querySelectorAll('dialog[open]').length";
    eventually("the dialog closes", async || browser.run(dialogs).await == json!(0)).await;
    assert!(matches!(job.state().await, Ok(JobState::Waiting { is_cancelled: false, .. })));

    for key in [Browser::ENTER, Browser::TAB, Browser::ENTER] {
        browser.press(key).await;
    }
    browser.says("cancelled", "visit-11 was cancelled.").await;
    let is_released =
        async || matches!(job.state().await, Ok(JobState::Done(Ok(reply))) if reply == "released");
    eventually("it compensates", is_released).await;
    rows(1).await;
    assert_eq!(browser.complaints().await, Vec::<Value>::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_is_paused_and_resumed_by_keyboard() {
    let Some(browser) = Browser::start_or_skip("a_handler_is_paused_and_resumed_by_keyboard").await else {
        return;
    };
    let enter = async |text: &str| {
        for key in text.chars().chain([Browser::ENTER]) {
            browser.press(key).await;
        }
    };
    let mut shop = Shop::open().await;
    shop.mails.mend();
    let served = serve(shop.nodes.remove(0), with_token()).await;
    browser.open(&format!("http://{}/dashboard", served.address())).await;
    browser.says("pauses", "No handler is paused").await;
    tab_to(&browser, "Pause a handler").await;
    enter("").await;
    look(&browser, "pause").await;
    enter(&format!("Mails::confirm{}new provider", Browser::TAB)).await;
    browser.says("why", "the token").await;
    enter(TOKEN).await;
    browser.says("answer", "Mails::confirm is paused.").await;
    browser.says("pauses", ": new provider").await;

    place(&served.node().mediator(), 3).await;
    browser.says("pauses", "Waiting messages: 3").await;
    look(&browser, "paused").await;
    assert_eq!(shop.mails.sent(), 0);
    tab_to(&browser, "Resume Mails::confirm").await;
    enter("").await;
    browser.says("paused", "Mails::confirm was resumed.").await;
    eventually("the mails are sent", || async { shop.mails.sent() == 3 }).await;
    assert_eq!(browser.complaints().await, Vec::<Value>::new());
}

const NODES: u64 = 200;
const HANDLERS: u64 = 1000;

/// A crowd of nodes that have all handlers, each a little busier than the one before, and some in trouble.
fn crowd() -> Vec<NodeAnswer> {
    static SECONDS: AtomicU64 = AtomicU64::new(1);
    let seconds = SECONDS.fetch_add(1, Ordering::SeqCst);
    let mut durations = DurationCounts::default();
    (0..seconds).for_each(|_| durations.add(Duration::from_millis(7)));
    let handler = |node: u64, number: u64| HandlerReport {
        handler: format!("ServiceWithManyHandlers::handler_{number}"),
        kind: MessageKind::ALL[(number % 3) as usize],
        message: format!("crowd.message-{number}.v1"),
        runs_on: Runs::OneNode,
        runs: seconds * number,
        rejected: 0,
        failed: if [7, 77].contains(&node) && number.is_multiple_of(100) { seconds } else { 0 },
        queued: 1,
        durations: durations.clone(),
        latencies: durations.clone(),
    };
    let report = |node: u64| NodeReport {
        service: "orders".to_owned(),
        namespace: "crowd".to_owned(),
        node: format!("orders-7c9d8f6b5-{node:05}"),
        started_unix_ms: 1,
        leads: node == 0,
        stopping: false,
        problems: Vec::new(),
        outbox_behind_ms: None,
        handlers: (0..HANDLERS).map(|number| handler(node, number)).collect(),
        latest_chain: None,
    };
    (0..NODES).map(|node| NodeAnswer::Report(Box::new(report(node)))).collect()
}

const UPDATE_BYTES_MAX: u64 = 50_000;
/// An update takes less time than the same browser needs to lay out a table with two rows for each node. A limit in
/// seconds would test the machine.
const REFERENCE_TABLE: &str = "
    const table = document.body.appendChild(document.createElement('table'));
    for (let number = 0; number < 400; number++) {
        const row = table.insertRow();
        for (let column = 0; column < 8; column++) row.insertCell().textContent = number * column;
    }
    table.getBoundingClientRect();
    table.remove();";
const UPDATES: u64 = 5;
/// A second each, and much longer where the node is not optimised.
const UPDATES_WITHIN: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn an_update_of_two_hundred_nodes_is_small_and_shown_quickly() {
    let test = "an_update_of_two_hundred_nodes_is_small_and_shown_quickly";
    let Some(browser) = Browser::start_or_skip(test).await else { return };
    let served = serve(node_among(crowd).await, dashboard()).await;
    browser.open(&format!("http://{}/dashboard", served.address())).await;
    browser.says("page", "199 nodes").await;
    look(&browser, "crowd").await;

    // Counts updates with their bytes, beside the page's own listener.
    browser
        .run(
            "window.seen = []; new EventSource('dashboard/live').onmessage = event => seen.push(event.data.length);",
        )
        .await;
    browser.devtools("Performance.enable", json!({ "timeDomain": "threadTicks" })).await;
    let before = busy_seconds(&browser).await;
    let seen = eventually_within(UPDATES_WITHIN, "updates come", async || {
        let seen: Vec<u64> = serde_json::from_value(browser.run("return seen").await).expect("numbers");
        if seen.len() as u64 >= UPDATES { Ok(seen) } else { Err(seen) }
    })
    .await;
    let updated = busy_seconds(&browser).await;
    let busy = (updated - before) / seen.len() as f64;
    browser.run(REFERENCE_TABLE).await;
    let reference = busy_seconds(&browser).await - updated;
    println!("an update: {seen:?} bytes, {busy:.3} s of the main thread; the table: {reference:.3} s");
    assert!(seen.iter().all(|bytes| *bytes <= UPDATE_BYTES_MAX), "{seen:?}");
    assert!(busy <= reference, "an update took {busy} s, and the table {reference} s");
}

/// The time for which the page's main thread has been busy.
async fn busy_seconds(browser: &Browser) -> f64 {
    let metrics = browser.devtools("Performance.getMetrics", json!({})).await;
    let metrics = metrics["metrics"].as_array().expect("a list");
    let task = metrics.iter().find(|metric| metric["name"] == "TaskDuration").expect("Chromium measures it");
    task["value"].as_f64().expect("seconds")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_of_a_projection_is_shown_after_the_token() {
    let Some(browser) = Browser::start_or_skip("the_error_of_a_projection_is_shown").await else { return };
    let (node, _folder) = projections::stopped_ledger().await;
    let served = serve(node, with_token()).await;
    browser.open(&format!("http://{}/dashboard", served.address())).await;
    browser.says("projections", "Stopped").await;
    tab_to(&browser, "Show errors").await;
    browser.press(Browser::ENTER).await;
    browser.says("why", "the token").await;
    for key in TOKEN.chars().chain([Browser::ENTER]) {
        browser.press(key).await;
    }
    browser.says("projections", projections::ERROR).await;
    look(&browser, "projections").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_dashboard_opens_after_the_token() {
    let Some(browser) = Browser::start_or_skip("a_closed_dashboard_opens_after_the_token").await else {
        return;
    };
    let node = convoke::App::new("shop").edition(2027).start().await.expect("it starts");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/dashboard", listener.local_addr().expect("an address"));
    // axum's server does not say that the port is on loopback, so it counts as public.
    tokio::spawn(axum::serve(listener, router(node.mediator(), with_token())).into_future());
    browser.open(&url).await;
    for (question, token) in [("the token", "another"), ("Wrong token", TOKEN)] {
        browser.says("why", question).await;
        for key in token.chars().chain([Browser::ENTER]) {
            browser.press(key).await;
        }
    }
    browser.says("answer", "All is well.").await;
}
