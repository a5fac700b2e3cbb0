//! What the manual of 84001220 promises a program, with and without the edition.
use std::{
    io,
    sync::{Arc, Mutex, atomic::{AtomicBool, Ordering::SeqCst}},
    time::Duration,
};

use convoke::{
    App, BatchContext, Caller, Command, Context, Event, Failure, GroupStart, Handled, Outcome, SendError, State, handler,
    behavior::{Behavior, Delivered, Delivery, Next},
    job::JobState,
};
use convoke_testing::TestApp;
use serde::{Deserialize, Serialize};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Clone, Default)]
struct Provider { calls: Arc<Mutex<Vec<String>>>, is_down: Arc<AtomicBool> }

impl Provider {
    fn call(&self, what: String) -> io::Result<()> {
        self.calls.lock().unwrap().push(what);
        if self.is_down.load(SeqCst) { Err(io::Error::other("the provider is down")) } else { Ok(()) }
    }

    fn take(&self) -> Vec<String> {
        let mut calls = std::mem::take(&mut *self.calls.lock().unwrap());
        calls.sort();
        calls
    }
}

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "till.refund.v1", reply = String, idempotent)]
struct Refund { order: u32 }

#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "till.refunded.v1", key = order)]
struct Refunded { order: u32 }

#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "till.print.v1", key = order, idempotent)]
struct Print { order: u32 }

#[handler]
async fn refund(Refund { order }: Refund, cx: &Context, caller: Caller) -> Outcome<Refund> {
    caller.require("billing")?;
    cx.publish(Refunded { order });
    Ok(format!("{} {}", caller.id(), uuid::Uuid::now_v7()))
}

#[handler(group = "mail")]
async fn mail(event: Refunded, cx: &Context, State(provider): State<Provider>) -> Handled {
    Ok(provider.call(format!("mail {} {}", event.order, cx.caller().as_ref().map_or("-", Caller::id)))?)
}

#[handler(group = "search")]
async fn index(events: &[Refunded], cx: &BatchContext, State(provider): State<Provider>) -> Handled {
    assert_eq!(cx.ids().count(), events.len());
    if events.iter().any(|event| event.order == 13) {
        return Err(Failure::poison(io::Error::other("broken on purpose")));
    }
    for event in events {
        provider.call(format!("index {} {}", cx.tenant()?, event.order))?;
    }
    Ok(())
}

#[handler(unordered)]
async fn print(cmd: Print, State(provider): State<Provider>) -> Outcome<Print> {
    Ok(provider.call(format!("print {}", cmd.order))?)
}

#[handler]
async fn print_in_any_order(_: Print) -> Outcome<Print> {
    Ok(())
}

struct PassOn;

impl Behavior for PassOn {
    const ACCEPTS_BATCHES: bool = true;

    async fn around(&self, delivery: Delivery, next: Next<'_>) -> Delivered {
        next.run(delivery).await
    }
}

fn clerk(id: &str) -> Caller {
    Caller::new(id).with_tenant("acme").with_roles(["billing"])
}

struct Till { has_edition: bool, provider: Provider }

impl Till {
    fn app(&self) -> App {
        let app = App::new("till").state(self.provider.clone());
        if self.has_edition { app.edition(2027) } else { app }
    }

    async fn callers_have_their_own_keys_and_travel_with_events(&self) {
        let app = TestApp::start(self.app().tenant("tenant").function(refund).function(mail)).await;
        let send = async |caller| app.with_caller(caller).send(Refund { order: 1 }).idempotency_key("k").await;
        let first = send(clerk("ann")).await.unwrap();
        assert_eq!(send(clerk("ann")).await.unwrap(), first);
        assert!(send(clerk("bob")).await.unwrap().starts_with("bob "));
        for id in ["ann", "eve"] {
            assert!(matches!(send(Caller::new(id).with_tenant("acme")).await, Err(SendError::Denied { .. })));
        }
        app.settled().await;
        assert_eq!(self.provider.take(), ["mail 1 ann", "mail 1 bob"]);
        assert!(app.with_caller(clerk("ann")).pauses().pause("mail", "").await.is_err());
        assert!(app.with_caller(clerk("ann")).as_operator().pauses().pause("mail", "").await.is_ok());
    }

