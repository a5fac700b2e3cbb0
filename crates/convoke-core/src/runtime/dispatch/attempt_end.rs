use std::{error::Error, iter, time::Duration};

use crate::{
    backend::{
        format::NewerFormat,
        store::{StoreError, StoreErrorKind},
    },
    handler::behavior::{Answer, Delivered},
    message::{
        error::{DeliveryError, joined},
        error_texts::is_store_unavailable,
        outcome::Fault,
    },
    runtime::context::Context,
};

/// The causes of a fault that are searched for a store's error.
const CAUSES_MAX: usize = 16;

/// How one run of a stored message's handler ended, unless its workflow was suspended.
pub(crate) enum AttemptEnd {
    Completed(Answer),
    /// The handler asked to run again after this delay.
    Postponed(Duration),
    /// One of the node's stores is unavailable, or has a record of a newer release.
    StoreUnavailable(Fault),
    /// The handler did not start, because a limit was reached.
    NotAdmitted,
    /// The only end that counts as an attempt.
    Failed(Fault),
}

impl AttemptEnd {
    pub(crate) fn of(delivered: Delivered, cx: &Context) -> Self {
        match delivered {
            Ok(answer) => Self::Completed(answer),
            Err(DeliveryError::Overloaded) => Self::NotAdmitted,
            Err(DeliveryError::Faulted(fault)) => match fault.retry_after() {
                Some(delay) if fault.is_postponed() => Self::Postponed(delay),
                _ if fault.is_poison() => Self::Failed(fault),
                _ if is_store_outage(&fault) => Self::StoreUnavailable(fault),
                _ => Self::Failed(fault),
            },
            Err(denied @ DeliveryError::Denied(_)) => Self::Failed(Fault::poison(denied.to_string())),
            Err(DeliveryError::TimedOut) => Self::Failed(timed_out(cx)),
            Err(other) => Self::Failed(Fault::new(other.to_string())),
        }
    }
}

/// A stored message has no caller, so the limit was the handler's own or a behaviour's.
#[cold]
fn timed_out(cx: &Context) -> Fault {
    if !cx.remaining().is_zero() {
        return Fault::new("the attempt exceeded the timeout of a behaviour, such as `Timeout`");
    }
    Fault::new(format!(
        "the attempt exceeded its timeout of {:?}; if it needs longer, raise `#[handler(timeout)]` or `config.handler_timeout`",
        cx.endpoint().timeout
    ))
}

/// Makes a fault's text show a store outage among its causes, because a calling workflow gets only that text.
#[cold]
pub(super) fn show_store_outage(failed: DeliveryError) -> DeliveryError {
    let DeliveryError::Faulted(fault) = &failed else { return failed };
    let is_classified = fault.is_poison()
        || fault.is_unstarted()
        || is_store_unavailable(&fault.to_string())
        || NewerFormat::find(fault.source()).is_some();
    if is_classified || !is_store_outage(fault) {
        return failed;
    }
    let outage = Fault::new(StoreError::unavailable(joined(&fault.chain())));
    DeliveryError::Faulted(fault.step().into_iter().fold(outage, Fault::of_step))
}

fn is_store_outage(fault: &Fault) -> bool {
    let first: &(dyn Error + 'static) = fault.source();
    let causes = iter::successors(Some(first), |&error| error.source()).take(CAUSES_MAX);
    causes.filter_map(|error| error.downcast_ref()).any(|error: &StoreError| {
        matches!(error.kind(), StoreErrorKind::Unavailable | StoreErrorKind::NewerFormat)
    })
}
