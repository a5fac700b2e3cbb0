//! Jobs of a program for 0.1.2 that has SQLite, no NATS and no edition.
use std::{error::Error, time::Duration};

use convoke::{
    App, Command, Outcome, State, handler,
    sql::{
        self,
        sqlx::{SqlitePool, query},
    },
};
use serde::{Deserialize, Serialize};
use tokio::{sync::mpsc, time::timeout};

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Clone, PartialEq, Serialize, Deserialize, Command)]
#[command(name = "post.mail.v1")]
struct Mail {
    body: String,
    #[serde(skip)]
    sender: String,
}

#[handler]
async fn deliver(mail: Mail, State(delivered): State<mpsc::UnboundedSender<Mail>>) -> Outcome<Mail> {
    let _ = delivered.send(mail);
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = std::env::temp_dir().join(format!("convoke-post-{}", uuid::Uuid::now_v7()));
    std::fs::create_dir(&folder)?;
    let pool = SqlitePool::connect(&format!("sqlite://{}/post.db?mode=rwc", folder.display())).await?;
    sql::Stores::migrate(&pool).await?;
    query("CREATE TABLE orders (number BIGINT)").execute(&pool).await?;
    let (sender, mut delivered) = mpsc::unbounded_channel::<Mail>();
    let app = App::new("post").stores(sql::Stores::connect(&pool).await?).state(sender).function(deliver);
    let node = app.start().await?;
    let mediator = node.mediator();
    let mail = |bytes, sender: &str| Mail { body: "x".repeat(bytes), sender: sender.to_owned() };
    let mut next = async || timeout(Duration::from_secs(30), delivered.recv()).await;

    mediator.enqueue(mail(1, "ann")).await?;
    assert!(next().await? == Some(mail(1, "ann")), "a skipped field reaches the handler");

    mediator.enqueue(mail(2 << 20, "")).await?;
    assert!(next().await? == Some(mail(2 << 20, "")), "a job of 2 MiB runs");

    let mut tx = pool.begin().await?;
    query("INSERT INTO orders VALUES (1)").execute(&mut *tx).await?;
    mediator.enqueue(mail(3, "")).await?;
    tx.commit().await?;
    assert!(next().await? == Some(mail(3, "")), "a job from inside the program's transaction runs");

    let old = mediator.enqueue(mail(4, "")).idempotency_key("moved").after(HOUR).await?;
    let new = mediator.enqueue(mail(4, "")).idempotency_key("moved").after(2 * HOUR).await?;
    assert!(mediator.cancel(old.id).await?);
    assert!(mediator.cancel(new.id).await?, "cancelling a job's old time leaves its new one");

    node.stop().await;
    Ok(std::fs::remove_dir_all(folder)?)
}