    async fn only_the_edition_is_strict(&self) {
        assert_eq!(self.app().function(print_in_any_order).build().is_err(), self.has_edition);

        let app = TestApp::start(self.app().tenant("tenant").incidental(["request-id"]).function(refund)).await;
        assert_eq!(app.publish(Refunded { order: 1 }).await.is_err(), self.has_edition);
        let ann = app.with_caller(clerk("ann"));
        let send = |currency, id| ann.send(Refund { order: 1 }).idempotency_key("k").header("currency", currency).header("request-id", id);
        let first = send("EUR", "1").await.unwrap();
        assert_eq!(send("EUR", "2").await.unwrap(), first);
        match send("USD", "3").await {
            Err(SendError::KeyReused { .. }) if self.has_edition => {}
            reply => assert_eq!((reply.unwrap(), self.has_edition), (first, false)),
        }
    }

    async fn only_the_edition_waits_for_an_outage_to_end(&self) {
        let app = TestApp::start(self.app().function(print)).await;
        self.provider.is_down.store(true, SeqCst);
        app.enqueue(Print { order: 1 }).idempotency_key("k").await.unwrap();
        app.advance(2 * MINUTE).await;
        self.provider.is_down.store(false, SeqCst);
        app.advance(20 * MINUTE).await;
        let (state, attempts) = (app.job::<Print>("k").state().await.unwrap(), self.provider.take().len());
        if self.has_edition {
            assert!(matches!(state, JobState::Done(Ok(()))) && app.dead_letters().is_empty(), "{state:?}");
        } else {
            assert!(matches!(state, JobState::GaveUp { .. }), "{state:?}");
            assert_eq!((attempts, app.dead_letters().len()), (5, 1));
        }
    }

    async fn a_batch_has_one_tenant_and_loses_only_its_bad_event(&self) {
        let app = TestApp::start(self.app().tenant("tenant").behavior(PassOn).function(index)).await;
        for (tenant, order) in [("acme", 11), ("globex", 12), ("acme", 13), ("acme", 14)] {
            app.publish(Refunded { order }).header("tenant", tenant).await.unwrap();
        }
        app.settled().await;
        assert_eq!(self.provider.take(), ["index acme 11", "index acme 14", "index globex 12"]);
        assert_eq!(app.dead_letters().len(), 1);
    }

    async fn paused_work_waits_and_can_be_erased(&self) {
        let app = TestApp::start(self.app().function(mail)).await;
        app.pauses().pause("mail", "a new provider").await.unwrap();
        for order in [1, 2, 2] {
            app.publish(Refunded { order }).idempotency_key(format!("refund-{order}")).await.unwrap();
        }
        tokio::time::sleep(MINUTE).await;
        assert!(self.provider.take().is_empty());
        assert!(app.preview_erasure("2").await.unwrap().found.values().sum::<u64>() > 0);
        assert!(app.erase("1").await.unwrap().is_complete());
        assert_eq!(app.pauses().resume("mail").await.unwrap().unwrap().reason, "a new provider");
        app.advance(MINUTE).await;
        assert_eq!(self.provider.take(), ["mail 2 -"]);
    }

    async fn a_new_group_starts_where_the_program_says(&self) {
        for (start, mails) in [(GroupStart::Now, &["mail 2 -"][..]), (GroupStart::Oldest, &["mail 1 -", "mail 2 -"])] {
            let app = TestApp::start(self.app().function(print)).await;
            app.publish(Refunded { order: 1 }).await.unwrap();
            let app = app.restart(self.app().function(mail).group_start("mail", start)).await;
            app.publish(Refunded { order: 2 }).await.unwrap();
            app.settled().await;
            assert_eq!(self.provider.take(), mails);
        }
    }
}

pub fn check(has_edition: bool) {
    println!("with the edition: {has_edition}");
    let till = Till { has_edition, provider: Provider::default() };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    runtime.block_on(till.callers_have_their_own_keys_and_travel_with_events());
    runtime.block_on(till.only_the_edition_is_strict());
    runtime.block_on(till.only_the_edition_waits_for_an_outage_to_end());
    runtime.block_on(till.a_batch_has_one_tenant_and_loses_only_its_bad_event());
    runtime.block_on(till.paused_work_waits_and_can_be_erased());
    runtime.block_on(till.a_new_group_starts_where_the_program_says());
}
