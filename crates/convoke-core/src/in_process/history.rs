//! The bus forgets its events when the process ends. So it writes those that projections need to the history of their service
//! before it accepts them.
use std::{slice, sync::Arc};

use tokio::{
    sync::futures::Notified,
    time::{Instant, timeout_at},
};

use super::{InProcess, durable::HISTORY};
use crate::{
    backend::transport::{Outgoing, Receipt, TransportError, TransportErrorKind},
    runtime::projection::HistoryWriter,
};

/// The most events in one write when a starting node copies what the bus already holds.
const COPY_BATCH_MAX: usize = 256;

impl InProcess {
    /// Writes this node's history from now on, beginning with the events that the bus holds.
    pub(crate) async fn write_history(&self, history: Arc<HistoryWriter>) -> Result<(), TransportError> {
        let (membership, mut next) = (self.open_membership()?, 0);
        self.copy_to(&history, &mut next).await?;
        self.bus.set_has_history();
        if let Some(table) = self.table() {
            table.add_subscriber(HISTORY.to_owned(), history.names());
        }
        let _ = membership.history.set(history.clone()); // a node starts once
        self.copy_to(&history, &mut next).await
    }

    async fn copy_to(&self, history: &HistoryWriter, next: &mut u64) -> Result<(), TransportError> {
        let mut events = Vec::new();
        while let Ok((sequence, stored)) = self.bus.events.get(*next) {
            let event = stored.1.clone();
            *next = sequence + 1;
            events.extend(history.wants(event.name).then_some(event));
        }
        for events in events.chunks(COPY_BATCH_MAX) {
            history.append(events).await?;
        }
        Ok(())
    }

    /// Completes when any node has written to its history.
    pub(crate) fn history_written(&self) -> Notified<'_> {
        self.bus.history_written.notified()
    }

    pub(super) async fn publish_durably(
        &self,
        event: Outgoing,
        deadline: Instant,
    ) -> Result<Receipt, TransportError> {
        let (event, mut written) = (self.bus.as_stored(event)?, Vec::new());
        event.envelope.id(); // made now, so that every copy has the same
        if let Some(table) = self.table() {
            let mut queues = table.subscribers(&event, deadline).await?;
            // The history is first, so that it has every event which a group's row may later bring to a broker.
            if queues.remove(HISTORY) {
                let own = self.membership().and_then(|own| own.history.get().cloned());
                let history = own.or_else(|| table.history_for_others.get().cloned());
                let history = history.ok_or(TransportErrorKind::Unavailable)?;
                self.append_to(&history, &table.encoded(event.clone())?, deadline).await?;
                written.push(history);
            }
            table.publish(&event, Vec::from_iter(queues), deadline).await.map_err(|error| {
                if written.is_empty() || error.kind() != TransportErrorKind::Unavailable {
                    return error;
                }
                let text = format!("projections have the event, but groups do not: {error}");
                TransportError::new(TransportErrorKind::Disconnected, text)
            })?;
        } else {
            self.append(&event, &mut written, deadline).await?;
        }
        let receipt = self.bus.publish(event.clone())?;
        // A node that started meanwhile has copied the bus without this event.
        self.append(&event, &mut written, deadline).await?;
        Ok(receipt)
    }

    /// Appends the event to each history that wants it and is not in `written`.
    async fn append(
        &self,
        event: &Outgoing,
        written: &mut Vec<Arc<HistoryWriter>>,
        deadline: Instant,
    ) -> Result<(), TransportError> {
        // A node that has left the bus still publishes its outbox.
        let members = self.membership().into_iter().chain(self.bus.members());
        for history in members.filter_map(|member| member.history.get().cloned()) {
            if history.wants(event.name) && written.iter().all(|known| known.scope != history.scope) {
                self.append_to(&history, event, deadline).await?;
                written.push(history);
            }
        }
        Ok(())
    }

    async fn append_to(
        &self,
        history: &HistoryWriter,
        event: &Outgoing,
        by: Instant,
    ) -> Result<(), TransportError> {
        let appended = timeout_at(by, history.append(slice::from_ref(event))).await;
        appended.map_err(|_| TransportErrorKind::TimedOut)??;
        self.bus.history_written.notify_waiters();
        Ok(())
    }
}
