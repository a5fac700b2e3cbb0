//! The dead letters of one tenant or caller.
use std::sync::Arc;

use tokio::time::Instant;

use super::viewer::Viewer;
use crate::{
    BoxFuture,
    backend::{
        dead_letter::{DeadLetterFilter, DeadLetterPage, DeadLetters, ReplayOutcome, StoredDeadLetter},
        transport::TransportError,
    },
};

type Answer<'a, T> = BoxFuture<'a, Result<T, TransportError>>;

/// Treats the dead letters that its viewer may not see as absent.
pub(super) struct OwnDeadLetters {
    pub(super) all: Arc<dyn DeadLetters>,
    pub(super) viewer: Viewer,
}

impl DeadLetters for OwnDeadLetters {
    fn list<'a>(
        &'a self,
        filter: &'a DeadLetterFilter,
        after: u64,
        limit: usize,
        by: Instant,
    ) -> Answer<'a, DeadLetterPage> {
        Box::pin(async move {
            let mut page = self.all.list(filter, after, limit, by).await?;
            page.letters.retain(|stored| self.viewer.sees(&stored.letter.message.envelope));
            Ok(page)
        })
    }

    fn show(&self, number: u64, by: Instant) -> Answer<'_, Option<StoredDeadLetter>> {
        Box::pin(async move {
            let stored = self.all.show(number, by).await?;
            Ok(stored.filter(|stored| self.viewer.sees(&stored.letter.message.envelope)))
        })
    }

    fn replay(&self, number: u64, by: Instant) -> Answer<'_, bool> {
        Box::pin(
            async move { Ok(self.show(number, by).await?.is_some() && self.all.replay(number, by).await?) },
        )
    }

    fn replay_on<'a>(&'a self, number: u64, node: Option<&'a str>, by: Instant) -> Answer<'a, ReplayOutcome> {
        Box::pin(async move {
            match self.show(number, by).await? {
                Some(_) => self.all.replay_on(number, node, by).await,
                None => Ok(ReplayOutcome::NotFound),
            }
        })
    }

    fn discard(&self, number: u64, by: Instant) -> Answer<'_, bool> {
        Box::pin(
            async move { Ok(self.show(number, by).await?.is_some() && self.all.discard(number, by).await?) },
        )
    }
}
