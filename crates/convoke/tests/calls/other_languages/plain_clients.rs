//! A client that knows only JSON and ordinary headers.
use std::sync::{Arc, Mutex};

use convoke::{
    App, Command, Context, Event, Handled, Node, Outcome, Query,
    dead_letter::DeadLetterFilter,
    handlers,
    nats::{
        self,
        async_nats::{self, HeaderMap, jetstream},
    },
};
use convoke_testing::{eventually, servers::NatsServer};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{SOON, header, read};

const PAY: &str = "convoke.cmd.plain.pay.v1";
const TIP_JOB: &str = "convoke.job.64.plain.tip.v1";
const JSON: (&str, &str) = ("content-type", "application/json");
const KEY: &str = "Idempotency-Key";

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "plain.pay.v1", reply = usize, idempotent)]
struct Pay {}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "plain.ring.v1", reply = usize)]
struct Ring {}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "plain.tip.v1", reply = usize)]
struct Tip(u32);

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "plain.double.v1", reply = Vec<u32>)]
struct Double(Vec<u32>);

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "plain.paid.v1", key = order)]
struct Paid {
    order: u32,
}

#[derive(Clone, Default)]
struct Till(Arc<Mutex<Vec<String>>>);

#[handlers]
impl Till {
    #[handler]
    async fn pay(&self, _: Pay, cx: &Context) -> Outcome<Pay> {
        Ok(self.note(format!("pay {}", cx.header("idempotency-key").unwrap_or("-"))))
    }

    #[handler]
    async fn ring(&self, _: Ring) -> Outcome<Ring> {
        Ok(self.note("ring".to_owned()))
    }

    #[handler]
    async fn tip(&self, Tip(cents): Tip, cx: &Context) -> Outcome<Tip> {
        Ok(self.note(format!("tip {cents} {}", cx.header("user").unwrap_or("-"))))
    }

    #[handler]
    async fn double(&self, Double(numbers): Double) -> Outcome<Double> {
        Ok(numbers.iter().map(|number| 2 * number).collect())
    }

    #[handler(group = "mail")]
    async fn mail(&self, paid: Paid) -> Handled {
        self.note(format!("mail {}", paid.order));
        Ok(())
    }

    #[handler(view)]
    async fn view(&self, paid: Paid) -> Handled {
        self.note(format!("view {}", paid.order));
        Ok(())
    }
}

impl Till {
    fn note(&self, line: String) -> usize {
        let mut lines = self.0.lock().unwrap();
        lines.push(line);
        lines.len()
    }

    fn sorted(&self) -> Vec<String> {
        let mut lines = self.0.lock().unwrap().clone();
        lines.sort();
        lines
    }
}

struct Shop {
    till: Till,
    node: Node,
    client: async_nats::Client,
    _server: NatsServer,
}

fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in pairs {
        headers.append(name.to_string(), *value);
    }
    headers
}

impl Shop {
    async fn start(test: &str, change: impl FnOnce(App) -> App) -> Option<Self> {
        let (server, till) = (NatsServer::start_or_skip(test).await?, Till::default());
        let transport = nats::Transport::connect(server.url()).await.unwrap();
        let app = change(App::new("plain")).node("n1").service(till.clone()).stores(transport.stores());
        let node = app.transport(transport).start().await.unwrap();
        node.ready(SOON).await.unwrap();
        let client = async_nats::connect(server.url()).await.unwrap();
        Some(Self { till, node, client, _server: server })
    }

    async fn ask(
        &self,
        subject: &'static str,
        pairs: &[(&str, &str)],
        json: &'static str,
    ) -> async_nats::Message {
        let asked = match pairs {
            [] => self.client.request(subject, json.into()).await,
            _ => self.client.request_with_headers(subject, headers(pairs), json.into()).await,
        };
        asked.unwrap()
    }

    async fn store(&self, subject: &'static str, pairs: &[(&str, &str)], json: &'static str) {
        let stream = jetstream::new(self.client.clone());
        stream.publish_with_headers(subject, headers(pairs), json.into()).await.unwrap().await.unwrap();
    }

    async fn jobs_are_done(&self) {
        let stream = jetstream::new(self.client.clone());
        eventually("no job waits", async || {
            stream.get_stream("CONVOKE_JOBS").await.unwrap().cached_info().state.messages == 0
        })
        .await;
    }
}

