use std::{
    any::{Any, TypeId, type_name},
    fmt,
    sync::Arc,
};

use crate::{
    handler::{
        Handler, HandlerSpec, behavior::RunHandler, intent::HandlerIntent, limits::HandlerLimits,
        read_options::ReadOptions,
    },
    message::{Kind, Message, MessageKind},
    runtime::{
        context::MistakeLines,
        dispatch::{Direct, HandlerInfo, ReadMessage, TypedEndpoint, direct},
        projection::KeptType,
    },
};

/// Collects handlers while an app is built.
#[derive(Default)]
pub struct Registry {
    pub(crate) handlers: Vec<RegisteredHandler>,
}

/// A registered handler, without its types.
pub(crate) struct RegisteredHandler {
    pub(crate) info: HandlerInfo,
    pub(crate) read: Box<dyn ReadMessage>,
    pub(crate) run: Box<dyn RunHandler>,
    /// How to keep its message, if that is an event.
    pub(crate) event: Option<KeptType>,
    /// A `Direct<M>`.
    pub(crate) direct: Box<dyn Any + Send + Sync>,
    pub(crate) handler: Arc<dyn Any + Send + Sync>,
}

impl Registry {
    /// Adds one handler. Generated code calls this. Call it yourself for a manual `impl Handler<M>`.
    pub fn add<M: Message, S: 'static, H: Handler<M, S>>(&mut self, handler: Arc<H>, spec: HandlerSpec) {
        self.add_with_limits::<M, S, H>(handler, spec, HandlerLimits::NONE);
    }

    /// Adds one handler with limits that apply across nodes.
    pub fn add_with_limits<M: Message, S: 'static, H: Handler<M, S>>(
        &mut self,
        handler: Arc<H>,
        spec: HandlerSpec,
        limits: HandlerLimits,
    ) {
        let info = HandlerInfo {
            name: M::NAME,
            kind: M::Kind::KIND,
            idempotent: M::IDEMPOTENT && M::Kind::KIND == MessageKind::Command,
            title: spec.title(),
            options: spec.options,
            limits,
            read: ReadOptions::NONE,
            intent: HandlerIntent::NONE,
            takes_transaction: false,
            takes_batches: false,
            mistake_lines: MistakeLines::default(),
            at: spec.at,
            message: TypeId::of::<M>(),
            message_name: type_name::<M>(),
            reply_name: type_name::<M::Reply>(),
            error_name: type_name::<M::Error>(),
        };
        let typed = TypedEndpoint::<M, S, H>::new(handler.clone());
        let direct: Direct<M> = direct::<M, S, H>;
        self.handlers.push(RegisteredHandler {
            info,
            read: Box::new(typed.clone()),
            run: Box::new(typed),
            event: matches!(M::Kind::KIND, MessageKind::Event).then(KeptType::of::<M>),
            direct: Box::new(direct),
            handler,
        });
    }

    /// Gives the handler that was added last its part in a read model.
    ///
    /// # Panics
    /// If no handler was added yet.
    pub fn set_read_options(&mut self, options: ReadOptions) {
        self.handlers.last_mut().expect("a handler is added before its read options").info.read = options;
    }

    /// States what the handler that was added last means.
    ///
    /// # Panics
    /// If no handler was added yet.
    pub fn set_intent(&mut self, intent: HandlerIntent) {
        self.handlers.last_mut().expect("a handler is added before its intent").info.intent = intent;
    }

    /// States that the handler that was added last takes its events from `BatchContext::arguments`.
    #[doc(hidden)]
    pub fn set_takes_batches(&mut self) {
        self.handlers.last_mut().expect("a handler is added before its form").info.takes_batches = true;
    }
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.handlers.iter().map(|h| &h.info)).finish()
    }
}
