//! Middleware that runs around every handler: the [`Behavior`] trait and the built-in behaviours.
use std::{any::Any, fmt, sync::Arc};

pub use crate::handler::{
    behaviors::{ConcurrencyLimit, Retry, Timeout},
    tower_bridge::NextService,
};
use crate::{
    BoxFuture,
    message::{
        MessageKind,
        error::DeliveryError,
        payload::{AnswerBody, MessageBody},
    },
    runtime::context::Context,
};

/// A message passing through the middleware pipeline. Cloning it is cheap.
#[derive(Clone)]
pub struct Delivery {
    pub(crate) body: Arc<dyn MessageBody>,
    pub(crate) cx: Arc<Context>,
}

impl Delivery {
    /// The wire name of the message.
    pub fn name(&self) -> &'static str {
        self.cx.name()
    }
    /// The kind of the message.
    pub fn kind(&self) -> MessageKind {
        self.cx.kind()
    }
    /// Returns the context that the handler will receive.
    pub fn context(&self) -> &Context {
        &self.cx
    }
    /// Returns the message if it is an `M`.
    pub fn message<M: crate::message::Message>(&self) -> Option<&M> {
        let any: &dyn Any = &*self.body;
        any.downcast_ref()
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("name", &self.name())
            .field("id", &self.cx.id())
            .finish_non_exhaustive()
    }
}

/// A handler's reply or rejection.
#[derive(Clone)]
pub struct Answer {
    pub(crate) body: Arc<dyn AnswerBody>,
    /// The text of a refusal.
    pub(crate) refusal: Option<Arc<str>>,
}

impl Answer {
    /// Returns `true` if the handler rejected the message.
    pub fn is_rejected(&self) -> bool {
        self.refusal.is_some()
    }
    /// Returns the text of the rejection, if this is one.
    pub fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }
    /// Returns the reply or the rejection if it is a `T`.
    pub fn value<T: 'static>(&self) -> Option<&T> {
        let any: &dyn Any = &*self.body;
        any.downcast_ref()
    }
}

impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_rejected() { "Answer(rejected)" } else { "Answer(replied)" })
    }
}

/// The result of a delivery. Both replies and rejections are `Ok`, and a behaviour should not retry either.
pub type Delivered = Result<Answer, DeliveryError>;

/// Middleware that runs around every handler.
///
/// Implement it with `async fn around(..)`, and add it with [`App::behavior`](crate::App::behavior).
///
/// ```
/// use convoke_core::behavior::{Behavior, Delivered, Delivery, Next};
///
/// /// Logs the result of each message.
/// struct Log;
///
/// impl Behavior for Log {
///     async fn around(&self, delivery: Delivery, next: Next<'_>) -> Delivered {
///         let name = delivery.name();
///         let delivered = next.run(delivery).await;
///         println!("{name}: {delivered:?}");
///         delivered
///     }
/// }
/// ```
#[doc(alias = "middleware", alias = "interceptor", alias = "behaviour")]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a behaviour",
    note = "write `impl Behavior for {Self} {{ async fn around(&self, delivery: Delivery, next: Next<'_>) -> Delivered {{ next.run(delivery).await }} }}`, or use `.layer(..)` for a tower layer"
)]
pub trait Behavior: Send + Sync + 'static {
    /// Set it to `true` to allow handlers that take a slice of events in the same app.
    ///
    /// The behaviour then runs once per batch, and its [`Delivery`] is the first event. Leave it `false` if the behaviour must
    /// see each event, for example to check its caller.
    const ACCEPTS_BATCHES: bool = false;

    /// Handles one delivery. Call `next.run(delivery)` to run the rest of the pipeline, as many times as you
    /// need.
    fn around(&self, delivery: Delivery, next: Next<'_>) -> impl Future<Output = Delivered> + Send;
}

/// The rest of the middleware pipeline, including the handler.
#[derive(Clone, Copy)]
pub struct Next<'a>(pub(crate) &'a Arc<PipelineLink>);

impl<'a> Next<'a> {
    /// Runs the rest of the pipeline. Dropping the future cancels the handler.
    pub fn run(self, delivery: Delivery) -> BoxFuture<'a, Delivered> {
        self.0.run(delivery)
    }
}

impl fmt::Debug for Next<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Next")
    }
}

/// A place of a pipeline: a stage and what comes after it, or the handler.
pub(crate) enum PipelineLink {
    Stage { stage: Box<dyn PipelineStage>, rest: Arc<PipelineLink> },
    Handler(Box<dyn RunHandler>),
}

impl PipelineLink {
    pub(crate) fn run(&self, delivery: Delivery) -> BoxFuture<'_, Delivered> {
        match self {
            Self::Stage { stage, rest } => stage.around(delivery, Next(rest)),
            Self::Handler(handler) => handler.run(delivery),
        }
    }
}

/// The handler at the end of a pipeline.
pub(crate) trait RunHandler: Send + Sync {
    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Delivered>;
}

/// A behaviour without its type.
pub(crate) trait PipelineStage: Send + Sync {
    fn around<'a>(&'a self, delivery: Delivery, next: Next<'a>) -> BoxFuture<'a, Delivered>;
}

struct SharedDelivery<B>(Arc<B>);

impl<B: Behavior> PipelineStage for SharedDelivery<B> {
    fn around<'a>(&'a self, delivery: Delivery, next: Next<'a>) -> BoxFuture<'a, Delivered> {
        Box::pin(self.0.around(delivery, next))
    }
}

/// Puts a stage in front of a handler's pipeline. Called once per handler.
pub(crate) type Wrap = Box<dyn Fn(Arc<PipelineLink>) -> Box<dyn PipelineStage> + Send + Sync>;

/// A wrap that shares one behaviour between all handlers.
pub(crate) fn wrap<B: Behavior>(behavior: B) -> Wrap {
    let shared = Arc::new(behavior);
    Box::new(move |_| Box::new(SharedDelivery(shared.clone())))
}

/// The pipeline of one handler: the first wrap is the outermost.
pub(crate) fn pipeline(wraps: &[Wrap], handler: Box<dyn RunHandler>) -> Arc<PipelineLink> {
    wraps.iter().rev().fold(Arc::new(PipelineLink::Handler(handler)), |rest, wrap| {
        Arc::new(PipelineLink::Stage { stage: wrap(rest.clone()), rest })
    })
}
