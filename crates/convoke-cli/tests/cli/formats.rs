//! Commands that would change what NATS stores in another storage format.

use convoke::nats::{Transport, async_nats::jetstream::stream::Config};
use convoke_testing::servers::NatsServer;

use crate::support::convoke;

#[tokio::test(flavor = "multi_thread")]
async fn commands_that_write_name_the_migration_and_leave_format_1_alone() {
    let Some(server) = NatsServer::start_or_skip("format 1").await else { return };
    let url = server.url();
    let transport = Transport::connect(&url).await.expect("a valid address");
    let jetstream = transport.jetstream();
    for (name, subject) in [("CONVOKE_EVENTS", "convoke.evt.>"), ("CONVOKE_GIVEN_UP", "given-up")] {
        let config =
            Config { name: name.to_owned(), subjects: vec![subject.to_owned()], ..Config::default() };
        jetstream.create_stream(config).await.expect("it is created");
    }
    for command in [
        &["doctor"][..],
        &["publish", "tickets.sold.v1", "{}"],
        &["dead", "drop", "1"],
        &["prune", "--yes"],
        &["group", "rewind", "tickets", "billing", "--to", "2026-03-01T04:00:00Z"],
    ] {
        convoke(&[command, &["--nats", &url]].concat())
            .ended(1)
            .said(&["storage format 1", "convoke migrate"]);
    }
    let events = jetstream.get_stream("CONVOKE_EVENTS").await.expect("it exists");
    assert_eq!(events.cached_info().state.messages, 0);
}
