use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use async_nats::{
    HeaderMap,
    header::NATS_MESSAGE_ID,
    jetstream::{self, Context, consumer::pull, stream},
};
use convoke_bench_driver::Caller;
use futures_util::StreamExt;
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::{
    Audience, Count, Counts, NODES, WINDOW, measure,
    records::{Design, NodeRecords},
};
use crate::{
    BoxError,
    message::{Happened, decode, encode},
    node_runtime::{Flavor, NodeRuntime},
    rounds::Sample,
};

/// What the events have beside their content, and what consumers take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// Nothing, and all that is in the stream.
    Bare,
    /// Short ids, by which the server stores each once.
    WithIds,
    /// The steps of a node of Convoke: each event has a UUID and a subject with its partition and kind, and a consumer takes one kind,
    /// and reads the id and the sequence of each.
    ByHand,
    /// The same steps, and a group's records of its events.
    Recorded(Design),
}

impl Form {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Bare => "async-nats without ids",
            Self::WithIds => "async-nats with message ids",
            Self::ByHand => "the steps of a node without an inbox, by hand",
            Self::Recorded(design) => design.name(),
        }
    }

    fn stream(self) -> &'static str {
        match self {
            Self::Bare => "bare",
            Self::WithIds => "with-ids",
            Self::ByHand => "by-hand",
            Self::Recorded(design) => design.stream(),
        }
    }

    /// Three nodes with a handler, and one that publishes.
    pub(super) fn start(self, url: &str, audience: Audience) -> Result<Nodes, BoxError> {
        let publisher = NodeRuntime::new(Flavor::MultiThread)?;
        let address = url.to_owned();
        let context = publisher.run(async move {
            let context = jetstream::new(async_nats::connect(address).await?);
            let (name, subjects) = (self.stream().to_owned(), vec![format!("{}.>", self.stream())]);
            context.create_stream(stream::Config { name, subjects, ..Default::default() }).await?;
            if let Self::Recorded(design) = self {
                context.create_stream(design.bucket()).await?;
            }
            Ok::<_, BoxError>(context)
        })?;
        let counts = Counts::default();
        let mut nodes = Vec::new();
        for index in 0..NODES {
            let place = NodeRuntime::new(Flavor::MultiThread)?;
            let consuming = self.consume(url.to_owned(), audience, index, Arc::clone(&counts.0[index]));
            let task = place.run(consuming)?;
            nodes.push((place, task));
        }
        let publisher = (publisher, Publisher { context, form: self, ids: Arc::default() });
        Ok(Nodes { publisher, counts, audience, nodes })
    }

    async fn consume(
        self,
        url: String,
        audience: Audience,
        node: usize,
        count: Arc<Count>,
    ) -> Result<JoinHandle<()>, BoxError> {
        let context = jetstream::new(async_nats::connect(url).await?);
        let mut config = pull::Config { durable_name: Some(audience.consumer(node)), ..Default::default() }; // explicit ack is its default
        if matches!(self, Self::ByHand | Self::Recorded(_)) {
            config.filter_subject = format!("{}.evt.*.bench.happened.v1", self.stream());
            config.max_ack_pending = -1; // pulls limit what is in flight
        }
        let consumer = context.create_consumer_on_stream(config, self.stream()).await?;
        let mut events = consumer.messages().await?;
        if let Self::Recorded(design) = self {
            return Ok(tokio::spawn(async move {
                if let Err(error) = record(events, NodeRecords::new(context, design, node), &count).await {
                    eprintln!("failed to record events by hand: {error}");
                }
            }));
        }
        Ok(tokio::spawn(async move {
            while let Some(Ok(message)) = events.next().await {
                let Ok(event) = decode::<Happened>(&message.payload) else { continue };
                if self == Self::ByHand && std::hint::black_box(id_and_sequence(&message)).is_none() {
                    continue;
                }
                count.add(&event);
                if message.ack().await.is_err() {
                    return;
                }
            }
        }))
    }
}

/// Records, handles and acknowledges the events that arrive together.
async fn record(events: pull::Stream, mut records: NodeRecords, count: &Count) -> Result<(), BoxError> {
    let mut batches = events.ready_chunks(WINDOW);
    while let Some(batch) = batches.next().await {
        let messages: Vec<_> = batch.into_iter().collect::<Result<_, _>>()?;
        let places: Vec<_> = messages.iter().filter_map(id_and_sequence).collect();
        let events: Vec<Happened> =
            messages.iter().map(|message| decode(&message.payload)).collect::<Result<_, _>>()?;
        records.around(&places, || events.iter().for_each(|event| count.add(event))).await?;
        for message in messages {
            message.ack().await?;
        }
    }
    Ok(())
}

fn id_and_sequence(message: &jetstream::Message) -> Option<(Uuid, u64)> {
    let id = message.headers.as_ref()?.get(NATS_MESSAGE_ID)?.as_str().parse().ok()?;
    Some((id, message.info().ok()?.stream_sequence))
}

/// Nodes that take events from durable pull consumers in a task each.
pub(super) struct Nodes {
    publisher: (NodeRuntime, Publisher),
    counts: Counts,
    audience: Audience,
    nodes: Vec<(NodeRuntime, JoinHandle<()>)>,
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.nodes.iter().for_each(|(_, task)| task.abort());
    }
}

impl Nodes {
    pub(super) fn measure(&self, time: Duration) -> Result<Sample, BoxError> {
        let (place, publisher) = &self.publisher;
        measure(place, publisher, &self.counts, self.audience, time)
    }
}

#[derive(Clone)]
struct Publisher {
    context: Context,
    form: Form,
    ids: Arc<AtomicU64>,
}

impl Caller for Publisher {
    async fn call(&self, number: u32, text: String) -> Result<u32, BoxError> {
        let subject = match self.form {
            Form::ByHand | Form::Recorded(_) => [self.form.stream(), ".evt.64.bench.happened.v1"].concat(),
            form => format!("{}.64.happened", form.stream()),
        };
        let payload = encode(&Happened { number, text })?;
        let id = match self.form {
            Form::Bare => None,
            Form::WithIds => Some(self.ids.fetch_add(1, Ordering::Relaxed).to_string()),
            Form::ByHand | Form::Recorded(_) => Some(Uuid::now_v7().to_string()),
        };
        let stored = match id {
            None => self.context.publish(subject, payload).await?,
            Some(id) => {
                let mut headers = HeaderMap::new();
                headers.insert("Nats-Msg-Id", id);
                self.context.publish_with_headers(subject, headers, payload).await?
            }
        };
        stored.await?;
        Ok(number)
    }
}
