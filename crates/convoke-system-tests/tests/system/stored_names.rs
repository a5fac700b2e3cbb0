//! The names and formats of what an order system leaves in NATS and Redis. Two versions that run side by side, or one after
//! the other, must find each other's: whoever changes one sees it here.

use axum::Router;
use std::{collections::BTreeSet, fmt::Write as _, path::Path, time::Duration};

use async_nats::{HeaderMap, jetstream};
use convoke::redis::redis;
use convoke_testing::{
    eventually,
    servers::{NatsServer, RedisServer},
};
use futures_util::TryStreamExt;
use orders::{Item, PlaceOrder, ShipOrder, node, settings::Settings};
use uuid::Uuid;

const READY_WITHIN: Duration = Duration::from_secs(20);
/// Set to write the lists anew instead of comparing them.
const WRITE_VARIABLE: &str = "CONVOKE_WRITE_STORED_NAMES";

/// Places two orders under known keys, ships one, and stops.
async fn run_a_day(nats: &NatsServer, redis: Option<&RedisServer>) {
    let (url, redis_url) = (nats.url(), redis.map(|redis| redis.url()));
    let mut values = vec![("listen", "127.0.0.1:0"), ("node", "n1"), ("nats.url", &url)];
    values.extend(redis_url.as_deref().map(|url| ("redis.url", url)));
    let settings = Settings::of(&values).expect("they are right");
    let running = node::start(&settings, Router::new()).await.expect("it starts");
    running.node().ready(READY_WITHIN).await.expect("it is ready");
    let mediator = running.node().mediator();
    let unit_price = "999.99".parse().expect("an amount");
    let item = Item { product_id: "P-1".into(), product_name: "Laptop".into(), quantity: 1, unit_price };
    let order = PlaceOrder { customer_id: "C-1".into(), items: vec![item] };
    let placed = mediator.send(order).idempotency_key("k-1").await.expect("placed");
    mediator.send(ShipOrder { order_id: placed.order_id }).idempotency_key("k-2").await.expect("shipped");
    let client = async_nats::connect(nats.url()).await.expect("a client");
    let context = jetstream::new(client);
    eventually("both events are handled", || async {
        let events = context.get_stream("CONVOKE_EVENTS").await.map_err(|error| error.to_string())?;
        let own = events.get_consumer::<jetstream::consumer::pull::Config>("orders__n1=0").await;
        let acknowledged = own.map_err(|error| error.to_string())?.cached_info().ack_floor.stream_sequence;
        if acknowledged >= 2 { Ok(()) } else { Err(acknowledged.to_string()) }
    })
    .await;
    running.run_until(std::future::ready(())).await.expect("it stops");
}

/// Streams with their subjects and consumers, what is stored under each subject, and some records.
async fn left_in_nats(server: &NatsServer) -> String {
    let context = jetstream::new(async_nats::connect(server.url()).await.expect("a client"));
    let mut lines = BTreeSet::new();
    let streams: Vec<_> = context.streams().try_collect().await.expect("the streams");
    for info in streams {
        let name = info.config.name;
        for subject in &info.config.subjects {
            lines.insert(format!("stream {name} takes {subject}"));
        }
        let stream = context.get_stream(&name).await.expect("the stream");
        let consumers: Vec<_> = stream.consumer_names().try_collect().await.expect("the consumers");
        lines.extend(
            consumers
                .iter()
                .map(|consumer| format!("stream {name} consumer {}", masked(consumer.as_bytes()))),
        );
        let stored = stream.info_with_subjects(">").await.expect("the subjects");
        let subjects: Vec<_> = stored.try_collect().await.expect("the subjects");
        // The inbox bucket is pinged only if a health check happens to follow its first use.
        for (subject, _) in subjects.into_iter().filter(|(subject, _)| !subject.ends_with("_INBOX.=ping")) {
            let last = stream.get_last_raw_message_by_subject(&subject).await.expect("the message");
            lines.insert(format!("stream {name} holds {}", masked(subject.as_bytes())));
            // a checkpoint begins with the run that wrote it, and the number of its writes
            let has_head = subject.contains("_INBOX.") || subject.ends_with("=40pairing");
            let head = if has_head { 25.min(last.payload.len()) } else { 0 };
            lines.insert(format!(
                "record {} = {}{}",
                masked(subject.as_bytes()),
                shown(&last.headers),
                masked(&last.payload[head..])
            ));
        }
    }
    lines.into_iter().fold(String::new(), |all, line| all + &line + "\n")
}

fn shown(headers: &HeaderMap) -> String {
    let mut all: Vec<_> = headers.iter().collect();
    all.sort_by_key(|(name, _)| name.to_string());
    let mut text = String::new();
    for (name, values) in all {
        for value in values {
            text += &masked(format!("[{name}: {value}] ").as_bytes());
        }
    }
    text
}

/// The keys, and what is in them.
async fn left_in_redis(server: &RedisServer) -> String {
    let client = redis::Client::open(server.url()).expect("an address");
    let mut link = client.get_multiplexed_async_connection().await.expect("a connection");
    let keys: Vec<String> = redis::cmd("KEYS").arg("*").query_async(&mut link).await.expect("the keys");
    let mut lines = BTreeSet::new();
    for key in keys {
        let kind: String = redis::cmd("TYPE").arg(&key).query_async(&mut link).await.expect("its type");
        let content: Vec<Vec<u8>> = match &*kind {
            "hash" => {
                let fields: Vec<(Vec<u8>, Vec<u8>)> =
                    redis::cmd("HGETALL").arg(&key).query_async(&mut link).await.expect("its fields");
                let mut fields: Vec<_> =
                    fields.into_iter().map(|(name, value)| [name, value].join(&b'=')).collect();
                fields.sort();
                fields
            }
            "string" => vec![redis::cmd("GET").arg(&key).query_async(&mut link).await.expect("its value")],
            other => vec![other.as_bytes().to_vec()],
        };
        let content: Vec<_> = content.iter().map(|part| masked(part)).collect();
        lines.insert(format!("{} ({kind}) = {}", masked(key.as_bytes()), content.join(" ")));
    }
    lines.into_iter().fold(String::new(), |all, line| all + &line + "\n")
}

