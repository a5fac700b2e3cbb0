//! Two tenants with two users each use the same keys, and try every handle and route on each other's work.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher},
    time::Duration,
};

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    response::Response,
    routing::{get, post},
};
use convoke::{
    App, Caller, Command, Context, Event, Failure, Mediator, Outcome,
    dead_letter::{DeadLetterFilter, ReplayOutcome},
    handler,
    job::JobState,
    report::JobAdminErrorKind,
};
use convoke_axum::{ProblemDetails, authenticate, command, enqueue, event_stream, job};
use convoke_testing::{SEED_VARIABLE, TestApp};
use futures_util::{FutureExt, StreamExt, stream::BoxStream};
use http::{StatusCode, request::Parts};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tower::ServiceExt;
use uuid::Uuid;

use super::client::{json, send};

const HOUR: Duration = Duration::from_secs(3600);
const CHECKOUT: &str = "isolation.checkout.v1";
/// Both tenants have users of the same names.
const USERS: [(&str, &str); 4] = [("acme", "ann"), ("acme", "bob"), ("globex", "ann"), ("globex", "bob")];

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "isolation.who.v1", reply = String, idempotent)]
struct Who {}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "isolation.checkout.v1", idempotent)]
struct Checkout;

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "isolation.break.v1")]
struct Break;

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "isolation.paid.v1", key = order)]
struct Paid {
    order: u8,
}

#[handler]
async fn who(_: Who, cx: &Context) -> Outcome<Who> {
    Ok(format!("{} {}", cx.tenant()?, cx.mediator().caller().expect("a caller").id()))
}

#[handler]
async fn checkout(_: Checkout, cx: &Context) -> Outcome<Checkout> {
    match cx.wait::<Paid>(1, HOUR).await {
        Err(fault) if !fault.is_cancelled() => Err(fault.into()),
        _ => Ok(()),
    }
}

#[handler]
async fn broken(_: Break) -> Outcome<Break> {
    Err(Failure::poison("it is broken"))
}

async fn payments(State(mediator): State<Mediator>) -> Result<Response, ProblemDetails> {
    Ok(event_stream(mediator.live::<Paid>("2")?))
}

async fn sign_in(request: Parts) -> Result<Caller, ProblemDetails> {
    let (tenant, user) =
        request.headers["x-user"].to_str().expect("it works").split_once(' ').expect("it works");
    Ok(Caller::new(user).with_tenant(tenant))
}

/// A user, or a whole tenant.
struct Actor {
    tenant: &'static str,
    user: Option<&'static str>,
    mediator: Mediator,
    payments: BoxStream<'static, ()>,
}

impl Actor {
    fn owns(&self, work: &Work) -> bool {
        self.tenant == work.tenant && self.user.is_none_or(|user| user == work.user)
    }
}

/// What one user has in the service.
struct Work {
    tenant: &'static str,
    user: &'static str,
    /// The key of its workflow, as operators see it.
    workflow: String,
    delayed: Uuid,
    letter: u64,
    is_waiting: bool,
    is_delayed: bool,
    has_letter: bool,
}

#[derive(Debug, Clone, Copy, Hash)]
enum Action {
    List,
    Inspect,
    CancelWorkflow,
    CancelDelayed,
    DiscardLetter,
    Operate,
    Repeat,
    Publish,
}

struct World {
    app: TestApp,
    router: Router,
    actors: Vec<Actor>,
    works: Vec<Work>,
}

async fn letters_of(mediator: &Mediator) -> BTreeSet<u64> {
    let (letters, all) = (mediator.dead_letters().expect("it works"), DeadLetterFilter::all());
    let page = letters.list(&all, 0, 100, Instant::now() + HOUR).await.expect("it works");
    page.letters.iter().map(|stored| stored.number).collect()
}

async fn workflows_of(mediator: &Mediator) -> BTreeSet<String> {
    let page = mediator.jobs().waiting(None, 0, 100).await.expect("it works");
    page.workflows.into_iter().map(|job| job.key).collect()
}

fn get_as(name: &str, path: &str) -> Request {
    Request::get(path).header("x-user", name).body(Body::empty()).expect("it works")
}

