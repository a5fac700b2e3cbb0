//! Without an edition, direct calls work as they do on a bus in memory.
use std::sync::{Arc, atomic::Ordering};

use convoke::{
    App, Command, Context, Event, Fault, Handled, Outcome, State, handler,
    sql::{
        self, AnyTx,
        sqlx::{SqlitePool, query},
    },
};
use convoke_testing::eventually_within;
use serde::{Deserialize, Serialize};

use super::{
    HOUR, Moved, PATIENCE, Shop, WAITING, Work, World, dead_letters, follow, on_both, ready, replay,
};

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "alone.mail.v1")]
struct Mail {
    body: String,
    #[serde(skip)]
    number: Arc<i64>,
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "alone.mailed.v1")]
struct Mailed(Mail);

fn mail(bytes: usize, number: i64) -> Mail {
    Mail { body: "x".repeat(bytes), number: number.into() }
}

#[handler]
async fn forward(mail: Mail, cx: &Context, State(world): State<World>) -> Outcome<Mail> {
    world.enter().await;
    // The bus retains its events, so this one does not share the number.
    cx.mediator().publish(Mailed(Mail { number: Arc::new(*mail.number), ..mail })).await?;
    Ok(())
}

#[handler(group = "archive", attempts = 1)]
async fn archive(Mailed(mail): Mailed, State(world): State<World>) -> Handled {
    if world.is_broken.swap(false, Ordering::SeqCst) {
        Err(Fault::new("it is broken"))?;
    }
    world.followed.lock().unwrap().push(*mail.number);
    Ok(())
}

fn post(shop: &Shop, world: &World) -> App {
    shop.app("shop", world).function(forward).function(archive)
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_events_and_replays_keep_skipped_fields_and_large_payloads_until_they_are_settled() {
    on_both(async |shop| {
        let world = World::open();
        let node = ready(post(&shop, &world)).await;
        for (number, bytes) in [(1, 1), (2, 2 << 20)] {
            let sent = mail(bytes, number);
            world.is_broken.store(true, Ordering::SeqCst);
            node.mediator().enqueue(sent.clone()).await.unwrap();
            replay(&node, &dead_letters(&node, 1).await[0]).await;
            world.has_followed(1..=number).await;
            eventually_within(PATIENCE, "the value is dropped", async || {
                Arc::strong_count(&sent.number) == 1
            })
            .await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_job_is_rejected_if_it_cannot_be_kept_and_dead_lettered_after_a_restart() {
    let shop = Shop::sqlite().await;
    let node = ready(post(&shop, &World::default())).await;
    let mediator = node.mediator();
    let later = async || mediator.enqueue(mail(33 << 20, 1)).after(HOUR).timeout(PATIENCE).await;
    let first = later().await.unwrap();
    assert!(later().await.unwrap_err().to_string().contains("payload_bytes_max"));
    assert!(mediator.cancel(first.id).await.unwrap());
    later().await.unwrap();
    node.stop().await;
    shop.database.execute(query("UPDATE convoke_queue SET due = 1")).await.unwrap();

    let node = ready(post(&shop, &World::open()).edition(2027)).await;
    dead_letters(&node, 1).await;
    node.mediator().enqueue(mail(2 << 20, 1)).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_app_enqueues_publishes_and_cancels_inside_its_own_sqlite_transaction() {
    let (shop, world) = (Shop::sqlite().await, World::open());
    let pool = SqlitePool::connect(&shop.url).await.unwrap();
    let app = App::new("shop").state(world.clone()).function(follow).function(forward).function(archive);
    let node = ready(app.stores(sql::Stores::connect(&pool).await.unwrap())).await;
    let mediator = node.mediator();
    let later = mediator.enqueue(mail(1, 9)).after(HOUR).await.unwrap();

    let tx = pool.begin_with("BEGIN IMMEDIATE").await.unwrap();
    for number in 0..3 {
        mediator.publish(Moved { key: "a".into(), number }).await.unwrap();
    }
    tx.commit().await.unwrap();
    world.has_followed(0..3).await;

    let tx = pool.begin_with("BEGIN IMMEDIATE").await.unwrap();
    assert!(mediator.cancel(later.id).await.unwrap());
    mediator.enqueue(mail(1, 3)).await.unwrap();
    tx.rollback().await.unwrap();
    world.has_followed(0..4).await;
    shop.counts(WAITING, 0).await;
}

#[handler]
async fn delegate(_: Mail, cx: &Context, _tx: AnyTx) -> Outcome<Mail> {
    let mediator = cx.mediator();
    tokio::spawn(async move { mediator.enqueue(Work(0)).await }).await.unwrap()?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_enqueues_while_a_handler_with_the_sqlite_writer_awaits_it() {
    let shop = Shop::sqlite().await;
    let node = ready(shop.app("shop", &World::open()).function(delegate)).await;
    node.mediator().send(mail(1, 1)).timeout(PATIENCE).await.unwrap();
    shop.has_done_once(1).await;
}
