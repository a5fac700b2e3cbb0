//! What a node logs when a group starts on a stream with old events.
#![cfg(feature = "nats")]

use std::{
    fmt::Debug,
    sync::{Arc, Mutex},
    time::Duration,
};

use convoke::{App, Event, Handled, handler, in_process::InProcess, nats};
use convoke_testing::servers::NatsServer;
use serde::{Deserialize, Serialize};
use tracing::{Metadata, Subscriber, field::Field, span};

#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "groups.placed.v1", key = order)]
struct Placed {
    order: u32,
}

#[handler(group = "mail")]
async fn before(_: Placed) -> Handled {
    Ok(())
}

#[handler(group = "mailer")]
async fn after(_: Placed) -> Handled {
    Ok(())
}

/// Keeps the log lines about groups, with their levels and fields.
#[derive(Clone, Default)]
struct GroupLines(Arc<Mutex<Vec<String>>>);

impl Subscriber for GroupLines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.target().ends_with("transport::groups")
    }
    fn event(&self, event: &tracing::Event<'_>) {
        let mut line = event.metadata().level().to_string();
        event.record(&mut |field: &Field, value: &dyn Debug| line += &format!(" {field}={value:?}"));
        self.0.lock().expect("no test panics here").push(line);
    }
    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
}

/// Renames the group after three events, and restarts it once.
async fn check_rename(connect: impl AsyncFn(App) -> App) {
    let lines = GroupLines::default();
    let _listening = tracing::subscriber::set_default(lines.clone());
    let app = || App::new("groups").node("n1");
    for (app, orders) in [(app().function(before), 3), (app().function(after), 0), (app().function(after), 0)]
    {
        let node = connect(app).await.start().await.expect("it starts");
        node.ready(Duration::from_secs(30)).await.expect("it gets ready");
        for order in 0..orders {
            node.mediator().publish(Placed { order }).await.expect("it is stored");
        }
        node.stop().await;
    }
    let lines = lines.0.lock().expect("no test panics here");
    let [warning, count] = &lines[..] else { panic!("{lines:?}") };
    assert!(warning.starts_with("WARN") && warning.contains("group_formerly"), "{warning}");
    assert!(count.starts_with("INFO") && count.contains("events=3"), "{count}");
}

#[tokio::test]
async fn without_an_edition_a_renamed_group_warns_and_counts_its_old_events() {
    let bus = InProcess::new();
    check_rename(async |app| app.transport(bus.another_node())).await;
    let Some(server) = NatsServer::start_or_skip("group_lines").await else { return };
    check_rename(async |app| {
        let transport = nats::Transport::connect(server.url()).await.expect("the URL is valid");
        app.stores(transport.stores()).transport(transport)
    })
    .await;
}
