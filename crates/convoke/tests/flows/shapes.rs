//! Messages and replies in shapes that serde reads from a buffer.
use std::net::IpAddr;

use convoke::{App, Command, Executed, Outcome, SendError, handler};
use convoke_testing::TestApp;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Origin {
    address: IpAddr,
}

/// Serde reads an optional flattened field as `None` if it fails to decode.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Command)]
#[command(name = "shapes.echo.v1", reply = Echo, idempotent)]
struct Echo {
    #[serde(flatten)]
    origin: Option<Origin>,
}

#[derive(Debug, Clone, Serialize, Deserialize, Command)]
#[command(name = "shapes.wide.v1")]
#[serde(tag = "type")]
enum Wide {
    One { number: u128 },
}

#[handler]
async fn echo(command: Echo) -> Outcome<Echo> {
    Ok(command)
}

#[handler]
async fn wide(_: Wide) -> Outcome<Wide> {
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_flattened_address_survives_in_a_command_a_reply_and_a_replay() {
    let node = TestApp::start(App::new("shapes").function(echo)).await;
    let command = Echo { origin: Some(Origin { address: [192, 0, 2, 1].into() }) };
    for replayed in [false, true] {
        let reply = node.send(command.clone()).idempotency_key("k").detailed().await.unwrap();
        assert_eq!((&reply.value, reply.replayed), (&command, replayed));
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_that_no_node_could_decode_is_invalid_for_its_sender() {
    let node = TestApp::start(App::new("shapes").function(wide)).await;
    let command = Wide::One { number: u128::MAX };
    let error = node.send(command.clone()).await.unwrap_err();
    assert!(matches!(error, SendError::Invalid(_)) && error.executed() == Executed::No, "{error}");
    let error = node.enqueue(command).await.unwrap_err();
    assert!(error.to_string().contains("so that its own type can decode it"), "{error}");
}
