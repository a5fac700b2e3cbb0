//! Tenants that use the same keys never meet.
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use convoke::{
    App, Caller, Command, Context, Event, Failure, Handled, Mediator, Outcome, Query, SendError, Tick,
    handlers,
    job::{JobErrorKind, JobState},
};
use convoke_testing::TestApp;
use futures_util::{FutureExt, StreamExt};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "tenants.open.v1", reply = String, idempotent)]
struct Open;

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "tenants.who.v1", reply = String)]
struct Who;

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "tenants.hold.v1", key = account)]
struct Hold {
    account: u8,
}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "tenants.checkout.v1", reply = String, idempotent)]
struct Checkout;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Event)]
#[event(name = "tenants.paid.v1", key = order)]
struct Paid {
    order: u8,
    cents: u32,
}

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "tenants.hook.v1", key = order)]
struct Hook {
    order: u8,
    fails: bool,
}

#[derive(Clone, Default)]
struct Shop {
    seen: Arc<Mutex<Vec<String>>>,
}

#[handlers]
impl Shop {
    #[handler]
    async fn open(&self, _: Open, cx: &Context) -> Outcome<Open> {
        cx.publish(Hook { order: 1, fails: false });
        Ok(cx.mediator().query(Who).await?)
    }

    #[handler]
    async fn who(&self, _: Who, cx: &Context) -> Outcome<Who> {
        Ok(cx.tenant()?.to_owned())
    }

    #[handler(exclusive = "account")]
    async fn hold(&self, _: Hold) -> Outcome<Hold> {
        sleep(Duration::from_secs(1)).await;
        Ok(())
    }

    #[handler]
    async fn checkout(&self, _: Checkout, cx: &Context) -> Outcome<Checkout> {
        Ok(match cx.wait::<Paid>(1, HOUR).await {
            Err(fault) if fault.is_cancelled() => "cancelled".to_owned(),
            paid => paid?.map_or("unpaid".to_owned(), |paid| format!("paid {}", paid.cents)),
        })
    }

    #[handler(group = "hooks", on_dead = "park")]
    async fn hook(&self, hook: Hook, cx: &Context) -> Handled {
        let tenant = cx.tenant()?;
        self.seen.lock().expect("no test panics with the lock").push(tenant.to_owned());
        if hook.fails { Err(Failure::poison("the hook is broken")) } else { Ok(()) }
    }

    #[handler(every = "24h")]
    async fn nightly(&self, _: Tick, cx: &Context) -> Handled {
        assert!(cx.tenant().is_err());
        cx.enqueue(Open).header("tenant", "acme");
        Ok(())
    }
}

impl Shop {
    fn app(&self) -> App {
        App::new("shop").tenant("Tenant").awaits::<Paid>().live::<Paid>().service(self.clone())
    }

    fn seen(&self) -> Vec<String> {
        self.seen.lock().expect("no test panics with the lock").clone()
    }
}

async fn start() -> (Shop, TestApp, [Mediator; 2]) {
    let shop = Shop::default();
    let app = TestApp::start(shop.app()).await;
    let tenants = ["acme", "globex"].map(|tenant| app.with_header("tenant", tenant));
    (shop, app, tenants)
}

async fn end_of(tenant: &Mediator) -> Option<String> {
    match tenant.job::<Checkout>("k").state().await.expect("the store is available") {
        JobState::Done(Ok(end)) => Some(end),
        _ => None,
    }
}

#[tokio::test(start_paused = true)]
async fn each_tenant_has_its_own_idempotency_keys_and_its_header_is_carried() {
    let (shop, app, [acme, globex]) = start().await;
    for (tenant, name, replayed) in
        [(&acme, "acme", false), (&globex, "globex", false), (&acme, "acme", true)]
    {
        let reply = tenant.send(Open).idempotency_key("k").detailed().await.unwrap();
        assert_eq!((&*reply.value, reply.replayed), (name, replayed));
        app.settled().await;
    }
    assert_eq!(shop.seen(), ["acme", "globex"]);
    assert_eq!(acme.query(Who).header("tenant", "initech").await.unwrap(), "initech");
}

