use std::{
    any::{TypeId, type_name},
    panic::Location,
    sync::Arc,
};

use serde_json::Value;

use crate::{
    handler::{
        Handler, HandlerSpec, Service, Sole, limits::HandlerLimits, registry::Registry, state::Wiring,
    },
    message::{
        Kind, Message, MessageKind,
        codec::{Codec, CodecError, Limits},
        payload::Payload,
        schema::Schemas,
    },
};

/// A message type that is compiled in.
#[derive(Debug, Clone, Copy)]
pub struct MessageEntry {
    pub(crate) name: &'static str,
    pub(crate) kind: MessageKind,
    pub(crate) codec: Codec,
    pub(crate) idempotent: bool,
    pub(crate) has_key: bool,
    pub(crate) read_key: fn(&Payload, &Limits) -> Result<Option<String>, CodecError>,
    type_id: fn() -> TypeId,
    pub(crate) type_name: fn() -> &'static str,
    pub(crate) schemas: MakeSchemas,
    pub(crate) at: &'static Location<'static>,
}
inventory::collect!(MessageEntry);

/// Makes the schemas of a message, of its reply and of its error.
type MakeSchemas = fn(&mut Schemas) -> [Option<Value>; 3];

impl MessageEntry {
    /// The entry of `M`, derived at `at`.
    pub const fn of<M: Message>(schemas: MakeSchemas, at: &'static Location<'static>) -> Self {
        let (name, kind, codec, idempotent) = (M::NAME, M::Kind::KIND, M::CODEC, M::IDEMPOTENT);
        let (type_id, type_name) = (TypeId::of::<M>, type_name::<M>);
        Self {
            name,
            kind,
            codec,
            idempotent,
            has_key: false,
            read_key: read_key::<M>,
            type_id,
            type_name,
            schemas,
            at,
        }
    }

    /// Notes that the message has a `key`.
    #[must_use]
    pub const fn with_key(mut self) -> Self {
        self.has_key = true;
        self
    }

    /// Returns the entry of a type, or `None` if it implements `Message` by hand.
    pub(crate) fn find(message: TypeId) -> Option<&'static Self> {
        inventory::iter::<Self>().find(|entry| (entry.type_id)() == message)
    }
}

fn read_key<M: Message>(payload: &Payload, limits: &Limits) -> Result<Option<String>, CodecError> {
    let (codec, bytes) = payload.encoded(Codec::default())?;
    Ok(codec.decode::<M>(&bytes, limits)?.key().map(|key| key.into_owned()))
}

/// A service or a function that is compiled in.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    pub(crate) title: &'static str,
    pub(crate) module: &'static str,
    /// The service's type, or the function's own type.
    pub(crate) type_id: fn() -> TypeId,
    wire: fn(&mut Wiring<'_>, &mut Registry),
    pub(crate) at: &'static Location<'static>,
}
inventory::collect!(Entry);

impl Entry {
    /// A `#[derive(Service)]` type.
    pub const fn service<S: Service>(
        title: &'static str,
        module: &'static str,
        at: &'static Location<'static>,
    ) -> Self {
        fn wire<S: Service>(wiring: &mut Wiring<'_>, registry: &mut Registry) {
            if let Some(service) = S::from_state(wiring) {
                Arc::new(service).register(registry);
            }
        }
        Self { title, module, type_id: TypeId::of::<S>, wire: wire::<S>, at }
    }

    /// A `#[handler] async fn`.
    pub const fn function(
        spec: HandlerSpec,
        module: &'static str,
        type_id: fn() -> TypeId,
        wire: fn(&mut Wiring<'_>, &mut Registry),
    ) -> Self {
        Self { title: spec.method, module, type_id, wire, at: spec.at }
    }

    /// The type of a function item, which has no name.
    pub fn type_of<F: 'static>(_: F) -> TypeId {
        TypeId::of::<F>()
    }

    /// Registers a function's handler.
    pub fn add<M: Message, H: Handler<M>>(handler: H, spec: HandlerSpec, registry: &mut Registry) {
        registry.add::<M, Sole, H>(Arc::new(handler), spec);
    }

    /// Registers a function's handler that has limits across nodes.
    pub fn add_with_limits<M: Message, H: Handler<M>>(
        handler: H,
        spec: HandlerSpec,
        registry: &mut Registry,
        limits: HandlerLimits,
    ) {
        registry.add_with_limits::<M, Sole, H>(Arc::new(handler), spec, limits);
    }

    /// Builds the service or function, and registers its handlers.
    pub(crate) fn register(&self, wiring: &mut Wiring<'_>, registry: &mut Registry) {
        let before = registry.handlers.len();
        wiring.has_transaction = false;
        (self.wire)(wiring, registry);
        for handler in &mut registry.handlers[before..] {
            handler.info.takes_transaction = wiring.has_transaction;
        }
    }

    pub(crate) fn crate_name(&self) -> &'static str {
        self.module.split("::").next().unwrap_or(self.module)
    }
}

/// A list of messages that must have a handler. Create it with [`catalog!`](crate::catalog).
#[derive(Debug, Clone, Copy)]
pub struct Catalog(#[doc(hidden)] pub &'static [ExpectedMessage]);

/// An entry in a [`Catalog`].
#[derive(Debug, Clone, Copy)]
pub struct ExpectedMessage {
    pub(crate) name: &'static str,
    pub(crate) kind: MessageKind,
    pub(crate) type_id: fn() -> TypeId,
    pub(crate) type_name: fn() -> &'static str,
}

impl ExpectedMessage {
    /// Creates the entry for `M`.
    pub const fn of<M: Message>() -> Self {
        Self { name: M::NAME, kind: M::Kind::KIND, type_id: TypeId::of::<M>, type_name: type_name::<M> }
    }
}

/// Lists the messages that an app must handle, for `App::expects`: `catalog!(PlaceOrder, CountOrders)`.
#[macro_export]
macro_rules! catalog {
    ($($Message:ty),* $(,)?) => { $crate::Catalog(const { &[$($crate::wiring::ExpectedMessage::of::<$Message>()),*] }) };
}

/// Lists crates for `App::discover_in` and ensures that they are linked: `crates![orders, billing]`.
///
/// Use `self` for the current crate.
#[macro_export]
macro_rules! crates {
    (@link self) => {};
    (@link $krate:ident) => { #[expect(unused_imports, reason = "naming the crate is what links it")] use $krate as _; };
    (@name self) => { ::core::env!("CARGO_CRATE_NAME") };
    (@name $krate:ident) => { ::core::stringify!($krate) };
    ($($krate:tt),* $(,)?) => {{
        $($crate::crates!(@link $krate);)*
        &[$($crate::crates!(@name $krate)),*]
    }};
}
