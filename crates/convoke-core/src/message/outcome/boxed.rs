//! A fault as a boxed error, so that the closure of a step can return one.
use std::{error::Error, fmt};

use super::{Fault, FaultCause};
use crate::BoxError;

/// Carries what a fault says about retries and waits. [`Fault`] cannot be an error itself, because `?` treats it differently.
#[derive(Debug)]
struct BoxedFault(Fault);

impl fmt::Display for BoxedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Error for BoxedFault {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.source().source()
    }
}

/// [`Fault::new`] turns the result back into the same fault.
impl From<Fault> for BoxError {
    fn from(fault: Fault) -> Self {
        match *fault.0 {
            // Callers downcast the source to recognize an outage, so it is wrapped only if there is more to carry.
            FaultCause {
                source,
                retry_after: None,
                poison: false,
                away: false,
                unstarted: false,
                signal: None,
                step: None,
                ..
            } => source,
            cause => Box::new(BoxedFault(Fault(Box::new(cause)))),
        }
    }
}

impl Fault {
    /// Recovers a fault that was boxed. If a step has wrapped it, the step's fault is retried as it would have been.
    pub(super) fn unboxed(mut self) -> Self {
        self.0.source = match self.0.source.downcast::<BoxedFault>() {
            Ok(boxed) => return boxed.0,
            Err(source) => source,
        };
        if let Some(BoxedFault(inner)) = self.0.source.source().and_then(|cause| cause.downcast_ref()) {
            let FaultCause { retry_after, poison, away, signal, .. } = *inner.0;
            (self.0.retry_after, self.0.poison, self.0.away, self.0.signal) =
                (retry_after, poison, away, signal);
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::OrFault as _;

    #[derive(Debug, thiserror::Error)]
    #[error("the step failed")]
    struct StepError(#[source] BoxError);

    #[test]
    fn a_boxed_fault_keeps_the_type_of_its_error() {
        assert!(BoxError::from(Fault::new(io::Error::other("disk full"))).is::<io::Error>());
    }

    #[test]
    fn or_fault_on_a_wait_still_suspends() {
        let waiting = Err::<(), _>(Fault::waiting("suspended".into()).of_step("approval"));
        let fault = waiting.or_fault().expect_err("it is still an error");
        assert!(fault.is_waiting());
        assert_eq!(fault.step(), Some("approval"));
    }

    #[test]
    fn poison_in_a_step_is_poison() {
        let fault = Fault::new(StepError(Fault::poison("no such account").into()));
        assert!(fault.is_poison());
        assert_eq!(fault.chain(), ["the step failed", "no such account"]);
    }
}