fn post_as(name: &str, path: &str, key: &str) -> Request {
    json(Request::post(path).header("x-user", name).header("idempotency-key", key), "{}")
}

impl World {
    async fn start() -> Self {
        let app = App::new("isolation").tenant("tenant").awaits::<Paid>().live::<Paid>();
        let app = TestApp::start(app.function(who).function(checkout).function(broken)).await;
        let router = Router::new()
            .route("/who", post(command::<Who>()))
            .route("/jobs", post(enqueue::<Who>()))
            .route("/jobs/{key}", get(job::<Who>()))
            .route("/payments", get(payments))
            .route_layer(authenticate(sign_in))
            .with_state(app.node().mediator());
        let mut world = Self { app, router, actors: Vec::new(), works: Vec::new() };
        for (tenant, user) in USERS {
            world.add_user(tenant, user).await;
        }
        for tenant in ["acme", "globex"] {
            let mediator = world.app.with_header("tenant", tenant);
            let payments = mediator.live::<Paid>("2").expect("it works").map(drop).boxed();
            world.actors.push(Actor { tenant, user: None, mediator, payments });
        }
        world
    }

    async fn add_user(&mut self, tenant: &'static str, user: &'static str) {
        let (mediator, name) =
            (self.app.with_caller(Caller::new(user).with_tenant(tenant)), format!("{tenant} {user}"));
        let known = workflows_of(&self.app).await;
        mediator.enqueue(Checkout).idempotency_key("k").await.expect("it works");
        mediator.enqueue(Break).await.expect("it works");
        let delayed =
            mediator.enqueue(Who {}).idempotency_key("later").after(HOUR).await.expect("it works").id;
        let accepted = send(&self.router, post_as(&name, "/jobs", &format!("{tenant}-{user}"))).await;
        assert_eq!(accepted.status, StatusCode::ACCEPTED);
        self.app.settled().await;
        let workflow =
            workflows_of(&self.app).await.difference(&known).next().expect("a new workflow").clone();
        let letter = letters_of(&self.app).await.pop_last().expect("a dead letter");
        self.works.push(Work {
            tenant,
            user,
            workflow,
            delayed,
            letter,
            is_waiting: true,
            is_delayed: true,
            has_letter: true,
        });
        let live = self.router.clone().oneshot(get_as(&name, "/payments")).await.expect("it works");
        let has_data =
            |chunk: Result<axum::body::Bytes, _>| async { chunk.ok()?.starts_with(b"data").then_some(()) };
        let payments = live.into_body().into_data_stream().filter_map(has_data).boxed();
        self.actors.push(Actor { tenant, user: Some(user), mediator, payments });
    }

    async fn check_lists(&self, mediator: &Mediator, owns: impl Fn(&Work) -> bool) {
        let own = || self.works.iter().filter(|work| owns(work));
        let waiting = own().filter(|work| work.is_waiting).map(|work| work.workflow.clone());
        assert_eq!(workflows_of(mediator).await, waiting.collect());
        assert_eq!(
            letters_of(mediator).await,
            own().filter(|work| work.has_letter).map(|work| work.letter).collect()
        );
    }

    async fn inspect(&self, actor: &Actor, work: &Work) {
        let (mediator, owns) = (&actor.mediator, actor.owns(work));
        assert_eq!(mediator.jobs().report(CHECKOUT, &work.workflow).await.is_ok(), owns);
        let (_, stored_key) = work.workflow.split_once('/').expect("it works");
        assert_eq!(
            mediator.job::<Checkout>(stored_key).state().await.expect("it works") != JobState::Unknown,
            owns
        );
        let (letters, by) = (mediator.dead_letters().expect("it works"), Instant::now() + HOUR);
        assert_eq!(letters.show(work.letter, by).await.expect("it works").is_some(), owns && work.has_letter);
        if !owns {
            assert!(!letters.replay(work.letter, by).await.expect("it works"));
            assert_eq!(
                letters.replay_on(work.letter, None, by).await.expect("it works"),
                ReplayOutcome::NotFound
            );
            assert!(mediator.job::<Checkout>(stored_key).cancel().await.is_err());
        }
        let Some(user) = actor.user else { return };
        let request =
            get_as(&format!("{} {user}", actor.tenant), &format!("/jobs/{}-{}", work.tenant, work.user));
        let expected = if owns { StatusCode::OK } else { StatusCode::NOT_FOUND };
        assert_eq!(send(&self.router, request).await.status, expected);
    }

