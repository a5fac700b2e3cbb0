//! Messages and writes that a handler stages: they leave with its outcome, or not at all.
use std::{error::Error, fmt, iter::successors, sync::Weak, time::SystemTime};

use crate::{
    backend::{
        outbox::{Writes, partition_slot_key},
        store::{IdempotencyStore, StoreError},
        transport::{Outgoing, PARTITION_UNKEYED},
    },
    message::{
        Invalid,
        error::{DeliveryError, joined},
        outcome::Fault,
    },
    workflow::OpenTransaction,
};

/// The messages that wait for the outcome.
#[derive(Debug, Default)]
pub(crate) struct StagedMessages {
    pub(crate) messages: Vec<StagedItem>,
    pub(crate) writes: Vec<Writes>,
    /// The first thing that was wrong: none of it leaves.
    pub(crate) problem: Option<String>,
    /// Recognizes the errors with which the handler's transaction reports an outage of the store.
    pub(crate) is_outage: Option<OutageTest>,
    /// The transaction whose prepared statements may be outdated.
    pub(crate) transaction: Option<Weak<dyn OpenTransaction>>,
}

pub(crate) type OutageTest = fn(&(dyn Error + 'static)) -> bool;

/// The most causes of a fault that are tested for an outage. A chain of sources can be a cycle.
const CAUSES_MAX: usize = 16;

impl StagedMessages {
    pub(crate) fn refuse(&mut self, name: &str, invalid: &Invalid) {
        self.problem.get_or_insert_with(|| format!("cannot stage `{name}`: {invalid}"));
    }

    /// Discards what a failed attempt staged. If it lost the store, the failure becomes an unavailable store. The attempt's
    /// transaction or `store` can tell.
    pub(crate) fn discard(
        self,
        failed: DeliveryError,
        store: Option<&dyn IdempotencyStore>,
    ) -> DeliveryError {
        match failed {
            DeliveryError::Faulted(fault) if !fault.is_poison() => {
                let is_outage = |cause| {
                    self.is_outage.is_some_and(|is_outage| is_outage(cause))
                        || store.is_some_and(|store| store.is_outage(cause))
                };
                if causes(&fault).any(is_outage) {
                    let outage = Fault::new(StoreError::unavailable(joined(&fault.chain())));
                    return DeliveryError::Faulted(fault.step().into_iter().fold(outage, Fault::of_step));
                }
                DeliveryError::Faulted(self.mark_if_conflict(fault))
            }
            failed => failed,
        }
    }

    /// Turns the fault of an outdated prepared statement into a [`StaleStatement`], and that of a serialization failure or
    /// deadlock into a [`LostRace`].
    pub(crate) fn mark_if_conflict(&self, fault: Fault) -> Fault {
        let Some(transaction) = self.transaction.as_ref().and_then(Weak::upgrade) else { return fault };
        if causes(&fault).any(|cause| transaction.is_conflict(cause)) {
            let lost = Fault::new(LostRace(joined(&fault.chain())));
            return fault.step().into_iter().fold(lost, Fault::of_step);
        }
        let Some(cause) = causes(&fault).find(|&cause| transaction.discard_if_stale(cause)) else {
            return fault;
        };
        let stale = Fault::new(StoreError::unavailable(StaleStatement(cause.to_string())));
        fault.step().into_iter().fold(stale, Fault::of_step)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty() && self.writes.is_empty()
    }

    /// Equal for messages that keep an order: the partition of the first that has one.
    pub(crate) fn slot_key(&self) -> String {
        let keyed = self.messages.iter().find(|staged| staged.message.partition != PARTITION_UNKEYED);
        match (keyed, self.messages.first()) {
            (Some(staged), _) => partition_slot_key(staged.message.partition),
            (None, Some(staged)) => staged.message.envelope.id().to_string(),
            (None, None) => String::new(),
        }
    }
}

fn causes(fault: &Fault) -> impl Iterator<Item = &(dyn Error + 'static)> {
    let first: &(dyn Error + 'static) = fault.source();
    successors(Some(first), |&error| error.source()).take(CAUSES_MAX)
}

/// The database has rolled a handler's transaction back in favour of a concurrent one.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct LostRace(String);

/// A migration has changed the result of a statement that a handler's connection had prepared.
///
/// It is the source of an unavailable store, so that a stored message keeps its attempts. A request treats it as a conflict.
#[derive(Debug)]
pub(crate) struct StaleStatement(String);

impl fmt::Display for StaleStatement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a table has changed since a statement was prepared: {}", self.0)
    }
}

impl Error for StaleStatement {}

/// A message that waits for the outcome.
#[derive(Debug)]
pub(crate) struct StagedItem {
    pub(crate) message: Outgoing,
    pub(crate) due: StagedDue,
}

/// The time and way in which a staged message leaves.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StagedDue {
    Published,
    Enqueued(Option<SystemTime>),
}
