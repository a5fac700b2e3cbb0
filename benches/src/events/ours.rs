use std::{sync::Arc, time::Duration};

use convoke::{App, Config, Handled, Mediator, Node, State, handler, nats::Transport};
use convoke_bench_driver::Caller;

use super::{Audience, Count, Counts, NODES, measure};
use crate::{
    BoxError,
    message::{Happened, Placed},
    node_runtime::{Flavor, NodeRuntime},
    rounds::Sample,
};

/// Where nodes record what they have handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Inbox {
    /// In the process: a node that is started again may handle again what was in flight.
    Here,
    /// On the NATS server, before an event is acknowledged.
    OnServer,
}

/// Three nodes with a handler, and one that publishes.
pub(super) struct Nodes {
    publisher: NodeRuntime,
    mediator: Mediator,
    counts: Counts,
    audience: Audience,
    _nodes: Vec<(NodeRuntime, Node)>,
    _publishing: Node,
}

#[handler]
async fn for_each_node(event: Happened, State(count): State<Arc<Count>>) -> Handled {
    count.add(&event);
    Ok(())
}

#[handler(group = "three")]
async fn for_a_group(event: Happened, State(count): State<Arc<Count>>) -> Handled {
    count.add(&event);
    Ok(())
}

#[handler(group = "three")]
async fn for_a_group_by_key(Placed { number, text }: Placed, State(count): State<Arc<Count>>) -> Handled {
    count.add(&Happened { number, text });
    Ok(())
}

impl Nodes {
    pub(super) fn start(url: &str, audience: Audience, inbox: Inbox) -> Result<Self, BoxError> {
        let counts = Counts::default();
        let mut nodes = Vec::new();
        for index in 0..NODES {
            let place = NodeRuntime::new(Flavor::MultiThread)?;
            let app = App::new("events").node(format!("n{index}")).state(Arc::clone(&counts.0[index]));
            let app = match audience {
                Audience::EachNode => app.function(for_each_node),
                Audience::Group => app.function(for_a_group),
                Audience::GroupByKey => app.function(for_a_group_by_key),
            };
            let node = start(&place, url, inbox, app)?;
            nodes.push((place, node));
        }
        let publisher = NodeRuntime::new(Flavor::MultiThread)?;
        let app = App::new("publishing").node("publisher").discover_in(&[]);
        let publishing = start(&publisher, url, inbox, app)?;
        let mediator = publishing.mediator();
        Ok(Self { publisher, mediator, counts, audience, _nodes: nodes, _publishing: publishing })
    }

    pub(super) fn measure(&self, time: Duration) -> Result<Sample, BoxError> {
        measure(
            &self.publisher,
            &Publisher(self.mediator.clone(), self.audience),
            &self.counts,
            self.audience,
            time,
        )
    }
}

fn start(place: &NodeRuntime, url: &str, inbox: Inbox, app: App) -> Result<Node, BoxError> {
    let url = url.to_owned();
    place.run(async move {
        let transport = Transport::connect(url).await?;
        // a namespace of their own, so that neither handles what the others publish
        let mut config = Config::default();
        config.namespace = if inbox == Inbox::Here { "here" } else { "server" }.to_owned();
        let app = app.config(config);
        let app = if inbox == Inbox::Here { app } else { app.stores(transport.stores()) };
        let node = app.transport(transport).start().await?;
        node.ready(Duration::from_secs(10)).await?;
        Ok(node)
    })
}

#[derive(Clone)]
struct Publisher(Mediator, Audience);

impl Caller for Publisher {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        if self.1 == Audience::GroupByKey {
            self.0.publish(Placed { number, text }).await?;
        } else {
            self.0.publish(Happened { number, text }).await?;
        }
        Ok(number)
    }
}
