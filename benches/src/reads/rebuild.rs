//! The rebuild of a projection on Postgres with one upsert per event, next to a bare sqlx loop with the same batches.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use convoke::{
    App, Handled, Mediator, Node, OrFault as _, State, handler, nats,
    projection::ProjectionAdmin,
    sql::{
        Stores, Tx,
        sqlx::{self, PgConnection, PgPool, Postgres},
    },
};
use convoke_testing::servers::{NatsServer, PostgresServer};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

use super::{Deposited, deposit};
use crate::{
    BoxError, Plan,
    node_runtime::{Flavor, NodeRuntime},
    report::{Goal, Report, Unit, number},
    rounds::{self, Sample, Side},
};

const RATIO_MIN: f64 = 0.7;
/// The events in a full batch of a projection.
const BATCH: u32 = 256;
const PROJECTION: &str = "balances.v1";
const BUILT_WITHIN: Duration = Duration::from_mins(10);

/// A service whose events are stored, in the stream or only in its history.
#[derive(Clone)]
struct Source {
    service: &'static str,
    pool: PgPool,
    stores: Stores<Postgres>,
    nats_url: String,
    events: u32,
}

/// The progress of one rebuild, as its handler sees it.
#[derive(Debug, Default)]
struct Progress {
    began: OnceLock<Instant>,
    reached_end: Notify,
}

async fn upsert(connection: &mut PgConnection, event: &Deposited) -> Result<(), sqlx::Error> {
    let upsert = "INSERT INTO balances (account, cents) VALUES ($1, $2)
        ON CONFLICT (account) DO UPDATE SET cents = balances.cents + excluded.cents";
    sqlx::query(upsert)
        .bind(i64::from(event.account))
        .bind(i64::from(event.cents))
        .execute(connection)
        .await
        .map(drop)
}

/// The last event has no cents.
#[handler(projection = "balances.v1")]
async fn book(event: Deposited, mut tx: Tx<Postgres>, State(progress): State<Arc<Progress>>) -> Handled {
    progress.began.get_or_init(Instant::now);
    upsert(&mut tx, &event).await.or_fault()?;
    if event.cents == 0 {
        progress.reached_end.notify_one();
    }
    Ok(())
}

fn admin(mediator: &Mediator) -> Result<ProjectionAdmin, BoxError> {
    Ok(mediator.projections().ok_or("the stores have no projections")?)
}

pub(crate) fn run(plan: &Plan, report: &mut Report) -> Result<(), BoxError> {
    let place = NodeRuntime::new(Flavor::MultiThread)?;
    let postgres = place.run(PostgresServer::start())?;
    let brokers = [place.run(NatsServer::start())?, place.run(NatsServer::start())?];
    let events = (plan.backlog / 10).next_multiple_of(BATCH);
    let stream = place.run(Source::in_stream(postgres.url(), brokers[0].url(), events))?;
    let history = place.run(stream.clone().in_history(brokers[1].url()))?;
    let sides = vec![
        Side::new("from the stream", |_| place.run(stream.clone().rebuild())),
        Side::new("a bare sqlx loop", |_| place.run(stream.clone().bare_loop())),
        Side::new("from the history", |_| place.run(history.clone().rebuild())),
    ];
    let sides = rounds::run(&plan.with_goal_rounds(), sides)?;
    let title = format!("a rebuild of {} events on Postgres", number(events.into(), 0));
    report.table(&title, Unit { name: "events/s, higher is better", decimals: 0 }, &sides);
    report.ratio(&sides[0], &sides[1], Goal::AtLeast(RATIO_MIN));
    report.ratio(&sides[2], &sides[1], Goal::AtLeast(RATIO_MIN));
    Ok(())
}

