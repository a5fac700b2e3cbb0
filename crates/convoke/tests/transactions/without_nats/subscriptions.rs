//! Who gets an event depends on the stored subscriptions, and not on the processes that are running.
use std::sync::atomic::Ordering;

use convoke::{
    App, Node,
    codec::{Codec, Limits},
    sql::sqlx::query,
};
use convoke_testing::eventually_within;
use serde_json::{Value, json};

use super::{Moved, PATIENCE, Shop, WAITING, Work, World, announce, announce_all, on_both, project, ready};

const PROJECTED: &str = "SELECT count(*) FROM projected";

impl Shop {
    /// Starts a process that reads no events.
    async fn web(&self) -> Node {
        ready(self.database.add_to(App::new("shop").node("web").function(announce))).await
    }

    async fn worker(&self, world: &World) -> Node {
        ready(self.app("shop", world).function(project)).await
    }

    async fn record(&self) -> Value {
        let load = query("SELECT record FROM convoke_checkpoints WHERE scope LIKE '%@processes'");
        let (bytes,): (Vec<u8>,) = self.database.fetch_one(load).await.unwrap();
        Codec::MessagePack.decode(&bytes, &Limits::default()).unwrap()
    }

    async fn set_record(&self, record: Value) {
        let save = query(
            "UPDATE convoke_checkpoints SET version = version + 1, record = $1 WHERE scope LIKE '%@processes'",
        );
        self.database.execute(save.bind(Codec::MessagePack.encode(&record).unwrap().to_vec())).await.unwrap();
    }

    /// Pretends that the service has run for this long. No process may be running.
    async fn pass_days(&self, days: u64) {
        let mut record = self.record().await;
        record["tick"] = json!(record["tick"].as_u64().unwrap() + days * 24 * 1200);
        self.set_record(record).await;
    }
}

async fn shows(node: &Node, text: &str) {
    eventually_within(PATIENCE, text, async || node.health().await.to_string().contains(text)).await;
}

async fn publish(node: &Node, number: i64) {
    node.mediator().publish(Moved { key: "a".into(), number }).timeout(PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_gets_every_event_of_a_web_process_from_its_first_start() {
    on_both(async |shop| {
        let (web, world) = (shop.web().await, World::open());
        let worker = shop.worker(&world).await;
        announce_all(&web, 0..5).await;
        worker.stop().await;
        announce_all(&web, 5..10).await;
        web.stop().await;

        let worker = shop.worker(&world).await;
        world.has_followed(0..10).await;
        shop.counts(PROJECTED, 10).await;
        assert_eq!(shop.count("SELECT count(*) FROM convoke_history WHERE key = 'a'").await, 10);
        assert_eq!(worker.mediator().projections().unwrap().list().await.unwrap()[0].incomplete, None);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_projection_of_a_published_type_is_incomplete() {
    on_both(async |shop| {
        publish(&shop.web().await, 0).await;
        shows(&shop.worker(&World::open()).await, "`alone.moved.v1` was published while nothing kept it")
            .await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unread_subscription_is_reported_and_ends_after_seven_days() {
    on_both(async |shop| {
        let worker = shop.worker(&World::open()).await;
        shop.counts("SELECT count(*) FROM convoke_projections", 1).await;
        worker.stop().await;
        shop.pass_days(6).await;
        let web = shop.web().await;
        shows(&web, "convoke group forget shop followers").await;
        shows(&web, "convoke group forget shop history:alone.moved.v1").await;
        publish(&web, 0).await;
        web.stop().await;
        assert_eq!(shop.count(WAITING).await, 1);

        shop.pass_days(1).await;
        let web = shop.web().await;
        eventually_within(PATIENCE, "both end", async || web.health().await.to_string() == "ready").await;
        publish(&web, 1).await;
        assert_eq!(shop.count(WAITING).await, 0);
        assert_eq!(shop.count("SELECT count(*) FROM convoke_history").await, 1);
        shows(&shop.worker(&World::open()).await, "its subscription to `alone.moved.v1` had ended").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_projections_and_listed_groups_of_an_earlier_release_are_subscribed() {
    let (shop, world) = (Shop::sqlite().await, World::open());
    let worker = shop.worker(&world).await;
    shop.counts("SELECT count(*) FROM convoke_projections", 1).await;
    worker.stop().await;
    let old = json!({"heartbeats": 9, "groups": {"group:followers": ["alone.moved.v1"]}});
    shop.set_record(json!({"processes": {"old": old}})).await;

    publish(&shop.web().await, 0).await;
    let _worker = shop.worker(&world).await;
    world.has_followed(0..1).await;
    shop.counts(PROJECTED, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_never_passed_its_checks_reads_queues_only_without_a_ready_one() {
    on_both(async |shop| {
        let (good, bad) = (World::open(), World::open());
        let old = shop.start(&good).await;
        let app = shop.app("shop", &bad).node("n2").health_check("provider", async || Err("wrong password"));
        let new = app.start().await.unwrap();
        // A process learns of its own rows first.
        publish(&new, 0).await;
        new.mediator().enqueue(Work(0)).await.unwrap();
        shop.counts(WAITING, 0).await;
        assert_eq!([&good, &bad].map(|world| world.begun.load(Ordering::SeqCst)), [2, 0]);

        old.stop().await;
        publish(&new, 1).await;
        bad.has_followed(1..2).await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_row_number_hides_no_job_and_a_collision_is_an_error() {
    let Some(shop) = Shop::postgres().await else { return };
    let run = async |statement: &'static str| shop.database.execute(query(statement)).await.unwrap();
    let (world, rewind) = (World::default(), "SELECT setval('convoke_queue_number_seq', 1, false)");
    let node = shop.start(&world).await;
    node.mediator().enqueue(Work(0)).await.unwrap();
    world.has_begun(1).await;
    run(rewind).await;
    node.mediator().enqueue(Work(9)).await.unwrap_err();

    // A failover loses the row of the running job.
    run("DELETE FROM convoke_queue").await;
    run(rewind).await;
    node.mediator().enqueue(Work(1)).await.unwrap();
    world.is_open.send_replace(true);
    shop.has_done_once(2).await;
}
