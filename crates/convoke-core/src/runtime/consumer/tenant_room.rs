//! Keeps one tenant's dead letters from evicting another's.
//!
//! A full store evicts its oldest dead letter, whoever it belongs to. So before the store is full, a tenant that has more
//! than its share makes room for each new dead letter by evicting its own oldest.
use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use tokio::{
    sync::{Mutex, MutexGuard},
    time::Instant,
};
use tracing::error;

use crate::{
    backend::dead_letter::{DeadLetter, DeadLetterFilter, DeadLetterUsage},
    message::payload::Payload,
    runtime::{node::NodeInner, shared::Unanswered},
};

const MAKE_ROOM: &str = "make room for a dead letter";
/// One in this many parts of the store is reserved for the tenants that are within their share.
const RESERVE_PARTS: u64 = 8;
/// A tenant's share is one in this many parts of the store.
const SHARE_PARTS: u64 = 128;
/// What a dead letter is assumed to take besides its payload, headers and errors.
const OVERHEAD_BYTES: usize = 512;
/// The most dead letters that are read at once.
const PAGE_MAX: usize = 64;
/// The age at which the index is built again, because it does not see replays, drops and expiry.
const INDEX_AGE_MAX: Duration = Duration::from_mins(10);

/// Lets a subscription store one dead letter at a time, so that each finds the room that was made for it.
#[derive(Default)]
pub(super) struct TenantRoom(Mutex<LetterIndex>);

/// The dead letters up to a number, by tenant. It is built only while the store is almost full.
#[derive(Default)]
pub(super) struct LetterIndex {
    since: Option<Instant>,
    seen: u64,
    tenants: HashMap<String, TenantLetters>,
}

#[derive(Default)]
struct TenantLetters {
    /// The number and size of each, oldest first.
    letters: VecDeque<(u64, u64)>,
    size: u64,
}

impl TenantRoom {
    /// Makes room for a dead letter. Hold the result until it is stored. It is `None` if the app has no tenants.
    pub(super) async fn make(
        &self,
        node: &NodeInner,
        letter: &DeadLetter,
    ) -> Option<MutexGuard<'_, LetterIndex>> {
        node.tenant_header.as_ref()?;
        let mut index = self.0.lock().await;
        // The store rejects an unreadable message's dead letter long before it is full.
        if !letter.is_unreadable()
            && let Err(Unanswered::Rejected(error)) = index.make_room(node, letter).await
        {
            error!(%error, "failed to make room for a dead letter; it may evict another tenant's");
        }
        Some(index)
    }
}

impl LetterIndex {
    async fn make_room(&mut self, node: &NodeInner, letter: &DeadLetter) -> Result<(), Unanswered> {
        let Some(store) = node.transport.dead_letters() else { return Ok(()) };
        let Some(usage) = node.until_answered(MAKE_ROOM, |by| store.usage(by)).await? else { return Ok(()) };
        if usage.used < usage.max / 2 || self.since.is_none_or(|since| since.elapsed() > INDEX_AGE_MAX) {
            *self = Self { since: Some(Instant::now()), ..Self::default() };
        }
        let tenant_of =
            |letter: &DeadLetter| node.tenant_of(&letter.message.envelope).unwrap_or_default().to_owned();
        let (tenant, size, all) = (tenant_of(letter), room_for(letter, usage), DeadLetterFilter::all());
        // Sizes are estimates, so a dead letter may evict twice its own.
        let mut excess =
            (usage.used + size).saturating_sub(usage.max - usage.max / RESERVE_PARTS).min(2 * size);
        let mut has_more = true;
        while excess > 0 {
            let own = self.tenants.entry(tenant.clone()).or_default();
            if own.size > usage.max / SHARE_PARTS
                && let Some((number, size)) = own.letters.pop_front()
            {
                own.size -= size;
                // The number belongs to another dead letter if the store was replaced.
                let oldest = node.until_answered(MAKE_ROOM, |by| store.show(number, by)).await?;
                if oldest.is_some_and(|oldest| tenant_of(&oldest.letter) == tenant)
                    && node.until_answered(MAKE_ROOM, |by| store.discard(number, by)).await?
                {
                    error!(number, tenant, "a tenant has too many dead letters; evicting its oldest");
                    excess = excess.saturating_sub(size);
                }
            } else if has_more {
                let after = self.seen;
                let page = node.until_answered(MAKE_ROOM, |by| store.list(&all, after, PAGE_MAX, by)).await?;
                for stored in &page.letters {
                    let (of, size) = (
                        self.tenants.entry(tenant_of(&stored.letter)).or_default(),
                        room_for(&stored.letter, usage),
                    );
                    of.letters.push_back((stored.number, size));
                    of.size += size;
                }
                self.seen = page.next.or(page.letters.last().map(|last| last.number)).unwrap_or(after);
                has_more = page.next.is_some();
            } else {
                break;
            }
        }
        Ok(())
    }
}

/// What a dead letter takes, in the store's unit.
fn room_for(letter: &DeadLetter, usage: DeadLetterUsage) -> u64 {
    if !usage.in_bytes {
        return 1;
    }
    let payload = if let Payload::Bytes { bytes, .. } = &letter.message.payload { bytes.len() } else { 0 };
    let headers = letter.message.envelope.headers.iter().map(|(name, value)| name.len() + value.len());
    (OVERHEAD_BYTES + payload + headers.chain(letter.errors.iter().map(String::len)).sum::<usize>()) as u64
}
