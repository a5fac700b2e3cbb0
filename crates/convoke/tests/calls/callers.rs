//! The caller follows its messages, and a stored reply goes only to whoever asked first.
use convoke::{App, Caller, Command, Context, Outcome, Query, SendError, handler};
use convoke_testing::TestApp;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "callers.pay.v1", reply = String, idempotent)]
struct Pay;

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "callers.charge.v1", reply = String, idempotent)]
struct Charge;

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "callers.who.v1", reply = String)]
struct Who;

#[handler]
async fn pay(_: Pay, cx: &Context) -> Outcome<Pay> {
    Ok(cx.mediator().send(Charge).idempotency_key("invoice-17").await?)
}

#[handler]
async fn charge(_: Charge, cx: &Context) -> Outcome<Charge> {
    Ok(cx
        .caller()
        .map_or_else(|| cx.header("user").unwrap_or("-").to_owned(), |caller| caller.id().to_owned()))
}

#[handler]
async fn who(_: Who, caller: Caller) -> Outcome<Who> {
    caller.require("reader")?;
    Ok(caller.id().to_owned())
}

fn app() -> App {
    App::new("callers").function(pay).function(charge).function(who)
}

#[tokio::test]
async fn the_caller_follows_and_a_key_that_a_handler_chose_is_shared() {
    let app = TestApp::start(app().edition(2027)).await;
    for id in ["ann", "bob"] {
        let mediator = app.node().mediator().with_caller(Caller::new(id));
        assert_eq!(mediator.send(Pay).idempotency_key("1").await.expect("a reply"), "ann");
        assert_eq!(mediator.without_caller().send(Charge).await.expect("a reply"), "-");
    }
}

#[tokio::test]
async fn in_the_edition_other_headers_get_no_stored_reply_unless_they_are_incidental() {
    let app = TestApp::start(app().edition(2027).incidental(["Request-Id"])).await;
    let user = |name: &str| app.node().mediator().with_header("user", name);
    let (ann, bob) = (user("ann"), user("bob"));
    for request in ["1", "2"] {
        let call = ann.send(Charge).idempotency_key("k").header("request-id", request);
        assert_eq!(call.await.expect("a reply"), "ann");
        assert!(matches!(bob.send(Charge).idempotency_key("k").await, Err(SendError::KeyReused)));
    }
    assert!(matches!(bob.enqueue(Charge).idempotency_key("k").await, Err(SendError::KeyReused)));
    assert!(ann.enqueue(Charge).idempotency_key("k").await.expect("it is stored").duplicate);
}

#[tokio::test]
async fn without_the_edition_other_headers_still_get_the_stored_reply() {
    let app = TestApp::start(app()).await;
    for user in ["ann", "bob"] {
        let mediator = app.node().mediator().with_header("user", user);
        assert_eq!(mediator.send(Charge).idempotency_key("k").await.expect("a reply"), "ann");
    }
}

#[cfg(feature = "nats")]
#[tokio::test]
async fn over_nats_a_denial_is_invalid_to_earlier_releases() {
    use convoke::{Problem, nats};

    let Some(server) = convoke_testing::servers::NatsServer::start_or_skip("callers").await else { return };
    let transport = nats::Transport::connect(server.url()).await.expect("it connects");
    let node = app().stores(transport.stores()).transport(transport).start().await.expect("it starts");
    let (nobody, ann) = (node.mediator(), node.mediator().with_caller(Caller::new("ann")));
    for (mediator, status) in [(nobody, 401), (ann, 403)] {
        let Err(SendError::Denied(denied)) = mediator.query(Who).remote().await else {
            panic!("expected a denial")
        };
        assert_eq!(denied.status(), status);
        assert_eq!(convoke::DeliveryError::from(denied).to_wire().code, "invalid");
    }
}