#[tokio::test(start_paused = true)]
async fn a_request_without_a_valid_tenant_is_rejected_before_it_runs() {
    let (shop, app, _) = start().await;
    // A plain node calls its own handlers directly, where a test app encodes every message.
    let node = shop.app().start().await.unwrap();
    let long = "a".repeat(65);
    for mediator in [app.node().mediator(), node.mediator()] {
        for (tenant, cause) in
            [(None, "missing"), (Some(" "), "missing"), (Some("a/b"), "1 to 64"), (Some(&*long), "1 to 64")]
        {
            let mediator = tenant.map_or(mediator.clone(), |tenant| mediator.with_header("tenant", tenant));
            let errors = [
                mediator.send(Open).await.map(drop),
                mediator.query(Who).await.map(drop),
                mediator.enqueue(Open).await.map(drop),
                mediator.live::<Paid>("1").map(drop),
            ];
            for error in errors {
                let Err(SendError::Invalid(invalid)) = error else { panic!("{tenant:?}: {error:?}") };
                assert_eq!(invalid.violations[0].field, "header tenant");
                assert!(invalid.to_string().contains(cause), "{invalid}");
            }
            assert_eq!(
                mediator.job::<Open>("k").state().await.unwrap_err().kind(),
                JobErrorKind::InvalidTenant
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stored_messages_without_a_tenant_are_dead_lettered_with_the_cause() {
    let (shop, app, _) = start().await;
    let other = app.start_beside(App::new("other").node("other").discover_in(&[])).await;
    other.enqueue(Open).await.unwrap();
    other.publish(Hook { order: 1, fails: false }).await.unwrap();
    app.settled().await;
    let letters = app.dead_letters();
    assert_eq!((letters.len(), shop.seen().len()), (2, 0));
    assert!(letters.iter().all(|letter| letter.errors[0].contains("the tenant is missing")), "{letters:?}");
}

#[tokio::test(start_paused = true)]
async fn only_its_own_tenants_event_ends_a_wait() {
    let (_, app, [acme, globex]) = start().await;
    for tenant in [&acme, &globex] {
        tenant.enqueue(Checkout).idempotency_key("k").await.unwrap();
    }
    app.settled().await;
    app.publish(Paid { order: 1, cents: 1 }).await.unwrap();
    globex.publish(Paid { order: 1, cents: 2 }).await.unwrap();
    app.settled().await;
    assert_eq!((end_of(&acme).await, end_of(&globex).await.as_deref()), (None, Some("paid 2")));
    app.advance(2 * HOUR).await;
    assert_eq!(end_of(&acme).await.as_deref(), Some("unpaid"));
}

#[tokio::test(start_paused = true)]
async fn a_tenant_sees_and_cancels_only_its_own_job() {
    let (_, app, [acme, globex]) = start().await;
    acme.enqueue(Checkout).idempotency_key("k").await.unwrap();
    app.settled().await;
    assert_eq!(globex.job::<Checkout>("k").state().await.unwrap(), JobState::Unknown);
    assert_eq!(globex.job::<Checkout>("k").cancel().await.unwrap_err().kind(), JobErrorKind::Unknown);
    acme.job::<Checkout>("k").cancel().await.unwrap();
    app.settled().await;
    assert_eq!(end_of(&acme).await.as_deref(), Some("cancelled"));
}

#[tokio::test(start_paused = true)]
async fn operators_name_a_job_by_its_tenant_and_key() {
    let (_, app, [acme, globex]) = start().await;
    for tenant in [&acme, &globex] {
        tenant.enqueue(Checkout).idempotency_key("k").await.unwrap();
        app.settled().await;
    }
    let (jobs, name) = (app.jobs(), "tenants.checkout.v1");
    let page = jobs.waiting(None, 0, 10).await.unwrap();
    assert_eq!(page.workflows.iter().map(|job| &*job.key).collect::<Vec<_>>(), ["acme/k", "globex/k"]);
    assert!(jobs.report(name, "k").await.unwrap_err().to_string().contains("`TENANT/k`"));
    jobs.cancel(name, "globex/k").await.unwrap();
    app.settled().await;
    assert_eq!((end_of(&acme).await, end_of(&globex).await.as_deref()), (None, Some("cancelled")));
}

#[tokio::test(start_paused = true)]
async fn a_handler_is_bound_to_its_tenant_in_edition_2027_or_with_a_caller() {
    #[derive(Clone, Serialize, Deserialize, Command)]
    #[command(name = "tenants.withdraw.v1", reply = bool)]
    struct Withdraw(uuid::Uuid);

    #[convoke::handler]
    async fn withdraw(Withdraw(id): Withdraw, cx: &Context) -> Outcome<Withdraw> {
        Ok(cx.mediator().cancel(id).await?)
    }

    for (is_2027, has_caller) in [(false, false), (false, true), (true, false)] {
        let app = App::new("desk").tenant("tenant").function(withdraw);
        let app = TestApp::start(if is_2027 { app.edition(2027) } else { app }).await;
        let ann = Caller::new("ann").with_tenant("acme");
        let acme = if has_caller { app.with_caller(ann) } else { app.with_header("tenant", "acme") };
        for (owner, is_removed) in [("acme", true), ("globex", !is_2027 && !has_caller)] {
            let job =
                app.enqueue(Withdraw(uuid::Uuid::nil())).header("tenant", owner).after(HOUR).await.unwrap();
            assert_eq!(
                acme.send(Withdraw(job.id)).await.unwrap(),
                is_removed,
                "{owner}, {is_2027}, {has_caller}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_sender_of_an_event_without_a_tenant_gets_the_error_in_edition_2027() {
    #[derive(Clone, Serialize, Deserialize, Command)]
    #[command(name = "tenants.announce.v1")]
    struct Announce(String);

    #[convoke::handler]
    async fn announce(Announce(tenant): Announce, cx: &Context) -> Outcome<Announce> {
        cx.publish(Paid { order: 1, cents: 1 }).header("tenant", tenant);
        Ok(())
    }

    let app = TestApp::start(App::new("desk").edition(2027).tenant("tenant").function(announce)).await;
    assert!(matches!(app.publish(Paid { order: 1, cents: 2 }).await, Err(SendError::Invalid(_))));
    let acme = app.with_header("tenant", "acme");
    let staged = acme.send(Announce("a/b".to_owned())).await.unwrap_err();
    assert!(format!("{staged:?}").contains("cannot stage `tenants.paid.v1`"), "{staged:?}");
    acme.send(Announce("globex".to_owned())).await.unwrap();
    app.settled().await;
    assert_eq!(app.published::<Paid>(), [Paid { order: 1, cents: 1 }]);
}

#[tokio::test(start_paused = true)]
async fn an_exclusive_key_holds_up_only_its_own_tenant() {
    let (_, _app, [acme, globex]) = start().await;
    for (other, seconds) in [(&globex, 1), (&acme, 2)] {
        let (since, hold) = (Instant::now(), Hold { account: 1 });
        tokio::try_join!(acme.send(hold.clone()).into_future(), other.send(hold).into_future()).unwrap();
        assert_eq!(since.elapsed().as_secs(), seconds);
    }
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_parks_only_its_own_tenant_and_is_replayed_for_it() {
    let (shop, app, [acme, globex]) = start().await;
    for (tenant, fails) in [(&acme, true), (&acme, false), (&globex, false)] {
        tenant.publish(Hook { order: 1, fails }).await.unwrap();
        app.settled().await;
    }
    assert_eq!(shop.seen(), ["acme", "globex"]);
    let (letters, by) = (Mediator::dead_letters(&app).unwrap(), Instant::now() + HOUR);
    let page = letters.list(&Default::default(), 0, 1, by).await.unwrap();
    letters.replay(page.letters[0].number, by).await.unwrap();
    app.settled().await;
    assert_eq!(shop.seen(), ["acme", "globex", "acme"]);
}

#[tokio::test(start_paused = true)]
async fn a_schedule_has_no_tenant_and_can_act_for_one() {
    let (shop, app, _) = start().await;
    app.run_schedule("Shop::nightly").await;
    app.settled().await;
    assert_eq!((shop.seen(), app.dead_letters().len()), (vec!["acme".to_owned()], 0));
}

#[tokio::test(start_paused = true)]
async fn a_live_stream_has_one_tenants_events_of_one_key_and_ends_rather_than_skips() {
    let (_, app, [acme, globex]) = start().await;
    let (mut read, mut unread) = (acme.live::<Paid>("1").unwrap(), acme.live::<Paid>("1").unwrap());
    globex.publish(Paid { order: 1, cents: 999 }).await.unwrap();
    acme.publish(Paid { order: 2, cents: 999 }).await.unwrap();
    for cents in 0..257 {
        acme.publish(Paid { order: 1, cents }).await.unwrap();
        assert_eq!(read.next().await, Some(Paid { order: 1, cents }));
    }
    assert_eq!(unread.next().await, None);
    drop(unread);
    assert_eq!(read.next().now_or_never(), None);
    app.node().stop_notice().give();
    assert_eq!(read.next().await, None);
    assert!(acme.live::<Hook>("1").err().unwrap().to_string().contains("`.live::<..>()`"));
}

#[test]
fn a_tenant_header_that_cannot_work_fails_the_build() {
    for (app, cause) in [
        (App::new("a").tenant("tenant id"), "invalid header"),
        (App::new("a").tenant("convoke-tenant"), "reserved"),
        (App::new("a").tenant("tenant").tenant("org"), "two tenant headers"),
    ] {
        assert!(app.build().unwrap_err().to_string().contains(cause), "{cause}");
    }
}