/// The start of a completed claim on NATS. Its fence follows, which counts the bucket's writes, including those of health checks.
const COMPLETED_CLAIM: &str = r"\x99\x01\x02<id>";

/// The bytes as text, with a word in place of what differs from run to run: ids, times, their lengths, counts of writes, and
/// the partition or slot that follows from an id.
fn masked(bytes: &[u8]) -> String {
    let mut text = String::new();
    let mut rest = bytes;
    while let [first, tail @ ..] = rest {
        if let ([0xc4, 16, ..], Some(after)) = (rest, rest.get(18..)) {
            (text, rest) = (text + "<id>", after); // MessagePack: 16 bytes
        } else if let ([0xc4, _, ..], Some(after)) = (rest, rest.get(2..)) {
            (text, rest) = (text + "<length>", after); // MessagePack: bytes, which hold a time
        } else if let Some(after) = after_time(rest) {
            (text, rest) = (text + "<time>", after);
        } else if (0xa0..0xc0).contains(first) && after_time(tail).is_some() {
            (text, rest) = (text + "<length>", tail); // MessagePack: a text
        } else if let Some(after) = after_short_id(rest).filter(|_| text.ends_with(' ')) {
            (text, rest) = (text + "<id>", after);
        } else if let ([0xcf, ..], Some(after)) = (rest, rest.get(9..)) {
            (text, rest) = (text + "<number>", after); // MessagePack: an unsigned number of 64 bits
        } else if text.ends_with("revision") || text.ends_with(COMPLETED_CLAIM) {
            (text, rest) = (text + "<number>", tail); // MessagePack: a small count of writes
        } else if first.is_ascii_alphanumeric() {
            let end = rest.iter().position(|byte| !(byte.is_ascii_alphanumeric() || *byte == b'-'));
            let (word, after) = rest.split_at(end.unwrap_or(rest.len()));
            let word = std::str::from_utf8(word).expect("letters and digits");
            let shown = word_or_mask(word, &text);
            text += &shown;
            rest = after;
        } else {
            write!(text, "{}", first.escape_ascii()).expect("a string");
            rest = tail;
        }
    }
    text
}

/// The rest behind a time such as `2026-01-31T12:00:00.5Z`.
fn after_time(bytes: &[u8]) -> Option<&[u8]> {
    let form = bytes.get(..11)?.iter().map(|byte| if byte.is_ascii_digit() { b'0' } else { *byte });
    let end = bytes.iter().position(|byte| *byte == b'Z')?;
    form.eq(*b"0000-00-00T").then(|| &bytes[end + 1..])
}

/// The rest behind an id of 22 characters, as headers have them.
fn after_short_id(bytes: &[u8]) -> Option<&[u8]> {
    let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    (bytes.iter().take_while(|byte| is_part(byte)).count() == 22).then(|| &bytes[22..])
}

fn word_or_mask(word: &str, before: &str) -> String {
    let is_number = word.bytes().all(|byte| byte.is_ascii_digit());
    let follows = |all: &[&str]| all.iter().any(|text| before.ends_with(text));
    match word.rsplit_once('-') {
        _ if Uuid::try_parse(word).is_ok() => "<id>".to_owned(),
        Some((head, tail)) if Uuid::try_parse(tail).is_ok() => format!("{head}-<id>"),
        _ if is_number && (word.len() >= 10 || follows(&["Sequence: ", "fence=", "version="])) => {
            "<number>".to_owned()
        }
        _ if is_number && follows(&[".evt.", ".job.", ".due."]) => "<partition>".to_owned(),
        _ if before.ends_with('{') && word.len() == 3 && word.starts_with('p') => "<slot>".to_owned(),
        _ => word.to_owned(),
    }
}

#[track_caller]
fn check(list: &str, left: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/stored_names").join(list);
    if std::env::var_os(WRITE_VARIABLE).is_some() {
        std::fs::write(&path, left).expect("the list is written");
        return;
    }
    let known = std::fs::read_to_string(&path).expect("the list");
    let (known, left): (BTreeSet<_>, BTreeSet<_>) = (known.lines().collect(), left.lines().collect());
    let gone: Vec<_> = known.difference(&left).collect();
    let new: Vec<_> = left.difference(&known).collect();
    assert!(
        gone.is_empty() && new.is_empty(),
        "what is stored has other names or formats than {}:\n- {gone:#?}\n+ {new:#?}\nAnother version finds nothing that it \
         stored under the old ones. If that is meant, write the list anew with {WRITE_VARIABLE}=1",
        path.display()
    );
}

#[tokio::test]
async fn what_is_stored_with_nats_alone_has_the_listed_names_and_formats() {
    let Some(nats) = NatsServer::start_or_skip("stored names on NATS").await else { return };
    run_a_day(&nats, None).await;
    check("nats.txt", &left_in_nats(&nats).await);
}

#[tokio::test]
async fn what_is_stored_with_redis_has_the_listed_names_and_formats() {
    let test = "stored names on Redis";
    let (Some(nats), Some(redis)) =
        (NatsServer::start_or_skip(test).await, RedisServer::start_or_skip(test).await)
    else {
        return;
    };
    run_a_day(&nats, Some(&redis)).await;
    check("redis.txt", &left_in_redis(&redis).await);
}