    async fn act(&mut self, actor: usize, work: usize, action: Action) {
        let (actor, index, work) = (&self.actors[actor], work, &self.works[work]);
        let (mediator, owns) = (&actor.mediator, actor.owns(work));
        match action {
            Action::List => self.check_lists(mediator, |work| actor.owns(work)).await,
            Action::Inspect => self.inspect(actor, work).await,
            Action::CancelWorkflow => {
                assert_eq!(
                    mediator.jobs().cancel(CHECKOUT, &work.workflow).await.is_ok(),
                    owns && work.is_waiting
                );
                self.works[index].is_waiting &= !owns;
            }
            Action::CancelDelayed => {
                assert_eq!(mediator.cancel(work.delayed).await.expect("it works"), owns && work.is_delayed);
                self.works[index].is_delayed &= !owns;
            }
            Action::DiscardLetter => {
                let discarded = mediator
                    .dead_letters()
                    .expect("it works")
                    .discard(work.letter, Instant::now() + HOUR)
                    .await;
                assert_eq!(discarded.expect("it works"), owns && work.has_letter);
                self.works[index].has_letter &= !owns;
            }
            Action::Operate => {
                let errors = [
                    mediator.pauses().pause("who", "").await.map(drop),
                    mediator.pauses().resume("who").await.map(drop),
                    mediator.pauses().list().await.map(drop),
                    mediator.jobs().run_schedule("nightly", Uuid::nil()).await.map(drop),
                ];
                assert_eq!(
                    errors.map(|error| error.expect_err("it is forbidden").kind()),
                    [JobAdminErrorKind::Forbidden; 4]
                );
                assert!(mediator.node_reports().await.is_empty());
                assert!(mediator.as_operator().pauses().list().await.expect("it works").is_empty());
            }
            Action::Repeat => {
                let Some(user) = actor.user else { return };
                let name = format!("{} {user}", actor.tenant);
                assert_eq!(mediator.send(Who {}).idempotency_key("sent").await.expect("it works"), name);
                assert_eq!(send(&self.router, post_as(&name, "/who", "posted")).await.json(), name.as_str());
            }
            // A tenant's users share its events.
            Action::Publish => {
                let tenant = actor.tenant;
                mediator.publish(Paid { order: 2 }).await.expect("it works");
                self.app.settled().await;
                for reader in &mut self.actors {
                    assert_eq!(
                        reader.payments.next().now_or_never(),
                        (reader.tenant == tenant).then_some(Some(()))
                    );
                }
            }
        }
        self.app.settled().await;
        self.check_lists(&self.app, |_| true).await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_tenant_or_user_sees_or_changes_what_is_anothers() {
    use Action::{CancelDelayed, CancelWorkflow, DiscardLetter, Inspect, List, Operate, Publish, Repeat};
    let seed = std::env::var(SEED_VARIABLE)
        .map_or(Uuid::now_v7().as_u64_pair().1, |seed| seed.parse().expect("it works"));
    println!("to repeat: {SEED_VARIABLE}={seed} cargo test no_tenant_or_user_sees");
    let mut world = World::start().await;
    let actions = [List, Inspect, CancelWorkflow, CancelDelayed, DiscardLetter, Operate, Repeat, Publish];
    let pairs = (0..world.actors.len()).flat_map(|actor| (0..USERS.len()).map(move |work| (actor, work)));
    let mut steps: Vec<_> =
        pairs.flat_map(|(actor, work)| actions.map(|action| (actor, work, action))).collect();
    steps.sort_by_key(|step| BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, *step)));
    for (actor, work, action) in steps {
        println!("actor {actor}, work {work}: {action:?}");
        world.act(actor, work, action).await;
    }
}
