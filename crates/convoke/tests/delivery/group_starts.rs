//! Where groups start after a deployment that renames, splits or adds them, in the process and on NATS.
#![cfg(feature = "nats")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    ops::Range,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, UNIX_EPOCH},
};

use convoke::{
    App, Event, GroupStart, Handled, Node, State, Stores, handler,
    in_process::{InProcess, stores_in_process},
    nats,
};
use convoke_conformance::TcpProxy;
use convoke_testing::{eventually_within, servers::NatsServer};
use serde::{Deserialize, Serialize};

const PATIENCE: Duration = Duration::from_secs(30);
/// Every key occurs in a run of this many events, so an event that is repeated comes before the end of that run.
const KEYS: u32 = 8;

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "starts.placed.v1", key = customer)]
struct Placed {
    customer: u32,
    number: u32,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "starts.noted.v1")]
struct Noted(u32);

/// The numbers of the events for which a mail was sent.
#[derive(Clone, Default)]
struct Mails(Arc<Mutex<Vec<u32>>>);

impl Mails {
    fn send(&self, number: u32) -> Handled {
        self.0.lock().unwrap().push(number);
        Ok(())
    }
}

mod mail {
    use super::*;

    #[handler(group = "mail")]
    pub(super) async fn confirm(event: Placed, State(mails): State<Mails>) -> Handled {
        mails.send(event.number)
    }

    #[handler(group = "mail")]
    pub(super) async fn renamed(event: Placed, State(mails): State<Mails>) -> Handled {
        mails.send(event.number)
    }

    #[handler(group = "mail")]
    pub(super) async fn audit(_: Placed) -> Handled {
        Ok(())
    }
}

mod mailer {
    use super::*;

    #[handler(group = "mailer")]
    pub(super) async fn confirm(event: Placed, State(mails): State<Mails>) -> Handled {
        mails.send(event.number)
    }

    #[handler(group = "mailer")]
    pub(super) async fn renamed(event: Placed, State(mails): State<Mails>) -> Handled {
        mails.send(event.number)
    }

    #[handler(group = "mailer")]
    pub(super) async fn notify(Noted(number): Noted, State(mails): State<Mails>) -> Handled {
        mails.send(number)
    }
}

#[handler]
async fn plain(event: Placed, State(mails): State<Mails>) -> Handled {
    mails.send(event.number)
}

enum Broker {
    Bus(InProcess, Stores),
    Nats(NatsServer),
}

/// A broker on which versions of a service come and go.
struct Site {
    broker: Broker,
    mails: Mails,
    nodes: AtomicU32,
}

impl Site {
    fn on(broker: Broker) -> Self {
        Self { broker, mails: Mails::default(), nodes: AtomicU32::new(0) }
    }

    async fn both(test: &str) -> Vec<Self> {
        let bus = Broker::Bus(InProcess::new(), stores_in_process());
        [bus]
            .into_iter()
            .chain(NatsServer::start_or_skip(test).await.map(Broker::Nats))
            .map(Self::on)
            .collect()
    }

    fn app(&self, service: &str) -> App {
        let node = format!("n{}", self.nodes.fetch_add(1, Ordering::Relaxed));
        App::new(service).edition(2027).node(node).state(self.mails.clone()).discover_in(&[])
    }

    fn orders(&self) -> App {
        self.app("orders")
    }

    async fn connect(&self, app: App) -> App {
        match &self.broker {
            Broker::Bus(bus, stores) => app.on(bus.another_node(), stores.clone()),
            Broker::Nats(server) => on_nats(app, &server.url()).await,
        }
    }

    async fn try_start(&self, app: App) -> Result<Node, String> {
        let node = self.connect(app).await.start().await.map_err(|error| error.to_string())?;
        node.ready(PATIENCE).await.map_err(|error| error.to_string())?;
        Ok(node)
    }

    async fn start(&self, app: App) -> Node {
        self.try_start(app).await.unwrap()
    }

    async fn refusal(&self, app: App) -> String {
        self.try_start(app).await.map(drop).unwrap_err()
    }

    async fn publish<E: Event>(&self, events: impl Iterator<Item = E>) {
        let client = self.start(self.app("shop")).await;
        for event in events {
            client.mediator().publish(event).await.unwrap();
        }
        client.stop().await;
    }

