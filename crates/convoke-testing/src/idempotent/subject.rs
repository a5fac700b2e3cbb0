use std::{fmt, sync::Arc};

use convoke_core::App;

use super::constructors::{Made, MakeApp, MakeWorld, NewWorld, OfWorld};

/// The system that [`assert_idempotent`](crate::assert_idempotent) tests: an app, the external state that
/// outlives its nodes, and an optional probe.
pub struct Subject<W> {
    pub(super) world: Box<NewWorld<W>>,
    pub(super) app: Box<OfWorld<W, App>>,
    pub(super) probe: Box<OfWorld<W, String>>,
}

impl<W: 'static> Subject<W> {
    /// Creates a subject from two constructors.
    ///
    /// `world` creates the external state, such as a fake database, once per run. `app` builds the app from
    /// that state each time the node starts. Anything that `app` creates is lost in a crash.
    ///
    /// Pass two async closures: `async || W` and `async |world: &W| App`. If `W` implements `Default`, you can
    /// also pass two plain functions or closures.
    pub fn new<Form, A>(world: impl MakeWorld<W, Form>, app: A) -> Self
    where
        Form: MakeApp<W, A>,
    {
        Self {
            world: world.boxed(),
            app: Form::boxed(app),
            probe: Box::new(|_| Box::pin(async { String::new() })),
        }
    }

    /// Adds a probe that reads the external state. Its `Debug` output is compared between runs.
    ///
    /// Leave out timestamps, random IDs and unordered collections such as `HashMap`.
    #[must_use]
    pub fn probe<V, P>(mut self, probe: P) -> Self
    where
        V: fmt::Debug,
        P: AsyncFn(&W) -> V + Send + Sync + 'static,
    {
        let probe = Arc::new(probe);
        self.probe = Box::new(move |world: &W| -> Made<'_, String> {
            let probe = probe.clone();
            Box::pin(async move { format!("{:#?}", probe(world).await) })
        });
        self
    }
}

impl<W> fmt::Debug for Subject<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Subject")
    }
}
