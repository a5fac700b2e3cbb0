//! What programs of bdb8ad1 could write, and what the names and signatures restored for f89cd0b could have broken.

mod only_the_root {
    use convoke::*;

    trait Encode {
        fn encode(&self) {}
    }
    impl Encode for Placed {}

    #[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
    #[event(name = "globs.placed.v1")]
    struct Placed;

    fn methods(event: Placed) {
        let _ = (event.validate(), event.key(), event.encode());
    }
}

mod the_root_and_its_modules {
    use convoke::{*, backend::{*, coordinator::*, outbox::*, store::*, transport::*}, behavior::*, codec::*, dead_letter::*};
    use convoke::{description::*, health::*, in_process::*, request::*, wiring::*};

    fn types(_: Retry, _: Limits, _: DeadLetter, _: Health, _: Bus, _: Options, _: Claim, _: Envelope, _: Committed, _: Description) {}
    fn traits(_: &dyn Transport, _: &dyn Coordinator, _: &dyn OutboxStore, _: impl Behavior) {}
    fn modules() {
        let _ = (trace::parse_traceparent, duration::parse, frame::answer, kind::Command::KIND);
    }
}

mod inference {
    use convoke::{App, Mediator, http::{GuardError, HttpForwarder, forward_routes}};
    use convoke_testing::Subject;

    fn forwarding(secret: impl AsRef<str>, owned: Option<String>) -> Result<HttpForwarder, GuardError> {
        forward_routes::<Mediator>(&secret)?;
        owned.map(HttpForwarder::new).transpose()?;
        HttpForwarder::new(secret)
    }

    fn subjects(prefix: String) {
        async fn world() -> String { String::new() }
        async fn app(name: &String) -> App { App::new(name.clone()) }
        Subject::new(world, app);
        Subject::new(|| async { String::new() }, async |name| App::new(name.to_lowercase()));
        Subject::new(|| std::future::ready(String::new()), async |name| app(name).await);
        Subject::<String>::new(async || Default::default(), async |name| App::new(name.to_lowercase()));
        let suffix = prefix.clone();
        Subject::new(async move || prefix.clone(), async move |name| App::new(name.to_lowercase() + &suffix));
    }

    fn passed_on<W: 'static>(
        world: impl AsyncFn() -> W + Send + Sync + 'static,
        app: impl AsyncFn(&W) -> App + Send + Sync + 'static,
    ) -> Subject<W> {
        Subject::new(world, app)
    }
}

mod moved_out_of_conformance {
    use convoke_conformance::{Disk, TcpProxy, history::{Recorder, RunLog, check}, is_soak, proptest_cases};
}
