//! What `enqueue`, `cancel` and `state` answer is true of the job.
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use convoke::{
    App, Command, Context, Event, Failure, Invalid, Mediator, Message, Never, Node, Outcome, SendError,
    State, Stores,
    backend::{
        outbox::{OutboxCommit, OutboxStore, RelaySettings, SplitCommit},
        store::StoreError,
        transport::Transport,
    },
    handler,
    in_process::{InProcess, InProcessStores},
    job::{JobErrorKind, JobState},
    wiring::kind,
};
use convoke_testing::{
    eventually_within,
    hooks::{Call, Hooks, hooked_stores},
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep},
};

const SOON: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_hours(1);

/// Does what it says.
#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "office.task.v1", reply = String, idempotent, validate = Task::check)]
struct Task {
    what: String,
}

/// The same command in a version that validates nothing and takes any value.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct LaxTask {
    what: serde_json::Value,
}

impl Message for LaxTask {
    const NAME: &'static str = Task::NAME;
    type Kind = kind::Command;
    type Reply = String;
    type Error = Never;
}

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "office.signed.v1", key = form)]
struct Signed {
    form: String,
}

impl Task {
    fn check(&self) -> Result<(), Invalid> {
        if self.what.is_empty() { Err(Invalid::field("what", "must not be empty")) } else { Ok(()) }
    }
}

fn task(what: &str) -> Task {
    Task { what: what.to_owned() }
}

#[derive(Clone)]
struct Desk {
    begun: Arc<Mutex<Vec<String>>>,
    /// Each permit ends one `block`.
    gate: Arc<Semaphore>,
}

#[handler(concurrency = 1, timeout = "2m")]
async fn work(Task { what }: Task, cx: &Context, State(desk): State<Desk>) -> Outcome<Task> {
    desk.begun.lock().unwrap().push(what.clone());
    match &*what {
        "block" => desk.gate.acquire().await.unwrap().forget(),
        "postpone" => return Err(Failure::later(Duration::from_secs(30))),
        "retry" => return Err(Failure::later(Duration::from_secs(5))),
        "fail" => return Err(Failure::poison("no paper")),
        "export" => return Ok("x".repeat(300_000)),
        "stage" => {
            return Ok(cx.enqueue_after(HOUR, task("remind")).idempotency_key("staged").id().to_string());
        }
        "early" | "late" => {
            return Ok(match cx.wait::<Signed>(&what, HOUR).await {
                Err(fault) if fault.is_cancelled() => "cancelled".to_owned(),
                signed => signed?.map_or("expired", |_| "signed").to_owned(),
            });
        }
        _ => {}
    }
    Ok(what)
}

struct Office {
    node: Node,
    acme: Mediator,
    desk: Desk,
}

impl Office {
    async fn open(backends: impl FnOnce(App) -> App) -> Self {
        Self::without_handler(|app| backends(app.function(work))).await
    }

    async fn without_handler(backends: impl FnOnce(App) -> App) -> Self {
        let desk = Desk { begun: Arc::default(), gate: Arc::new(Semaphore::new(0)) };
        let app = App::new("office").tenant("tenant").state(desk.clone()).awaits::<Signed>();
        let node = backends(app).start().await.unwrap();
        node.ready(SOON).await.unwrap();
        Self { acme: node.mediator().with_header("tenant", "acme"), node, desk }
    }

    async fn in_process() -> Self {
        Self::open(|app| app).await
    }

    fn runs(&self, what: &str) -> usize {
        self.desk.begun.lock().unwrap().iter().filter(|begun| *begun == what).count()
    }

    /// Enqueues a task under its own name as the key, and waits for a state.
    async fn start(&self, what: &str, state: &str) {
        self.acme.enqueue(task(what)).idempotency_key(what).await.unwrap();
        self.reaches(what, state).await;
    }

    /// Waits until the job's state, as `Debug` prints it, contains this text.
    async fn reaches(&self, key: &str, wanted: &str) {
        eventually_within(SOON, wanted, async || {
            let state = format!("{:?}", self.acme.job::<Task>(key).state().await);
            if state.contains(wanted) { Ok(()) } else { Err(state) }
        })
        .await;
    }

