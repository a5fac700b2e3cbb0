//! NATS keeps the promises of a transport, under the permissions that are printed for a service. Each test has its
//! own server and namespace.

use std::{sync::Arc, time::Duration};

use convoke_conformance::transport::Fixture;
use convoke_core::backend::transport::{NodeIdentity, Transport};
use convoke_nats::{Auth, Config, Permissions};
use convoke_testing::servers::NatsServer;
use serde_json::json;
use uuid::Uuid;

/// What a server takes with its default settings.
const MESSAGE_BYTES_MAX: usize = 1024 * 1024;

struct Nats {
    server: NatsServer,
    namespace: String,
    permissions: Permissions,
}

impl Fixture for Nats {
    async fn transport(&self) -> Arc<dyn Transport> {
        // short, because some tests wait for what a node that is gone had in hand
        let auth = Auth::UserPassword { user: "orders".to_owned(), password: "secret".to_owned() };
        let config = Config::new(self.server.url())
            .ack_wait(Duration::from_secs(2))
            .dead(|dead| dead.stream_bytes_max = 8 * 1024 * 1024) // small, because some tests fill it
            .auth(auth)
            .inbox_prefix(&self.permissions.inbox_prefix);
        Arc::new(convoke_nats::Transport::connect_with(config).await.expect("a good configuration"))
    }

    fn identity(&self, node: &str) -> NodeIdentity {
        let (namespace, service) = (self.namespace.clone(), "orders".to_owned());
        NodeIdentity { namespace, service, node: node.to_owned() }
    }

    fn message_bytes_max(&self) -> Option<usize> {
        Some(MESSAGE_BYTES_MAX)
    }
}

async fn fixture(test: &str) -> Option<Nats> {
    let namespace = format!("conformance-{}", Uuid::now_v7().simple());
    let mut permissions = permissions(&namespace);
    // The suite's responders do not say which names are forwarded to them.
    permissions.subscribe.push(format!("{namespace}.node.*.forward.>"));
    let user = format!("{{ user: orders, password: secret\n{permissions}\n}}");
    let builder = NatsServer::builder().config_text(&format!("authorization: {{ users: [ {user} ] }}"));
    Some(Nats { server: builder.start_or_skip(test).await?, namespace, permissions })
}

/// Of a service that handles what the promises are about.
fn permissions(namespace: &str) -> Permissions {
    let requests = [("command", "do"), ("command", "undo"), ("query", "ask")];
    let handlers = requests.map(|(kind, name)| {
        json!({"kind": kind, "name": format!("conformance.{name}.v1"), "handler": "H::h", "runs": "one-node",
               "idempotent": false, "message": "M", "reply": null, "error": null, "at": "a.rs:1"})
    });
    let described = json!({"format": 2, "service": "orders", "namespace": namespace, "handlers": handlers, "messages": {}});
    convoke_nats::permissions(&serde_json::from_value(described).expect("a description")).expect("good names")
}

mod a_transport {
    convoke_conformance::transport!(super::fixture);
    convoke_conformance::transport_reading!(super::fixture);
}
