//! Lists and erases the messages on a bus.
use tokio::time::Instant;

use super::{InProcess, log::BusLog};
use crate::{
    BoxFuture,
    backend::transport::{CopyPlace, Incoming, StoredCopies, StoredCopy, Transport, TransportError},
    message::{envelope::Envelope, payload::Payload},
};

/// The most copies in one page.
const PAGE_MAX: usize = 256;

impl StoredCopies for InProcess {
    fn copies_after(
        &self,
        place: CopyPlace,
        after: u64,
        by: Instant,
    ) -> BoxFuture<'_, Result<Vec<(u64, StoredCopy)>, TransportError>> {
        Box::pin(async move {
            Ok(match (place, self.table()) {
                (CopyPlace::Events(partition), _) => logged(&self.bus.events, Some(partition), after),
                (_, Some(table)) => table.copies_after(place, after, by).await?,
                (CopyPlace::Queued, None) => logged(&self.bus.jobs.log, None, after),
                (CopyPlace::Delayed, None) => {
                    let page = self.bus.scheduled.lock().page(after, PAGE_MAX).commands.into_iter();
                    page.map(|one| (one.position, copy(&one.name, one.payload, one.envelope))).collect()
                }
                (_, None) => {
                    self.bus.letters.copies_after(&self.open_membership()?.identity.service, place, after)
                }
            })
        })
    }

    fn erase<'a>(
        &'a self,
        place: CopyPlace,
        number: u64,
        message: &'a Incoming,
        by: Instant,
    ) -> BoxFuture<'a, Result<(), TransportError>> {
        Box::pin(async move {
            match (place, self.table()) {
                (CopyPlace::Events(_), _) => self.bus.events.erase(number),
                (_, Some(table)) => table.erase(number, message.envelope.id(), by).await?,
                (CopyPlace::Queued, None) => self.bus.jobs.erase(&message.name, number),
                (CopyPlace::Delayed, None) => drop(self.cancel(message.envelope.id(), by).await?),
                (_, None) => self.bus.letters.erase(place, number),
            }
            Ok(())
        })
    }

    fn is_erased(&self, _: u64, _: Instant) -> BoxFuture<'_, Result<bool, TransportError>> {
        Box::pin(std::future::ready(Ok(false))) // a placeholder keeps its number
    }
}

fn logged(log: &BusLog, partition: Option<u8>, after: u64) -> Vec<(u64, StoredCopy)> {
    let all = std::iter::successors(log.get(after + 1).ok(), |(number, _)| log.get(number + 1).ok());
    all.filter(|(_, stored)| partition.is_none_or(|partition| partition == stored.1.partition))
        .map(|(number, one)| (number, copy(one.1.name, Some(one.1.payload.clone()), one.1.envelope.clone())))
        .take(PAGE_MAX)
        .collect()
}

fn copy(name: &str, payload: Option<Payload>, envelope: Envelope) -> StoredCopy {
    let (name, received) = (name.into(), Instant::now());
    payload.map_or(StoredCopy::Unreadable, |payload| {
        StoredCopy::Message(Incoming { name, payload, envelope, received, position: None, stored: None })
    })
}