    /// Occupies the handler's only slot.
    async fn block(&self) {
        let before = self.runs("block");
        self.acme.enqueue(task("block")).await.unwrap();
        eventually_within(SOON, "the slot is taken", async || self.runs("block") > before).await;
    }

    async fn cancels_a_job_that_waits_for_a_slot(&self) {
        self.block().await;
        self.start("mail", "Running").await;
        self.acme.job::<Task>("mail").cancel().await.unwrap();
        self.desk.gate.add_permits(1);
        self.reaches("mail", "before its handler began\", is_cancelled: true").await;
        assert_eq!(self.runs("mail"), 0);
    }

    async fn orders_events_and_cancellations(&self) {
        let sign = async |form: &str| self.acme.publish(Signed { form: form.to_owned() }).await.unwrap();
        self.start("early", "Waiting").await;
        self.start("late", "Waiting").await;
        self.block().await;
        sign("early").await;
        self.reaches("early", "Running").await; // its event is stored, and it waits for the slot
        for key in ["early", "late"] {
            self.acme.job::<Task>(key).cancel().await.unwrap();
        }
        sign("late").await;
        eventually_within(SOON, "both events are stored", async || {
            let reports = self.acme.as_operator().node_reports().await;
            let handlers = reports.iter().flat_map(|report| &report.handlers);
            handlers.filter(|handler| handler.message == "office.signed.v1").any(|handler| handler.runs >= 2)
        })
        .await;
        self.desk.gate.add_permits(1);
        self.reaches("early", r#"Done(Ok("signed"))"#).await;
        self.reaches("late", r#"Done(Ok("cancelled"))"#).await;
    }

    async fn cancels_every_delayed_copy(&self) {
        let globex = self.node.mediator().with_header("tenant", "globex");
        let remind = async |tenant: &Mediator, key: &str| {
            tenant.enqueue(task("remind")).idempotency_key(key).after(HOUR).await.unwrap()
        };
        let (first, foreign) = (remind(&self.acme, "k").await, remind(&globex, "k").await);
        let second = remind(&self.acme, "k").await;
        assert!(self.acme.cancel(second.id).await.unwrap());
        assert!(!self.acme.cancel(first.id).await.unwrap(), "the first copy was left");
        assert_eq!([first, foreign, second].map(|job| job.duplicate), [false, false, true]);
        assert!(globex.cancel(foreign.id).await.unwrap(), "another tenant's job was removed");

        let again = remind(&self.acme, "k").await;
        assert!(!again.duplicate && self.acme.cancel(again.id).await.unwrap(), "the key is free again");

        self.acme.enqueue(task("remind")).idempotency_key("ran").await.unwrap();
        self.reaches("ran", "Done").await;
        let late = remind(&self.acme, "ran").await;
        assert!(late.duplicate && !self.acme.cancel(late.id).await.unwrap(), "the job has run");
    }

    async fn moves_a_job(&self) {
        for new_delay in [HOUR / 2, HOUR * 2] {
            let (old, new) = (self.remind("moved", HOUR).await, self.remind("moved", new_delay).await);
            assert!(self.acme.cancel(old.id).await.unwrap());
            assert!(!self.acme.cancel(old.id).await.unwrap(), "the old time was left");
            assert!(self.acme.cancel(new.id).await.unwrap(), "the new time was removed too");
        }
    }

    async fn remind(&self, what: &str, delay: Duration) -> convoke::Enqueued {
        self.acme.enqueue(task(what)).idempotency_key(what).after(delay).await.unwrap()
    }

    async fn cancels_concurrent_copies(&self) {
        let due = std::time::SystemTime::now() + HOUR;
        let enqueue = |acme: Mediator| async move {
            acme.enqueue(task("storm")).idempotency_key("storm").at(due).await.unwrap()
        };
        let copies = (0..20).map(|_| enqueue(self.acme.clone())).collect::<JoinSet<_>>().join_all().await;
        assert_eq!(copies.iter().filter(|copy| !copy.duplicate).count(), 1);
        assert!(self.acme.cancel(copies[7].id).await.unwrap());
        for copy in copies {
            assert!(!self.acme.cancel(copy.id).await.unwrap(), "a copy was left");
        }
    }

    /// Dead-letters a job and stops. `client` has no handler, so a later copy stays due.
    async fn leaves_a_due_copy_to(self, client: &Self, broker: &dyn Transport) {
        self.start("fail", "GaveUp").await;
        self.node.stop().await;
        let late = client.remind("fail", HOUR).await;
        assert!(client.acme.cancel(late.id).await.unwrap(), "no other copy can run");

        client.remind("fail", Duration::from_secs(3)).await;
        let late = client.remind("fail", HOUR).await;
        eventually_within(SOON, "one copy is due", async || {
            broker.delayed(0, 100, Instant::now() + SOON).await.unwrap().commands.len() == 1
        })
        .await;
        assert!(!client.acme.cancel(late.id).await.unwrap(), "the due copy will run");
    }

    async fn rejects_another_payload(&self) {
        self.start("csv", "Done").await;
        let other = self.acme.enqueue(task("pdf")).idempotency_key("csv").await;
        assert!(matches!(other, Err(SendError::KeyReused)), "{other:?}");
        assert!(self.acme.enqueue(task("csv")).idempotency_key("csv").await.unwrap().duplicate);
        let globex = self.node.mediator().with_header("tenant", "globex");
        assert!(!globex.enqueue(task("pdf")).idempotency_key("csv").await.unwrap().duplicate);
    }

    async fn rejects_a_corrected_payload(&self) {
        self.start("fail", "GaveUp").await;
        let corrected = || self.acme.enqueue(task("corrected")).idempotency_key("fail");
        let rejected = corrected().await;
        assert!(matches!(rejected, Err(SendError::KeyReused)), "{rejected:?}");
        assert!(corrected().after(HOUR).await.unwrap().duplicate);
        assert!(!self.acme.enqueue(task("fail")).idempotency_key("fail").await.unwrap().duplicate);
        eventually_within(SOON, "the same payload runs again", async || self.runs("fail") == 2).await;
    }

    async fn reports_a_large_reply(&self) {
        self.start("export", "DoneWithoutReply").await;
        let report = self.acme.jobs().report("office.task.v1", "acme/export").await.unwrap();
        assert_eq!((&*report.state.to_string(), report.result, self.runs("export")), ("done", None, 1));
        let error = self.acme.send(task("export")).idempotency_key("export").await.unwrap_err().to_string();
        assert!(error.contains("has succeeded, but its reply was too large"), "{error}");
    }

    async fn reports_unreadable_jobs(&self) {
        for (key, what, error) in
            [("invalid", "".into(), "must not be empty"), ("odd", true.into(), "undecodable")]
        {
            self.acme.enqueue(LaxTask { what }).idempotency_key(key).await.unwrap();
            self.reaches(key, error).await;
            let report = self.acme.jobs().report("office.task.v1", &format!("acme/{key}")).await.unwrap();
            assert_eq!(report.state.to_string(), "dead-lettered");
            assert_eq!(self.acme.job::<Task>(key).cancel().await.unwrap_err().kind(), JobErrorKind::Finished);
            let globex = self.node.mediator().with_header("tenant", "globex");
            assert_eq!(globex.job::<Task>(key).state().await.unwrap(), JobState::Unknown);
            self.start(key, "Done").await; // a corrected command can use the key
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_cancelled_while_it_waits_for_a_slot_does_not_begin() {
    Office::in_process().await.cancels_a_job_that_waits_for_a_slot().await;
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_cancelled_between_two_runs_does_not_begin_again() {
    let office = Office::in_process().await;
    for (what, state) in [("postpone", "Retrying"), ("retry", "Running")] {
        office.start(what, state).await;
        office.acme.job::<Task>(what).cancel().await.unwrap();
        office.reaches(what, "is_cancelled: true").await;
        assert_eq!(office.runs(what), 1);
    }
}

#[handler(rate = "1/m")]
async fn work_slowly(Task { what }: Task, State(desk): State<Desk>) -> Outcome<Task> {
    desk.begun.lock().unwrap().push(what.clone());
    Ok(what)
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_backlog_frees_its_rate() {
    let office = Office::without_handler(|app| app.function(work_slowly)).await;
    office.start("first", "Done").await;
    for number in 0..10 {
        office.start(&number.to_string(), "Running").await;
        office.acme.job::<Task>(number).cancel().await.unwrap();
    }
    office.start("live", "Running").await;
    sleep(Duration::from_secs(150)).await; // the job that was first in line still takes its minute
    assert_eq!(*office.desk.begun.lock().unwrap(), ["first", "live"]);
}

#[tokio::test(start_paused = true)]
async fn only_an_event_from_before_the_cancellation_ends_a_wait() {
    Office::in_process().await.orders_events_and_cancellations().await;
}

#[tokio::test(start_paused = true)]
async fn an_event_goes_before_a_cancellation_by_a_release_that_stores_no_position() {
    let stores = Stores::with_outbox(InProcessStores::default());
    let office = Office::open(|app| app.stores(stores.clone())).await;
    let mut scopes = Vec::new();
    for what in ["early", "late"] {
        let id = office.acme.enqueue(task(what)).idempotency_key(what).await.unwrap().id;
        office.reaches(what, "Waiting").await;
        scopes.push((what, format!("convoke:job:{}:{id}", Task::NAME)));
    }
    office.block().await;
    office.acme.publish(Signed { form: "early".to_owned() }).await.unwrap();
    office.reaches("early", "Running").await;
    for (what, scope) in scopes {
        office.acme.job::<Task>(what).cancel().await.unwrap();
        // Renaming the field makes it absent.
        let (record, version) = stores.inbox.load(&scope).await.unwrap().unwrap();
        let (mut record, field) = (record.to_vec(), b"cancelled_after");
        let start = record.windows(field.len()).position(|name| name == field).unwrap();
        record[start] = b'_';
        stores.inbox.save(&scope, record.into(), Some(version)).await.unwrap();
    }
    office.desk.gate.add_permits(1);
    office.reaches("early", r#"Done(Ok("signed"))"#).await;
    office.reaches("late", r#"Done(Ok("cancelled"))"#).await;
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_delayed_job_removes_every_copy_with_its_key() {
    Office::in_process().await.cancels_every_delayed_copy().await;
}

#[tokio::test(start_paused = true)]
async fn cancelling_the_old_id_of_a_moved_job_leaves_its_new_time() {
    Office::in_process().await.moves_a_job().await;
}

#[tokio::test(start_paused = true)]
async fn one_of_concurrent_copies_is_new_and_cancelling_removes_all() {
    Office::in_process().await.cancels_concurrent_copies().await;
}

#[tokio::test(start_paused = true)]
async fn cancelling_returns_false_if_a_copy_of_a_dead_lettered_job_is_due() {
    let (bus, stores) = (InProcess::new(), Stores::with_outbox(InProcessStores::default()));
    let on_bus = |app: App| app.transport(bus.another_node()).stores(stores.clone());
    let client = Office::without_handler(|app| on_bus(app.node("client"))).await;
    Office::open(on_bus).await.leaves_a_due_copy_to(&client, &bus).await;
}

/// Fails every call while it is set.
#[derive(Default)]
struct StoreOutage(AtomicBool);

impl Hooks for StoreOutage {
    async fn store<T: Send>(&self, call: Call<'_, T>) -> Result<T, StoreError> {
        if self.0.load(Ordering::Relaxed) { Err(StoreError::unavailable("it is down")) } else { call.await }
    }
}

#[tokio::test(start_paused = true)]
async fn delayed_copies_are_listed_and_cancelled_while_the_store_is_down() {
    let outage = Arc::new(StoreOutage::default());
    let stores = hooked_stores(Stores::with_outbox(InProcessStores::default()), outage.clone());
    let office = Office::open(|app| app.stores(stores)).await;
    let first = office.remind("remind", HOUR).await;
    outage.0.store(true, Ordering::Relaxed);
    assert!(office.remind("remind", HOUR).await.duplicate);
    assert!(office.acme.cancel(first.id).await.unwrap());
    outage.0.store(false, Ordering::Relaxed);
    sleep(2 * HOUR).await;
    assert_eq!(office.runs("remind"), 0);
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_staged_job_removes_every_copy_with_its_key() {
    let office = Office::in_process().await;
    office.acme.send(task("stage")).await.unwrap();
    let second = office.acme.send(task("stage")).await.unwrap();
    assert!(office.acme.cancel(second.parse().unwrap()).await.unwrap());
    sleep(2 * HOUR).await;
    assert_eq!(office.runs("remind"), 0);
}

#[tokio::test(start_paused = true)]
async fn another_payload_under_the_key_of_a_finished_job_is_rejected() {
    Office::in_process().await.rejects_another_payload().await;
}

#[tokio::test(start_paused = true)]
async fn another_payload_under_the_key_of_a_dead_lettered_job_is_rejected() {
    Office::in_process().await.rejects_a_corrected_payload().await;
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_reply_is_too_large_to_store_is_done() {
    Office::in_process().await.reports_a_large_reply().await;
}

#[tokio::test(start_paused = true)]
async fn an_invalid_or_undecodable_job_is_reported_as_dead_lettered() {
    Office::in_process().await.reports_unreadable_jobs().await;
}

/// Counts the reads of records, and rejects commits with staged messages.
#[derive(Default)]
struct StrictStore(AtomicUsize);

impl Hooks for StrictStore {
    async fn load<T: Send>(&self, call: Call<'_, T>) -> Result<T, StoreError> {
        self.0.fetch_add(1, Ordering::Relaxed);
        call.await
    }

    async fn commit(
        &self,
        inner: &dyn OutboxStore,
        outbox: &RelaySettings,
        commit: OutboxCommit<'_>,
    ) -> Result<SplitCommit, StoreError> {
        if commit.rows.is_empty() {
            inner.commit_by_key(outbox, commit).await
        } else {
            Err(StoreError::refused("no rows"))
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_whose_commit_is_rejected_is_reported_as_dead_lettered() {
    let stores =
        hooked_stores(Stores::with_outbox(InProcessStores::default()), Arc::new(StrictStore::default()));
    Office::open(|app| app.stores(stores)).await.start("stage", "GaveUp").await;
}

#[tokio::test(start_paused = true)]
async fn a_job_that_starts_immediately_reads_no_record() {
    let hooks = Arc::new(StrictStore::default());
    let office = Office::open(|app| {
        app.stores(hooked_stores(Stores::with_outbox(InProcessStores::default()), hooks.clone()))
    })
    .await;
    let before = hooks.0.load(Ordering::Relaxed);
    office.start("mail", "Done").await;
    assert_eq!(hooks.0.load(Ordering::Relaxed), before);
}

#[tokio::test(start_paused = true)]
async fn relaying_a_staged_delayed_job_reads_no_record() {
    let hooks = Arc::new(RecordReads::default());
    let stores = hooked_stores(Stores::with_outbox(InProcessStores::default()), hooks.clone());
    let office = Office::open(|app| app.stores(stores)).await;
    let before = hooks.0.load(Ordering::Relaxed);
    let id = office.acme.send(task("stage")).await.unwrap().parse().unwrap();
    eventually_within(SOON, "it is relayed", async || office.acme.cancel(id).await.unwrap()).await;
    assert_eq!(hooks.0.load(Ordering::Relaxed), before);
}

#[derive(Default)]
struct RecordReads(AtomicUsize);

impl Hooks for RecordReads {
    async fn load<T: Send>(&self, call: Call<'_, T>) -> Result<T, StoreError> {
        self.0.fetch_add(1, Ordering::Relaxed);
        call.await
    }
}

#[cfg(all(unix, feature = "nats", feature = "redis", feature = "postgres", feature = "sqlite"))]
mod on_servers {
    use convoke::{
        BoxFuture,
        backend::transport::{Consume, ConsumeSpec, Incoming, NodeIdentity, Settled, Subscription},
        nats, redis,
        sql::{
            self, Tx,
            sqlx::{PgPool, Postgres, Sqlite, SqlitePool, postgres::PgPoolOptions},
        },
    };
    use convoke_testing::{
        hooks::hooked_transport,
        servers::{NatsServer, PostgresServer, RedisServer},
    };

    use super::*;

    impl Office {
        async fn answers_truly(&self) {
            self.cancels_a_job_that_waits_for_a_slot().await;
            self.orders_events_and_cancellations().await;
            self.cancels_every_delayed_copy().await;
            self.cancels_concurrent_copies().await;
            self.moves_a_job().await;
            self.rejects_another_payload().await;
            self.rejects_a_corrected_payload().await;
            self.reports_a_large_reply().await;
            self.reports_unreadable_jobs().await;
        }
    }

    async fn answers_are_true(stores: impl FnOnce(&nats::Transport) -> Stores) {
        let Some(server) = NatsServer::start_or_skip("the answers about jobs").await else { return };
        let transport = nats::Transport::connect(server.url()).await.unwrap();
        let office = Office::open(|app| app.stores(stores(&transport)).transport(transport)).await;
        office.answers_truly().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_answers_about_jobs_are_true_on_nats() {
        answers_are_true(|transport| transport.stores().into()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_answers_about_jobs_are_true_on_redis() {
        let Some(server) = RedisServer::start_or_skip("the answers about jobs").await else { return };
        let stores = redis::Stores::connect(server.url()).await.unwrap();
        answers_are_true(|_| stores.into()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_answers_about_jobs_are_true_on_postgres() {
        let postgres = PostgresServer::builder().option("fsync", "off");
        let Some(server) = postgres.start_or_skip("the answers about jobs").await else { return };
        let pool = PgPool::connect(&server.url()).await.unwrap();
        sql::Stores::migrate(&pool).await.unwrap();
        let stores = sql::Stores::connect(&pool).await.unwrap();
        answers_are_true(|_| stores.into()).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_answers_about_jobs_are_true_on_sqlite() {
        let (_folder, stores) = sqlite_stores().await;
        let office = Office::open(|app| app.stores(stores)).await;
        office.answers_truly().await;
    }

    async fn sqlite_stores() -> (tempfile::TempDir, sql::Stores<Sqlite>) {
        let folder = tempfile::tempdir().unwrap();
        let url = format!("sqlite://{}/office.db?mode=rwc", folder.path().display());
        let pool = SqlitePool::connect(&url).await.unwrap();
        sql::Stores::migrate(&pool).await.unwrap();
        (folder, sql::Stores::connect(&pool).await.unwrap())
    }

    #[handler]
    async fn revoke(_: Task, cx: &Context, _tx: Tx<Sqlite>) -> Outcome<Task> {
        let mediator = cx.mediator();
        let first = mediator.enqueue(task("remind")).idempotency_key("k").after(HOUR).await?;
        let second = mediator.enqueue(task("remind")).idempotency_key("k").after(HOUR).await?;
        let cancelled = [mediator.cancel(second.id).await?, mediator.cancel(first.id).await?];
        Ok(format!("duplicate: {}, cancelled: {cancelled:?}", second.duplicate))
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_handler_that_holds_the_sqlite_writer_enqueues_and_cancels_delayed_copies() {
        let (_folder, stores) = sqlite_stores().await;
        let office =
            Office::without_handler(|app| app.state(stores.clone()).stores(stores).function(revoke)).await;
        assert_eq!(
            office.acme.send(task("revoke")).await.unwrap(),
            "duplicate: true, cancelled: [true, false]"
        );
    }

    #[handler(timeout = "2m")]
    async fn book(Task { what }: Task, State(desk): State<Desk>, _tx: Tx<Postgres>) -> Outcome<Task> {
        desk.begun.lock().unwrap().push(what.clone());
        Ok(what)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_job_that_is_cancelled_while_it_waits_for_its_transaction_does_not_begin() {
        let postgres = PostgresServer::builder().option("fsync", "off");
        let Some(server) = postgres.start_or_skip("a cancelled transaction").await else { return };
        let pool = PgPoolOptions::new().max_connections(2).connect(&server.url()).await.unwrap();
        sql::Stores::migrate(&pool).await.unwrap();
        let stores = sql::Stores::connect(&pool).await.unwrap();
        let office =
            Office::without_handler(|app| app.state(stores.clone()).stores(stores).function(book)).await;
        let all_connections = (pool.acquire().await.unwrap(), pool.acquire().await.unwrap());
        office.start("mail", "Running").await;
        office.acme.job::<Task>("mail").cancel().await.unwrap();
        drop(all_connections);
        office.reaches("mail", "before its handler began\", is_cancelled: true").await;
        assert_eq!(office.runs("mail"), 0);
    }

    /// A client whose `cancel` purges one subject, as that of release 0.1.2 does.
    async fn plain_client(server: &NatsServer) -> nats::Transport {
        let client = nats::Transport::connect(server.url()).await.unwrap();
        let (service, node) = ("plain".into(), "plain".into());
        client.open(&NodeIdentity { namespace: "convoke".into(), service, node }).await.unwrap();
        client
    }

    async fn on_nats(server: &NatsServer) -> impl FnOnce(App) -> App + use<> {
        let transport = nats::Transport::connect(server.url()).await.unwrap();
        |app: App| app.stores(transport.stores()).transport(transport)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn cancelling_returns_false_if_a_copy_of_a_dead_lettered_job_is_due_on_nats() {
        let Some(server) = NatsServer::start_or_skip("a due copy").await else { return };
        let (worker, backends) = (Office::open(on_nats(&server).await).await, on_nats(&server).await);
        let client = Office::without_handler(|app| backends(app.node("client"))).await;
        worker.leaves_a_due_copy_to(&client, &plain_client(&server).await).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_marker_of_a_copy_is_removed_with_it_and_takes_no_place_of_a_delayed_job() {
        let Some(server) = NatsServer::start_or_skip("markers").await else { return };
        let config = nats::Config::new(server.url()).jobs(|jobs| jobs.scheduled_max = 3);
        let transport = nats::Transport::connect_with(config).await.unwrap();
        let office = Office::open(|app| app.stores(transport.stores()).transport(transport)).await;
        let client = nats::async_nats::connect(server.url()).await.unwrap();
        let parked = nats::async_nats::jetstream::new(client).get_stream("CONVOKE_PARKED").await.unwrap();
        let markers = async || parked.get_info().await.unwrap().state.messages;

        let first = office.remind("cancelled", HOUR).await;
        office.remind("cancelled", HOUR).await;
        assert_eq!(markers().await, 2);
        office.remind("handled", Duration::from_secs(2)).await;
        assert!(office.acme.cancel(first.id).await.unwrap());
        office.reaches("handled", "Done").await;
        eventually_within(SOON, "no marker is left", async || markers().await == 0).await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_release_that_knows_no_markers_cancels_a_copy_by_its_id() {
        let Some(server) = NatsServer::start_or_skip("markers").await else { return };
        let office = Office::open(on_nats(&server).await).await;
        let first = office.remind("remind", HOUR).await;
        assert!(plain_client(&server).await.cancel(first.id, Instant::now() + SOON).await.unwrap());
        let second = office.remind("remind", HOUR).await;
        assert!(office.acme.cancel(second.id).await.unwrap(), "the leftover marker counts as a due copy");
    }

    /// Never settles a job, like a node that crashes.
    struct Crashing;

    impl Consume for Crashing {
        fn consume(&self, _: Incoming) -> BoxFuture<'static, Settled> {
            Box::pin(async { panic!("this job ends whoever takes it") })
        }
    }

    impl Hooks for Crashing {
        fn consumer(&self, spec: &ConsumeSpec, consume: Arc<dyn Consume>) -> Arc<dyn Consume> {
            if spec.subscription == Subscription::Jobs { Arc::new(Self) } else { consume }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_job_at_the_delivery_limit_is_reported_as_dead_lettered() {
        let Some(server) = NatsServer::start_or_skip("the delivery limit").await else { return };
        let config = nats::Config::new(server.url()).ack_wait(Duration::from_millis(300)).deliveries_max(2);
        let transport = nats::Transport::connect_with(config).await.unwrap();
        let backends = |app: App| {
            app.stores(transport.stores()).transport(hooked_transport(transport, Arc::new(Crashing)))
        };
        Office::open(backends).await.start("mail", "never acknowledged").await;
    }
}
