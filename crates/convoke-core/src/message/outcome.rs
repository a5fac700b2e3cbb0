mod boxed;

use std::{
    any::{Any, TypeId},
    fmt,
    time::Duration,
};

use http::StatusCode;
use serde::{Deserialize, Serialize};

use crate::{
    BoxError,
    message::{Message, denied::Denied},
};

/// The return type of a handler for `M`: its reply, or a [`Failure`].
pub type Outcome<M> = Result<<M as Message>::Reply, Failure<<M as Message>::Error>>;
/// The return type of an event handler.
pub type Handled = Result<(), Failure<Never>>;

/// The rejection type of a message that is never rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Never {}

impl fmt::Display for Never {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {}
    }
}
impl std::error::Error for Never {}

/// A ready-made rejection, for requests that need no custom error type. Declare it with `error = Rejection`.
///
/// ```
/// # use convoke_core::Rejection;
/// let full = Rejection::new("warehouse.full", "no shelf is free");
/// assert_eq!(full.to_string(), "no shelf is free");
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(
    feature = "schemars",
    derive(schemars::JsonSchema),
    schemars(description = "Why a request is refused.")
)]
pub struct Rejection {
    /// The code for callers that branch on it, such as `warehouse.full`.
    pub code: String,
    /// The human-readable message.
    pub message: String,
    /// The status over HTTP.
    #[serde(default = "unprocessable", skip_serializing_if = "is_unprocessable")]
    pub(crate) status: u16,
}

