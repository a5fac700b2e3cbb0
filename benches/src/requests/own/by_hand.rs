//! The steps of a request of Convoke, written by hand on async-nats: the reply subject carries an id and a deadline, one
//! subscription takes all answers, a call that times out is forgotten, and nobody works for a caller that has given up.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, UNIX_EPOCH},
};

use async_nats::Client;
use bytes::Bytes;
use convoke_bench_driver::{Caller, Echo, ready, serve};
use futures_util::StreamExt;
use tokio::{sync::oneshot, time::timeout};
use uuid::Uuid;

use crate::{
    BoxError,
    message::{decode, encode},
};

const SUBJECT: &str = "by-hand.cmd.bench.echo.v1";
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn respond(url: &str) -> Result<(), BoxError> {
    let client = async_nats::connect(url).await?;
    let mut requests = client.queue_subscribe(SUBJECT, "echo".to_owned()).await?;
    client.flush().await?;
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            let Some(reply) = request.reply else { continue };
            if read_token(&reply).is_none_or(|(_, deadline_ms)| deadline_ms < unix_ms()) {
                continue;
            }
            client.publish(reply, encode(&decode::<Echo>(&request.payload)?)?).await?;
        }
        Ok::<_, BoxError>(())
    });
    ready().await
}

pub(super) async fn request(url: &str) -> Result<(), BoxError> {
    let client = async_nats::connect(url).await?;
    let inbox = client.new_inbox();
    let mut answers = client.subscribe(format!("{inbox}.*")).await?;
    let requests = InboxRequests { client, inbox, waiting: Arc::default() };
    let answered = requests.clone();
    tokio::spawn(async move {
        while let Some(answer) = answers.next().await {
            let call = read_token(&answer.subject).and_then(|(id, _)| answered.waiting().remove(&id));
            drop(call.map(|call| call.send(answer.payload)));
        }
    });
    serve(requests).await
}

#[derive(Clone)]
struct InboxRequests {
    client: Client,
    inbox: String,
    waiting: Arc<Mutex<WaitingCalls>>,
}

type WaitingCalls = HashMap<Uuid, oneshot::Sender<Bytes>>;

impl InboxRequests {
    fn waiting(&self) -> MutexGuard<'_, WaitingCalls> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Caller for InboxRequests {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        let (id, (call, answer)) = (Uuid::now_v7(), oneshot::channel());
        let reply = format!("{}.{}{:x}", self.inbox, id.simple(), unix_ms() + TIMEOUT.as_millis());
        self.waiting().insert(id, call);
        self.client.publish_with_reply(SUBJECT, reply, encode(&Echo { number, text })?).await?;
        let answer = timeout(TIMEOUT, answer).await.inspect_err(|_| drop(self.waiting().remove(&id)))??;
        Ok(decode::<Echo>(&answer)?.number)
    }
}

/// The id and the deadline in a reply subject.
fn read_token(reply: &str) -> Option<(Uuid, u128)> {
    let (id, deadline_ms) = reply.rsplit('.').next()?.split_at_checked(uuid::fmt::Simple::LENGTH)?;
    Some((id.parse().ok()?, u128::from_str_radix(deadline_ms, 16).ok()?))
}

fn unix_ms() -> u128 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()
}
