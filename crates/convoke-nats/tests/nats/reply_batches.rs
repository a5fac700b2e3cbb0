//! Replies that are ready together go to their caller in one message, and each call still gets its own.

use std::{
    sync::{Arc, Mutex, mpsc},
    time::Duration,
};

use async_nats::{HeaderMap, Message};
use convoke_core::{
    BoxFuture,
    backend::transport::{Incoming, Response, Serve, Transport as _},
};
use convoke_nats::Transport;
use convoke_testing::servers::NatsServer;
use futures_util::{FutureExt, StreamExt, future::join_all};
use tokio::{sync::Barrier, task::block_in_place, time::timeout};

use crate::support::{Answers, Echo, Silent, command, node, payload, replied, serve, server, soon, text};

const PLACE: &str = "orders.place.v1";
/// More than fit into one batch.
const CALLS: usize = 200;
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Sends numbered requests at the same time, and returns the answers in their order.
async fn call_all(caller: &Transport, name: &str) -> Vec<Response> {
    let calls = (0..CALLS).map(|n| caller.request(command(PLACE, &format!("{name} {n}")), soon(10)));
    join_all(calls).await.into_iter().map(|answer| answer.expect("it is answered")).collect()
}

async fn assert_echoed(caller: &Transport, name: &str) {
    for (n, answer) in call_all(caller, name).await.into_iter().enumerate() {
        assert_eq!(replied(Ok(answer)), format!("{name} {n}"));
    }
}

fn is_batch(message: &Message) -> bool {
    let status = message.headers.as_ref().and_then(|headers| headers.get("Convoke-Status"));
    status.is_some_and(|status| status.as_str() == "batch")
}

#[tokio::test]
async fn replies_that_are_ready_together_share_a_message_and_reach_their_own_callers() {
    let Some(server) = server("reply batches").await else { return };
    let (one, two) = (node(&server.url(), "n1").await, node(&server.url(), "n2").await);
    serve(&one, PLACE, Echo::after(Duration::ZERO)).await;
    let observer = async_nats::connect(server.url()).await.expect("a client");
    let inboxes = observer.subscribe("_INBOX.>").await.expect("a subscription");
    observer.request("$JS.API.INFO", "".into()).await.expect("the server has the subscription");

    tokio::join!(assert_echoed(&one, "one"), assert_echoed(&two, "two"));

    let mut batches = inboxes.filter(|message| std::future::ready(is_batch(message)));
    timeout(WAIT_MAX, batches.next()).await.ok().flatten().expect("some replies were sent as a batch");
}

/// Replies when all calls have arrived.
struct Together(Arc<Barrier>);

impl Serve for Together {
    fn serve(&self, incoming: Incoming) -> BoxFuture<'static, Response> {
        let all = self.0.clone();
        Box::pin(async move {
            all.wait().await;
            Response::Replied { payload: incoming.payload, replayed: false }
        })
    }
}

#[tokio::test]
async fn handlers_that_are_woken_together_share_a_message() {
    let Some(server) = server("woken together").await else { return };
    let node = node(&server.url(), "n1").await;
    serve(&node, PLACE, Arc::new(Together(Arc::new(Barrier::new(CALLS))))).await;
    let observer = async_nats::connect(server.url()).await.expect("a client");
    let inboxes = observer.subscribe("_INBOX.>").await.expect("a subscription");
    observer.request("$JS.API.INFO", "".into()).await.expect("the server has the subscription");

    assert_echoed(&node, "call").await;

    let mut batches = inboxes.filter(|message| std::future::ready(is_batch(message)));
    timeout(WAIT_MAX, batches.next()).await.ok().flatten().expect("some replies were sent as a batch");
}

