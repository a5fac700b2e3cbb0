use std::{fmt, pin::Pin, sync::Arc};

use convoke_core::App;

/// The system that [`assert_idempotent`](crate::assert_idempotent) tests: an app, the external state that
/// outlives its nodes, and an optional probe.
pub struct Subject<W> {
    pub(super) world: Box<dyn Fn() -> Made<'static, W> + Send + Sync>,
    pub(super) app: Box<OfWorld<W, App>>,
    pub(super) probe: Box<OfWorld<W, String>>,
}

/// Makes something of the world.
pub(super) type OfWorld<W, T> = dyn for<'a> Fn(&'a W) -> Made<'a, T> + Send + Sync;
/// What is being made.
pub(super) type Made<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

impl<W: 'static> Subject<W> {
    /// Creates a subject from two constructors.
    ///
    /// `world` creates the external state, such as a fake database, once per run. `app` builds the app from
    /// that state each time the node starts. Anything that `app` creates is lost in a crash.
    pub fn new(
        world: impl AsyncFn() -> W + Send + Sync + 'static,
        app: impl AsyncFn(&W) -> App + Send + Sync + 'static,
    ) -> Self {
        let (world, app) = (Arc::new(world), Arc::new(app));
        Self {
            world: Box::new(move || {
                let world = world.clone();
                Box::pin(async move { world().await })
            }),
            app: Box::new(move |of: &W| -> Made<'_, App> {
                let app = app.clone();
                Box::pin(async move { app(of).await })
            }),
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