/// 422: understood, and refused.
fn unprocessable() -> u16 {
    StatusCode::UNPROCESSABLE_ENTITY.as_u16()
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands it over like this")]
fn is_unprocessable(status: &u16) -> bool {
    *status == unprocessable()
}

impl Rejection {
    /// Creates a rejection with a code and a message. Its HTTP status is 422.
    pub fn new(code: impl Into<String>, message: impl Into<String>) -> Self {
        Self { code: code.into(), message: message.into(), status: unprocessable() }
    }

    /// Creates a rejection for something that does not exist. Its HTTP status is 404.
    pub fn not_found(code: impl Into<String>, message: impl Into<String>) -> Self {
        Self::new(code, message).status(StatusCode::NOT_FOUND)
    }

    /// Creates a rejection for a conflict with the current state, such as an order that has already shipped.
    /// Its HTTP status is 409.
    pub fn conflict(code: impl Into<String>, message: impl Into<String>) -> Self {
        Self::new(code, message).status(StatusCode::CONFLICT)
    }

    /// Sets the HTTP status.
    #[must_use]
    pub fn status(mut self, status: StatusCode) -> Self {
        self.status = status.as_u16();
        self
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}
impl std::error::Error for Rejection {}

/// A handler's error: either a rejection or a fault.
///
/// In a handler, `?` turns the message's own error type into a rejection, and any other error into a fault.
#[derive(Debug)]
#[non_exhaustive]
pub enum Failure<E> {
    /// A business error. It is returned to the caller and is not retried.
    Rejected(E),
    /// A technical error. `send` returns it to the caller. An event is retried and then dead-lettered.
    Faulted(Fault),
}

/// A technical error, as opposed to a business rejection. Events and enqueued commands are retried after a
/// fault.
#[doc(alias = "retryable error", alias = "transient error")]
#[derive(Debug)]
pub struct Fault(Box<FaultCause>); // one word, so that outcomes stay small

#[derive(Debug)]
struct FaultCause {
    source: BoxError,
    retry_after: Option<Duration>,
    poison: bool,
    /// True if something that a step needs was away: nothing failed.
    away: bool,
    /// True if the handler could not start, because the store of one of its arguments is unavailable.
    unstarted: bool,
    signal: Option<Signal>,
    /// The workflow step that returned the fault.
    step: Option<Box<str>>,
    /// True if `?` made the fault of a [`Rejection`] that is not the message's error type.
    is_undeclared_rejection: bool,
    /// The fix, which is shown after the source's message.
    hint: Option<Box<str>>,
}

/// A fault that ends a run although nothing failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Signal {
    Waiting,
    Cancelled,
    Postponed,
}

impl Fault {
    /// Creates a fault from an error or a string: `Err(Fault::new("no paper"))?`.
    pub fn new(source: impl Into<BoxError>) -> Self {
        Self(Box::new(FaultCause {
            source: source.into(),
            retry_after: None,
            poison: false,
            away: false,
            unstarted: false,
            signal: None,
            step: None,
            is_undeclared_rejection: false,
            hint: None,
        }))
        .unboxed()
    }
    /// A fault that no further attempt can cure.
    pub(crate) fn poison(source: impl Into<BoxError>) -> Self {
        let mut fault = Self::new(source);
        fault.0.poison = true;
        fault
    }
    /// Rules out a retry if a denial caused the fault. A retry would have the same caller.
    pub(crate) fn poisoned_if_denied(mut self) -> Self {
        let first: &(dyn std::error::Error + 'static) = self.source();
        let causes = std::iter::successors(Some(first), |&error| error.source());
        let is_denied = causes.take(CHAIN_MAX).any(<dyn std::error::Error>::is::<Denied>);
        self.0.poison |= is_denied && self.0.retry_after.is_none();
        self
    }
    /// A fault of a step whose service or broker is unavailable.
    pub(crate) fn away(source: impl Into<BoxError>) -> Self {
        let mut fault = Self::new(source);
        fault.0.away = true;
        fault
    }
    /// Returns `true` if a service or a broker that a step needs was unavailable.
    pub(crate) fn is_away(&self) -> bool {
        self.0.away
    }
    /// The fault of an argument whose store is unavailable.
    #[doc(hidden)]
    pub fn unstarted(source: impl Into<BoxError>) -> Self {
        let mut fault = Self::new(source);
        fault.0.unstarted = true;
        fault
    }
    pub(crate) fn is_unstarted(&self) -> bool {
        self.0.unstarted
    }
    /// The end of a run that waits for an event.
    pub(crate) fn waiting(text: String) -> Self {
        Self::new(text).signalling(Signal::Waiting)
    }
    /// The end of a wait whose job was cancelled. Every retry would end in the same way.
    pub(crate) fn cancelled(text: String) -> Self {
        Self::poison(text).signalling(Signal::Cancelled)
    }
    fn signalling(mut self, signal: Signal) -> Self {
        self.0.signal = Some(signal);
        self
    }
    /// Notes which workflow step returned this fault.
    pub(crate) fn of_step(mut self, step: &str) -> Self {
        self.0.step = Some(step.into());
        self
    }
    pub(crate) fn step(&self) -> Option<&str> {
        self.0.step.as_deref()
    }
    pub(crate) fn is_undeclared_rejection(&self) -> bool {
        self.0.is_undeclared_rejection
    }
    pub(crate) fn with_hint(mut self, hint: String) -> Self {
        self.0.hint = Some(hint.into());
        self
    }
    /// Returns `true` if the handler returned [`Failure::later`].
    pub(crate) fn is_postponed(&self) -> bool {
        self.0.signal == Some(Signal::Postponed)
    }
    /// Returns `true` if this is not a failure, but a workflow that is waiting for an event and will run
    /// again.
    pub fn is_waiting(&self) -> bool {
        self.0.signal == Some(Signal::Waiting)
    }
    /// Returns `true` if a wait ended because its job was [cancelled](crate::job::Job::cancel).
    ///
    /// Match on it to compensate. If you propagate it instead, the job is dead-lettered.
    pub fn is_cancelled(&self) -> bool {
        self.0.signal == Some(Signal::Cancelled)
    }
    /// Returns the delay before the next attempt, if the handler set one.
    pub fn retry_after(&self) -> Option<Duration> {
        self.0.retry_after
    }
    /// Returns `true` if retrying cannot help.
    pub fn is_poison(&self) -> bool {
        self.0.poison
    }
    /// Returns the underlying error.
    pub fn source(&self) -> &(dyn std::error::Error + Send + Sync + 'static) {
        &*self.0.source
    }
    /// Returns the messages of the error and its causes, outermost first.
    pub fn chain(&self) -> Vec<String> {
        let mut texts = vec![self.to_string()];
        let mut next = self.0.source.source();
        while let Some(error) = next {
            if texts.len() == CHAIN_MAX {
                break;
            }
            texts.push(error.to_string());
            next = error.source();
        }
        texts
    }
}

/// Errors of a chain that are kept: a cycle of sources must not fill memory.
const CHAIN_MAX: usize = 16;

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.source.fmt(f)?;
        self.0.hint.as_ref().map_or(Ok(()), |hint| write!(f, " ({hint})"))
    }
}