#[tokio::test]
async fn refusals_and_large_replies_between_batched_ones_stay_what_they_are() {
    let Some(server) = server("mixed replies").await else { return };
    let node = node(&server.url(), "n1").await;
    let answer = |n: usize| match n % 5 {
        0 => Response::Rejected { payload: payload(format!("no {n}")), replayed: false },
        1 => Response::Replied { payload: payload(n.to_string().repeat(2000)), replayed: false },
        _ => Response::Replied { payload: payload(n.to_string()), replayed: false },
    };
    let number = |incoming: Incoming| text(&incoming.payload).trim().parse().expect("a number");
    serve(&node, PLACE, Arc::new(Answers(move |incoming| answer(number(incoming))))).await;

    let shown = |response| match response {
        Response::Rejected { payload, .. } => Err(text(&payload)),
        other => Ok(replied(Ok(other))),
    };
    for (n, answered) in call_all(&node, "").await.into_iter().enumerate() {
        assert_eq!(shown(answered), shown(answer(n)));
    }
}

#[tokio::test]
async fn a_batch_that_is_larger_than_the_server_takes_is_sent_reply_by_reply() {
    let small = NatsServer::builder().config_text("max_payload: 4096");
    let Some(server) = small.start_or_skip("small max_payload").await else { return };
    let node = node(&server.url(), "n1").await;
    let grows = |incoming: Incoming| Response::Replied {
        payload: payload(format!("{:1000}", text(&incoming.payload))),
        replayed: false,
    };
    serve(&node, PLACE, Arc::new(Answers(grows))).await;
    for (n, answer) in call_all(&node, "call").await.into_iter().enumerate() {
        assert_eq!(replied(Ok(answer)).trim_end(), format!("call {n}"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replies_that_are_ready_do_not_wait_for_a_handler_that_blocks_in_place() {
    let Some(server) = server("blocking handler").await else { return };
    let (caller, responder) = (node(&server.url(), "n1").await, node(&server.url(), "n2").await);
    let (release, released) = mpsc::channel::<()>();
    let released = Mutex::new(released);
    let blocks_last = move |incoming: Incoming| {
        if text(&incoming.payload) == "blocks" {
            let released = block_in_place(|| released.lock().expect("not poisoned").recv_timeout(WAIT_MAX));
            released.expect("the replies before it have arrived");
        }
        Response::Replied { payload: incoming.payload, replayed: false }
    };
    serve(&responder, PLACE, Arc::new(Answers(blocks_last))).await;

    let quick: Vec<_> = (0..10).map(|_| caller.request(command(PLACE, "quick"), soon(5))).collect();
    let blocking = caller.request(command(PLACE, "blocks"), soon(10));
    for answer in join_all(quick).await {
        assert_eq!(replied(answer), "quick");
    }
    release.send(()).expect("the handler waits");
    assert_eq!(replied(blocking.await), "blocks");
}

#[tokio::test]
async fn a_batch_cannot_answer_a_call_whose_request_its_sender_never_had() {
    let Some(server) = server("forged batch").await else { return };
    let node = node(&server.url(), "n1").await;
    serve(&node, PLACE, Arc::new(Silent)).await;
    let forger = async_nats::connect(server.url()).await.expect("a client");
    let mut requests = forger.subscribe("convoke.cmd.other.v1").await.expect("a subscription");
    forger.request("$JS.API.INFO", "".into()).await.expect("the server has the subscription");

    let unanswered = node.request(command(PLACE, "x"), soon(10));
    let to_forger = command("other.v1", "x");
    let known_id = to_forger.envelope.id();
    let to_forger = node.request(to_forger, soon(10));
    let request = timeout(WAIT_MAX, requests.next()).await.ok().flatten().expect("the request came");
    let frame =
        |call: u32| [&call.to_be_bytes()[..], known_id.as_bytes(), &6_u32.to_be_bytes(), b"forged"].concat();
    let mut headers = HeaderMap::new();
    headers.insert("Convoke-Status", "batch");
    let for_all_calls = (0..1000).flat_map(frame).collect();
    forger
        .publish_with_headers(request.reply.expect("an inbox"), headers, for_all_calls)
        .await
        .expect("sent");

    assert_eq!(replied(to_forger.await), "forged");
    assert!(
        unanswered.now_or_never().is_none(),
        "the earlier call comes first in the batch, and still waits"
    );
}
