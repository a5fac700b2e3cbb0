use crate::{
    handler::state::{Need, Provide, Wiring},
    message::{caller::Caller, denied::Denied, outcome::Fault},
    runtime::{context::Context, mediator::Mediator},
};

/// A type that a `#[handler]` function can take as an argument, in addition to its message and `&Context`.
#[doc(alias = "extractor")]
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be an argument of a handler",
    label = "not the message, not `&Context`, and not an extractor",
    note = "for a value of the app's state, take `convoke::State<T>`: axum's `State` and other extractors work only in routes",
    note = "to take a type of your own, implement `Extract` for it"
)]
pub trait Extract: Sized + Send {
    /// The value that is looked up once, when the app is built.
    type Prepared: Send + Sync + 'static;
    /// Set it to `true` to allow this argument in handlers that take a slice of events.
    ///
    /// It is then created once per batch, from the context of the first event. Only that context's tenant applies to all events.
    const ACCEPTS_BATCHES: bool = false;
    /// Looks up the prepared value. Returns `None` if a dependency is missing, which `wiring` then reports.
    fn prepare(wiring: &mut Wiring<'_>, need: Need) -> Option<Self::Prepared>;
    /// Creates the argument for one message.
    ///
    /// # Errors
    /// A fault is treated as if the handler had returned it. For a 401 or 403, return `Fault::new` of a [`Denied`].
    fn extract(prepared: &Self::Prepared, cx: &Context) -> impl Future<Output = Result<Self, Fault>> + Send;

    /// Runs instead of the handler before a message with a [`Caller`] gets a stored reply.
    ///
    /// By default, it creates the argument and drops it. Override it if that is costly and checks nothing.
    ///
    /// # Errors
    /// The caller gets the error instead of the reply.
    fn check_replay(
        prepared: &Self::Prepared,
        cx: &Context,
    ) -> impl Future<Output = Result<(), Fault>> + Send {
        async { Self::extract(prepared, cx).await.map(drop) }
    }
}

/// A message without a caller is denied with a 401.
impl Extract for Caller {
    type Prepared = ();
    fn prepare(_: &mut Wiring<'_>, _: Need) -> Option<()> {
        Some(())
    }
    async fn extract((): &(), cx: &Context) -> Result<Self, Fault> {
        cx.caller().ok_or_else(|| {
            Fault::poison(Denied::unauthenticated("this needs a caller, and the message has none"))
        })
    }
}

/// A handler argument that holds a clone of a value added with [`App::state`](crate::App::state).
#[derive(Debug, Clone)]
pub struct State<T>(pub T);

impl<T: Provide> Extract for State<T> {
    type Prepared = T;
    const ACCEPTS_BATCHES: bool = true;
    fn prepare(wiring: &mut Wiring<'_>, need: Need) -> Option<T> {
        wiring.get(need)
    }
    async fn extract(prepared: &T, _: &Context) -> Result<Self, Fault> {
        Ok(Self(prepared.clone()))
    }
}

impl Extract for Mediator {
    type Prepared = ();
    fn prepare(_: &mut Wiring<'_>, _: Need) -> Option<()> {
        Some(())
    }
    async fn extract((): &(), cx: &Context) -> Result<Self, Fault> {
        Ok(cx.mediator())
    }
}
