//! The members of f89cd0b that bdb8ad1 renamed or changed, used as programs of f89cd0b did.

use std::time::Duration;

use convoke::{App, Committed, DeadLetter, OutboxLag, StoreError, Transport, http, nats, redis};
use convoke_testing::{Subject, servers::{Haproxy, Nginx}};

fn forwarder(key: http::ForwardKey) -> (http::HttpForwarder, usize) {
    (http::HttpForwarder::new(key).limits(convoke::Limits::default()), http::ForwardKey::SECRET_BYTES_MIN)
}

fn stores() -> nats::StoresConfig {
    nats::StoresConfig::default().marks_bytes_max(1 << 20)
}

fn lag(lag: OutboxLag) -> u64 {
    lag.parked
}

fn overtaken(committed: Committed) -> bool {
    matches!(committed, Committed::Overtaken)
}

fn body(message: &dyn convoke::MessageBody, answer: &impl convoke::AnswerBody) {
    let _ = (message.name(), answer.encode(convoke::Codec::Json));
}

async fn bury(transport: &dyn Transport, letter: DeadLetter) -> Result<(), convoke::TransportError> {
    transport.bury(letter, tokio::time::Instant::now() + Duration::from_secs(1)).await
}

async fn outbox(stores: redis::Stores) -> Result<(), StoreError> {
    let outbox: redis::OutboxAdmin = stores.outbox("convoke", "orders").clone();
    let _: redis::OutboxPage = outbox.waiting(None, 100).await?;
    let rows: Vec<redis::OutboxRow> = outbox.parked(None, 100).await?.rows;
    println!("{} {:?}", rows[0], outbox.count().await?);
    outbox.retry(&rows[0].place).await.map(drop)
}

async fn load_balancers() -> Option<(String, String)> {
    let _ = (Haproxy::start("").await, Nginx::start("").await);
    Some((Haproxy::start_or_skip("", "").await?.url(), Nginx::start_or_skip("", "").await?.log_tail()))
}

fn subject() -> Subject<String> {
    Subject::new(|| "orders".to_owned(), |name| App::new(name.to_lowercase()))
}