    async fn place(&self, numbers: Range<u32>) {
        self.publish(numbers.map(|number| Placed { customer: number % KEYS, number })).await;
    }

    /// Waits for these mails, and checks that no others were sent since the last call.
    async fn has_sent(&self, numbers: impl IntoIterator<Item = u32>) {
        let numbers = Vec::from_iter(numbers);
        let are_sent = || numbers.iter().all(|number| self.mails.0.lock().unwrap().contains(number));
        eventually_within(PATIENCE, "the mails are sent", || async { are_sent() }).await;
        let mut sent = std::mem::take(&mut *self.mails.0.lock().unwrap());
        sent.sort_unstable();
        assert_eq!(sent, numbers);
    }

    /// Starts a version that sends the mails 0 to 7.
    async fn first_version(&self, app: App) -> Node {
        let node = self.start(app).await;
        self.place(0..8).await;
        self.has_sent(0..8).await;
        node
    }
}

async fn on_nats(app: App, url: &str) -> App {
    let transport = nats::Transport::connect(url).await.unwrap();
    let stores = transport.stores();
    app.transport(transport).stores(stores)
}

#[track_caller]
fn assert_says(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(part)), "{text}");
}

#[tokio::test]
async fn a_group_with_a_former_name_continues_through_a_rolling_deployment_and_a_rollback() {
    for site in Site::both("group_formerly").await {
        let old = site.first_version(site.orders().function(mail::confirm)).await;
        let new = site.start(site.orders().function(mailer::confirm).group_formerly("mailer", "mail")).await;
        site.place(8..16).await;
        site.has_sent(8..16).await;
        old.stop().await;
        site.place(16..24).await;
        site.has_sent(16..24).await;
        new.stop().await;
        let refusal = site.refusal(site.orders().function(mailer::confirm)).await;
        assert_says(&refusal, &[r#".group_formerly("mailer", "mail")"#]);
        site.place(24..32).await;
        let _rolled_back = site.start(site.orders().function(mail::confirm)).await;
        site.has_sent(24..32).await;
    }
}

#[tokio::test]
async fn a_renamed_group_must_choose_its_start_even_if_its_handler_is_renamed_too() {
    for site in Site::both("group_must_choose").await {
        let _old = site.first_version(site.orders().function(mail::confirm)).await;
        // The second start would succeed if the first had created the group.
        for app in [site.orders().function(mailer::confirm), site.orders().function(mailer::renamed)] {
            let choices = ["may have", "group_formerly", "GroupStart::Now", "GroupStart::Oldest"];
            assert_says(&site.refusal(app).await, &choices);
        }
        let _new = site
            .start(site.orders().function(mailer::confirm).group_start("mailer", GroupStart::Oldest))
            .await;
        site.has_sent(0..8).await;
    }
}

#[tokio::test]
async fn a_former_name_is_refused_once_the_group_has_gone_on_under_its_new_name() {
    for site in Site::both("group_late_formerly").await {
        site.first_version(site.orders().function(mail::confirm)).await.stop().await;
        let renamed = || site.orders().function(mailer::confirm);
        let node = site.start(renamed().group_start("mailer", GroupStart::Now)).await;
        site.place(8..16).await;
        site.has_sent(8..16).await;
        node.stop().await;
        let refusal = site.refusal(renamed().group_formerly("mailer", "mail")).await;
        assert_says(&refusal, &["already run under that name"]);
    }
}

#[tokio::test]
async fn a_new_group_beside_another_or_in_another_service_starts_at_the_oldest_event() {
    for site in Site::both("group_is_new").await {
        site.first_version(site.orders().function(mail::confirm)).await.stop().await;
        let _other = site.start(site.app("order").function(mailer::confirm)).await;
        site.has_sent(0..8).await;
        let _beside = site.start(site.orders().function(mail::confirm).function(mailer::renamed)).await;
        site.has_sent(0..8).await;
    }
}

#[tokio::test]
async fn a_group_that_starts_now_skips_stored_events_only_at_its_first_start() {
    for site in Site::both("group_now").await {
        site.place(0..8).await;
        site.publish((8..16).map(Noted)).await;
        let app = || {
            let app = site.orders().function(mailer::confirm).function(mailer::notify);
            app.group_start("mailer", GroupStart::Now)
        };
        let (one, two) = tokio::join!(site.start(app()), site.start(app()));
        tokio::join!(one.stop(), two.stop());
        site.place(16..24).await;
        site.publish((24..32).map(Noted)).await;
        let _restarted = site.start(app()).await;
        site.has_sent(16..32).await;
    }
}

#[tokio::test]
async fn a_type_that_moves_to_an_existing_group_must_choose_and_can_start_now() {
    for site in Site::both("group_gains_type").await {
        site.first_version(site.orders().function(mail::confirm).function(mailer::notify)).await.stop().await;
        site.publish((8..16).map(Noted)).await;
        let app = || site.orders().function(mailer::confirm).function(mailer::notify);
        let refusal = site.refusal(app()).await;
        assert!(refusal.contains("GroupStart::Now") && !refusal.contains("group_formerly"), "{refusal}");
        let _node = site.start(app().group_start("mailer", GroupStart::Now)).await;
        site.place(16..24).await;
        site.has_sent(8..24).await;
    }
}

#[tokio::test]
async fn a_handler_that_leaves_its_group_must_choose_and_skips_its_backlog_if_it_starts_now() {
    for site in Site::both("group_moved").await {
        let new = || site.orders().function(mailer::confirm).function(mail::audit);
        site.first_version(site.orders().function(mail::confirm).function(mail::audit)).await.stop().await;
        site.place(8..16).await;
        assert_says(&site.refusal(new()).await, &["the group `mail`", "GroupStart::Now"]);
        let _new = site.start(new().group_start("mailer", GroupStart::Now)).await;
        site.place(16..24).await;
        site.has_sent(16..24).await;
    }
}

#[tokio::test]
async fn a_group_need_not_choose_if_no_event_of_its_type_is_stored() {
    for site in Site::both("group_no_events").await {
        site.publish((0..8).map(Noted)).await;
        let _one_role = site.start(site.orders().function(mail::audit)).await;
        let _another = site.start(site.orders().function(mailer::confirm)).await;
        site.place(0..8).await;
        site.has_sent(0..8).await;
    }
}

#[tokio::test]
async fn a_group_takes_nothing_over_from_a_live_stream() {
    for site in Site::both("group_beside_live").await {
        let _gateway = site.start(site.orders().live::<Placed>()).await;
        site.place(0..8).await;
        let _worker = site.start(site.orders().function(mail::confirm)).await;
        site.has_sent(0..8).await;
    }
}

#[tokio::test]
async fn a_group_that_must_choose_is_refused_before_the_migrations_run() {
    for site in Site::both("group_before_migrations").await {
        site.first_version(site.orders().function(mail::confirm)).await.stop().await;
        let built = site.connect(site.orders().function(mailer::confirm)).await.build().unwrap();
        let refused = built.start_after(Box::pin(async { panic!("the migrations run") })).await;
        assert_says(&refused.map(drop).unwrap_err().to_string(), &["group_formerly"]);
    }
}

#[tokio::test]
async fn a_handler_that_is_renamed_within_its_group_continues() {
    for site in Site::both("group_handler_renamed").await {
        site.first_version(site.orders().function(mail::confirm)).await.stop().await;
        site.place(8..16).await;
        let _new = site.start(site.orders().function(mail::renamed)).await;
        site.has_sent(8..16).await;
    }
}

#[tokio::test]
async fn a_plain_handler_that_gets_a_group_must_choose_its_start() {
    for site in Site::both("group_from_plain").await {
        site.first_version(site.orders().function(plain).live::<Placed>()).await.stop().await;
        let app = || site.orders().function(mail::confirm).live::<Placed>();
        assert_says(&site.refusal(app()).await, &["a handler without a group", "GroupStart::Now"]);
        let _node = site.start(app().group_start("mail", GroupStart::Now)).await;
        site.place(8..16).await;
        site.has_sent(8..16).await;
    }
}

#[tokio::test]
async fn a_node_that_starts_without_nats_recognizes_a_rename_once_it_connects() {
    let Some(server) = NatsServer::start_or_skip("group_unreachable").await else { return };
    let proxy = TcpProxy::to_port(server.port()).await.unwrap();
    let site = Site::on(Broker::Nats(server));
    site.first_version(site.orders().function(mail::confirm)).await.stop().await;
    proxy.refuse();
    let app = on_nats(site.orders().function(mailer::confirm), &format!("nats://{}", proxy.address())).await;
    let node = app.start().await.unwrap();
    proxy.heal();
    assert_says(&node.ready(PATIENCE).await.unwrap_err().to_string(), &["group_formerly"]);
    site.has_sent([]).await;
}

#[tokio::test]
async fn a_group_that_starts_now_without_nats_gets_the_first_event_of_its_own_node() {
    let Some(server) = NatsServer::start_or_skip("group_now_unreachable").await else { return };
    let proxy = TcpProxy::to_port(server.port()).await.unwrap();
    let site = Site::on(Broker::Nats(server));
    site.place(0..8).await;
    proxy.refuse();
    let app = site.orders().function(mail::confirm).group_start("mail", GroupStart::Now);
    let node = on_nats(app, &format!("nats://{}", proxy.address())).await.start().await.unwrap();
    proxy.heal();
    let publishing = async {
        while node.mediator().publish(Placed { customer: 0, number: 8 }).await.is_err() {
            tokio::task::yield_now().await; // a pause would let the group start first
        }
    };
    tokio::time::timeout(PATIENCE, publishing).await.unwrap();
    site.has_sent([8]).await;
}

#[tokio::test]
async fn a_rewind_reports_that_it_stops_at_the_start_of_the_group() {
    let Some(server) = NatsServer::start_or_skip("group_now_rewound").await else { return };
    let transport = nats::Transport::connect(server.url()).await.unwrap();
    transport.reach(PATIENCE).await.unwrap();
    let site = Site::on(Broker::Nats(server));
    site.place(0..8).await;
    let _node = site.start(site.orders().function(mail::confirm).group_start("mail", GroupStart::Now)).await;
    site.place(8..16).await;
    site.has_sent(8..16).await;
    let groups = transport.client_of("convoke").unwrap().groups();
    assert_eq!(groups.rewind("orders", "mail", UNIX_EPOCH).await.unwrap().sequence, 9);
}

#[tokio::test]
async fn a_start_outlasts_the_loss_of_everything_that_was_created_after_it() {
    let Some(server) = NatsServer::start_or_skip("group_crashed").await else { return };
    let jetstream = async_nats::jetstream::new(async_nats::connect(server.url()).await.unwrap());
    let site = Site::on(Broker::Nats(server));
    site.place(0..8).await;
    let app = || site.orders().function(mail::confirm).group_start("mail", GroupStart::Now);
    site.start(app()).await.stop().await;
    let events = jetstream.get_stream("CONVOKE_EVENTS").await.unwrap();
    let names: Vec<_> = futures_util::TryStreamExt::try_collect(events.consumer_names()).await.unwrap();
    for name in names {
        events.delete_consumer(&name).await.unwrap();
    }
    let nodes = jetstream.get_stream("KV_CONVOKE_NODES").await.unwrap();
    let record = "$KV.CONVOKE_NODES.partitions.orders.mail";
    assert_eq!(nodes.purge().filter(record).await.unwrap().purged, 1);
    site.place(8..16).await;
    let _restarted = site.start(app()).await;
    site.has_sent(8..16).await;
}

#[test]
fn declarations_that_fit_no_group_or_contradict_each_other_fail_the_build() {
    let app = || App::new("orders").state(Mails::default()).function(mail::audit).function(mailer::confirm);
    for (app, problem) in [
        (app().group_start("post", GroupStart::Now), r#"no handler has `group = "post"`"#),
        (app().group_formerly("mailer", "mail"), "because another group does"),
        (app().group_formerly("mailer", "a.b"), "`a.b` is invalid"),
        (app().group_formerly("mailer", "a").group_formerly("mailer", "b"), "two former names"),
        (app().group_start("mail", GroupStart::Now).group_start("mail", GroupStart::Oldest), "two starts"),
    ] {
        assert_says(&app.build().unwrap_err().to_string(), &[problem]);
    }
}