impl<E> Failure<E> {
    /// Creates a fault from an error that `?` cannot convert, such as `anyhow::Error` or a boxed error.
    pub fn fault(err: impl Into<BoxError>) -> Self {
        Self::Faulted(Fault::new(err))
    }
    /// Creates a fault that is retried after `delay`.
    pub fn retry_after(delay: Duration, err: impl Into<BoxError>) -> Self {
        let mut fault = Fault::new(err);
        fault.0.retry_after = Some(delay);
        Self::Faulted(fault)
    }
    /// Postpones this message by `delay` without using up an attempt.
    ///
    /// Use it when a third party asks you to slow down. To count the failure, use
    /// [`retry_after`](Self::retry_after).
    #[doc(alias = "snooze")]
    pub fn later(delay: Duration) -> Self {
        let mut fault = Fault::new("postponed by the handler").signalling(Signal::Postponed);
        fault.0.retry_after = Some(delay);
        Self::Faulted(fault)
    }
    /// Creates a fault that is not retried. An event that fails with it is dead-lettered immediately.
    #[doc(alias = "non-retryable", alias = "permanent error")]
    pub fn poison(err: impl Into<BoxError>) -> Self {
        Self::Faulted(Fault::poison(err))
    }
}

/// Adds `.or_fault()?` for errors that `?` cannot convert in a handler, such as `anyhow::Error` or a boxed
/// error.
///
/// ```
/// # use convoke_core::{BoxError, Handled};
/// use convoke_core::OrFault as _;
///
/// fn print() -> Result<(), BoxError> { Err("no paper".into()) }
///
/// # fn handler() -> Handled {
/// print().or_fault()?;
/// # Ok(())
/// # }
/// # assert!(handler().is_err());
/// ```
pub trait OrFault {
    /// The `Ok` type.
    type Success;
    /// Converts the error to a fault.
    ///
    /// # Errors
    /// Returns a fault if `self` is an error.
    fn or_fault(self) -> Result<Self::Success, Fault>;
}

impl<T, E: Into<BoxError>> OrFault for Result<T, E> {
    type Success = T;

    fn or_fault(self) -> Result<T, Fault> {
        self.map_err(Fault::new)
    }
}

/// An error that `?` can convert in a handler. The trait's name appears in compiler errors as a hint to use
/// `.or_fault()`.
pub trait NeedsNoOrFault: std::error::Error + Send + Sync + 'static {}
#[diagnostic::do_not_recommend]
impl<X: std::error::Error + Send + Sync + 'static> NeedsNoOrFault for X {}

/// `?` on the message's own error is a refusal; `?` on any other error is a fault.
impl<E, X> From<X> for Failure<E>
where
    E: 'static,
    X: NeedsNoOrFault,
{
    fn from(err: X) -> Self {
        let mut slot = Some(err);
        if let Some(own) = (&mut slot as &mut dyn Any).downcast_mut::<Option<E>>() {
            return Self::Rejected(own.take().expect("the slot was filled above"));
        }
        let mut fault = Fault::new(slot.take().expect("the slot was filled above"));
        fault.0.is_undeclared_rejection = TypeId::of::<X>() == TypeId::of::<Rejection>();
        Self::Faulted(fault)
    }
}

/// `?` on a [`Fault`] stays a fault. Legal because `Fault` is local and is not an `Error`.
impl<E> From<Fault> for Failure<E> {
    fn from(fault: Fault) -> Self {
        Self::Faulted(fault)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(own: bool) -> Result<(), Failure<Rejection>> {
        match own {
            true => Err(Rejection::new("no", "not today"))?,
            false => Err(std::io::Error::other("disk full"))?,
        }
        Ok(())
    }

    #[test]
    fn the_own_error_is_a_refusal() {
        assert!(matches!(ask(true), Err(Failure::Rejected(refusal)) if refusal.code == "no"));
    }

    #[test]
    fn a_text_and_a_boxed_error_are_faults_by_name() {
        fn texts(boxed: Result<(), BoxError>) -> Handled {
            boxed.map_err(Fault::new)?;
            Err(Fault::new("no paper"))?
        }
        for (boxed, text) in [(Ok(()), "no paper"), (Err("disk full".into()), "disk full")] {
            let Err(Failure::Faulted(fault)) = texts(boxed) else { panic!("expected a fault") };
            assert_eq!(fault.to_string(), text);
        }
    }

    #[test]
    fn any_other_error_is_a_fault_with_its_chain() {
        let Err(Failure::Faulted(fault)) = ask(false) else { panic!("expected a fault") };
        assert_eq!(fault.chain(), ["disk full"]);
        assert!(!fault.is_poison());
    }
}