impl Source {
    async fn in_stream(postgres_url: String, nats_url: String, events: u32) -> Result<Self, BoxError> {
        let pool = PgPool::connect(&postgres_url).await?;
        sqlx::query("CREATE TABLE balances (account BIGINT PRIMARY KEY, cents BIGINT NOT NULL)")
            .execute(&pool)
            .await?;
        Stores::migrate(&pool).await?;
        let source =
            Self { service: "in-stream", stores: Stores::connect(&pool).await?, pool, nats_url, events };
        source.publish(|app| app).await?;
        Ok(source)
    }

    async fn in_history(self, nats_url: String) -> Result<Self, BoxError> {
        let source = Self { service: "in-history", nats_url, ..self };
        source.publish(App::keeps::<Deposited>).await?;
        let transport = nats::Transport::connect(&source.nats_url).await?;
        transport.reach(BUILT_WITHIN).await?;
        transport.jetstream().get_stream("CONVOKE_EVENTS").await?.purge().await?;
        Ok(source)
    }

    async fn publish(&self, with: impl FnOnce(App) -> App) -> Result<(), BoxError> {
        let node = self.start(with).await?;
        let mediator = node.mediator();
        deposit(mediator.clone(), self.events - 1).await?;
        mediator.publish(Deposited { account: 0, cents: 0 }).await?;
        self.applied_all(&mediator).await?;
        node.stop().await;
        Ok(())
    }

    async fn start(&self, with: impl FnOnce(App) -> App) -> Result<Node, BoxError> {
        let app = App::new(self.service).node("n1").discover_in(&[]).stores(self.stores.clone());
        let app =
            with(app.state(self.stores.clone())).transport(nats::Transport::connect(&self.nats_url).await?);
        let node = app.start().await?;
        node.ready(BUILT_WITHIN).await?;
        Ok(node)
    }

    /// Measures from the first event's handler to the commit of the last one.
    async fn rebuild(self) -> Result<Sample, BoxError> {
        self.clear().await?;
        let progress = Arc::new(Progress::default());
        let node = self.start(|app| app.state(Arc::clone(&progress)).function(book)).await?;
        timeout(BUILT_WITHIN, progress.reached_end.notified()).await?;
        let mediator = node.mediator();
        self.applied_all(&mediator).await?;
        let took = progress.began.get().ok_or("no event was applied")?.elapsed();
        node.stop().await;
        admin(&mediator)?.forget(PROJECTION).await?;
        self.checked(took, self.events - 1).await
    }

    /// Waits until each of the service's projections has committed every event.
    async fn applied_all(&self, mediator: &Mediator) -> Result<(), BoxError> {
        let (admin, by) = (admin(mediator)?, Instant::now() + BUILT_WITHIN);
        while Instant::now() < by {
            let projections = admin.list().await?;
            if projections.iter().all(|one| one.has_caught_up && one.applied == u64::from(self.events)) {
                return Ok(());
            }
            sleep(Duration::from_millis(1)).await;
        }
        Err("a projection did not apply all events in time".into())
    }

    async fn bare_loop(self) -> Result<Sample, BoxError> {
        self.clear().await?;
        let began = Instant::now();
        for first in (0..self.events).step_by(BATCH as usize) {
            let mut transaction = self.pool.begin().await?;
            for number in first..first + BATCH {
                upsert(&mut transaction, &Deposited::number(number)).await?;
            }
            transaction.commit().await?;
        }
        self.checked(began.elapsed(), self.events).await
    }

    async fn clear(&self) -> Result<(), BoxError> {
        Ok(sqlx::query("TRUNCATE balances").execute(&self.pool).await.map(drop)?)
    }

    /// Returns the throughput, if the table has the expected sum.
    async fn checked(&self, took: Duration, cents: u32) -> Result<Sample, BoxError> {
        let sum: i64 =
            sqlx::query_scalar("SELECT sum(cents)::bigint FROM balances").fetch_one(&self.pool).await?;
        if sum != i64::from(cents) {
            return Err(format!("the table has {sum} cents instead of {cents}").into());
        }
        Ok(Sample::new(f64::from(self.events) / took.as_secs_f64()))
    }
}
