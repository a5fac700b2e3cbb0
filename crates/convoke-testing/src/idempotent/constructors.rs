//! The two forms, async and plain, of the constructors that [`Subject::new`](super::Subject::new) takes.
//!
//! The first constructor selects the form. The form then puts an ordinary `AsyncFn` or `Fn` bound on the second
//! one, from which the compiler infers the parameter of a closure.

use std::{future::ready, pin::Pin, sync::Arc};

use convoke_core::App;

/// Makes the world.
pub(super) type NewWorld<W> = dyn Fn() -> Made<'static, W> + Send + Sync;
/// Makes something of the world.
pub(super) type OfWorld<W, T> = dyn for<'a> Fn(&'a W) -> Made<'a, T> + Send + Sync;
/// What is being made.
pub(super) type Made<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Both constructors are async.
#[derive(Debug)]
pub enum Async {}

/// Both constructors are plain functions.
#[derive(Debug)]
pub enum Plain {}

/// A constructor of the external state `W`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot create the external state of a `Subject`",
    note = "pass two async closures: `Subject::new(async || new_world(), async |world| app(world))`"
)]
pub trait MakeWorld<W, Form> {
    /// Erases the constructor's type.
    fn boxed(self) -> Box<NewWorld<W>>;
}

/// A form in which `A` builds an app from the external state `W`.
pub trait MakeApp<W, A> {
    /// Erases the constructor's type.
    fn boxed(app: A) -> Box<OfWorld<W, App>>;
}

impl<W, F: AsyncFn() -> W + Send + Sync + 'static> MakeWorld<W, Async> for F {
    fn boxed(self) -> Box<NewWorld<W>> {
        let world = Arc::new(self);
        Box::new(move || {
            let world = world.clone();
            Box::pin(async move { world().await })
        })
    }
}

// An async closure is also a plain one that returns a future. `Default` rules that reading out. `FnOnce` comes
// first because the compiler knows its output for an async closure before it knows whether that is `Fn`.
impl<W: 'static, F> MakeWorld<W, Plain> for F
where
    F: FnOnce() -> W,
    W: Default,
    F: Fn() -> W + Send + Sync + 'static,
{
    fn boxed(self) -> Box<NewWorld<W>> {
        Box::new(move || Box::pin(ready(self())))
    }
}

impl<W, A: AsyncFn(&W) -> App + Send + Sync + 'static> MakeApp<W, A> for Async {
    fn boxed(app: A) -> Box<OfWorld<W, App>> {
        let app = Arc::new(app);
        Box::new(move |world: &W| -> Made<'_, App> {
            let app = app.clone();
            Box::pin(async move { app(world).await })
        })
    }
}

impl<W, A: Fn(&W) -> App + Send + Sync + 'static> MakeApp<W, A> for Plain {
    fn boxed(app: A) -> Box<OfWorld<W, App>> {
        Box::new(move |world: &W| -> Made<'_, App> { Box::pin(ready(app(world))) })
    }
}