/// Returns the payload of a reply that reports a failure.
#[track_caller]
fn failure(reply: &async_nats::Message) -> String {
    assert_eq!(header(reply, "Convoke-Status"), Some("failed"));
    read(reply).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sent_command_runs_once_per_key_header_and_tenant() {
    let Some(shop) = Shop::start("key header", |app| app.tenant("org")).await else { return };
    for (name, key, tenant, run, status) in [
        (KEY, "k", "acme", 1, None),
        ("idempotency-key", "\"k\"", "acme", 1, Some("replayed")),
        (KEY, "k", "globex", 2, None),
        ("x-idempotency-key", "k", "acme", 3, None),
    ] {
        let reply = shop.ask(PAY, &[(name, key), ("x-org", tenant)], "{}").await;
        assert_eq!((read(&reply), header(&reply, "Convoke-Status")), (run.into(), status), "{name} {tenant}");
    }
    assert_eq!(shop.till.sorted(), ["pay -", "pay -", "pay k"], "the application's header is another one");
    let own = shop.node.mediator().send(Pay {}).idempotency_key("k").header("org", "acme").await;
    assert_eq!(own.unwrap(), 1);

    let without_tenant = failure(&shop.ask(PAY, &[("org", "acme")], "{}").await);
    assert!(without_tenant.contains("`x-org`"), "{without_tenant}");
    let described = App::new("plain").tenant("Org").service(Till::default()).describe().unwrap();
    assert_eq!(described.tenant_header.as_deref(), Some("org"));
    shop.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_enqueued_command_runs_once_per_key_header() {
    let Some(shop) = Shop::start("key header on jobs", |app| app).await else { return };
    for key in ["k", "k", "two words", "two words"] {
        shop.store("convoke.job.64.plain.pay.v1", &[(KEY, key)], "{}").await;
    }
    shop.jobs_are_done().await;
    assert_eq!(header(&shop.ask(PAY, &[(KEY, "k")], "{}").await, "Convoke-Status"), Some("replayed"));
    assert_eq!(shop.till.sorted(), ["pay -", "pay -"]);
    shop.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_is_not_idempotent_takes_a_key_header_only_in_the_edition() {
    let Some(earlier) = Shop::start("job key without an edition", |app| app).await else { return };
    for (key, cents) in [("k", "1"), ("k", "2"), ("", "3")] {
        earlier.store(TIP_JOB, &[JSON, (KEY, key)], cents).await;
    }
    earlier.jobs_are_done().await;
    assert_eq!(earlier.till.sorted(), ["tip 1 -", "tip 2 -", "tip 3 -"]);
    earlier.node.stop().await;

    let Some(shop) = Shop::start("job key in the edition", |app| app.edition(2027)).await else { return };
    for _ in 0..2 {
        shop.store(TIP_JOB, &[JSON, (KEY, "k")], "1").await;
    }
    shop.jobs_are_done().await;
    assert_eq!(shop.till.sorted(), ["tip 1 -"]);
    shop.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_with_a_malformed_header_is_replayed_with_its_codec_and_other_headers() {
    let Some(shop) = Shop::start("malformed job header", |app| app).await else { return };
    shop.store(TIP_JOB, &[JSON, ("x-user", "ann"), ("x-bad!", "name")], "7").await;
    shop.jobs_are_done().await;
    let (letters, all) = (shop.node.dead_letters().unwrap(), DeadLetterFilter::all());
    let dead = letters.list(&all, 0, 10, Instant::now() + SOON).await.unwrap().letters;
    let [dead] = &dead[..] else { panic!("{dead:?}") };
    assert!(letters.replay(dead.number, Instant::now() + SOON).await.unwrap());
    eventually("the replay has run", async || !shop.till.sorted().is_empty()).await;
    assert_eq!(shop.till.sorted(), ["tip 7 ann"]);
    shop.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_text_in_a_key_header_is_a_key() {
    let Some(shop) = Shop::start("odd key header", |app| app).await else { return };
    let (envelope, long) = (("Convoke", "1 AZqWc3-_fGqhN2x1LQvKbw 0 0 - - - k"), "k".repeat(300));
    for (run, first, retry) in [
        (1, &[(KEY, "two words")][..], &[(KEY, "\"two words\"")][..]),
        (2, &[(KEY, "tür")], &[(KEY, "tür")]),
        (3, &[(KEY, long.as_str())], &[(KEY, long.as_str())]),
        (4, &[(KEY, "a"), (KEY, "b")], &[(KEY, "b"), ("idempotency-key", "a")]),
        (5, &[(KEY, "other"), envelope], &[(KEY, "k")]),
    ] {
        for pairs in [first, retry] {
            assert_eq!(read(&shop.ask(PAY, pairs, "{}").await), run, "{pairs:?}");
        }
    }
    for run in [6, 7] {
        assert_eq!(read(&shop.ask(PAY, &[(KEY, "")], "{}").await), run, "an empty header is no key");
    }
    let query = shop.ask("convoke.qry.plain.double.v1", &[(KEY, "two words")], "[1]").await;
    assert_eq!(read(&query)[0], 2);
    shop.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_header_on_a_command_that_is_not_idempotent_is_rejected_in_the_edition() {
    let ring = async |shop: &Shop| shop.ask("convoke.cmd.plain.ring.v1", &[(KEY, "two words")], "{}").await;
    let Some(earlier) = Shop::start("key header without an edition", |app| app).await else { return };
    assert_eq!(read(&ring(&earlier).await), 1);
    earlier.node.stop().await;

    let Some(shop) = Shop::start("key header in the edition", |app| app.edition(2027)).await else { return };
    let empty = failure(&shop.ask(PAY, &[(KEY, "")], "{}").await);
    assert!(empty.contains("the key is empty"), "{empty}");
    let failure = failure(&ring(&shop).await);
    assert!(failure.contains("is not idempotent"), "{failure}");
    assert_eq!(shop.node.mediator().send(Ring {}).idempotency_key("k").await.unwrap(), 1);
    shop.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_needs_no_content_type() {
    let Some(shop) = Shop::start("plain JSON", |app| app).await else { return };
    let labelled = [("Content-Type", "application/json; charset=utf-8")];
    for (pairs, json) in [(&[][..], "[1]"), (&[], "\u{feff} \n[1]"), (&labelled, "[1]")] {
        assert_eq!(read(&shop.ask("convoke.qry.plain.double.v1", pairs, json).await)[0], 2, "{json:?}");
    }
    let cut_off = failure(&shop.ask("convoke.qry.plain.double.v1", &[], "[1,").await);
    assert!(cut_off.contains("truncated"), "{cut_off}");

    shop.store("convoke.evt.64.plain.paid.v1", &[], r#"{"order": 1}"#).await;
    shop.store("convoke.evt.64.plain.paid.v1", &[(KEY, "two words")], r#" {"order": 2}"#).await;
    eventually("the group and the view have both events", async || {
        let lines = shop.till.sorted();
        if lines == ["mail 1", "mail 2", "view 1", "view 2"] { Ok(()) } else { Err(lines) }
    })
    .await;
    shop.node.stop().await;
}
