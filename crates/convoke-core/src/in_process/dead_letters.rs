//! The dead letters of a bus, and those on their way back.
mod copies;
mod parking;

use std::{
    collections::{BTreeMap, HashMap, HashSet, VecDeque},
    pin::pin,
    sync::{Arc, MutexGuard, Weak},
    time::{Duration, SystemTime},
};

use futures_util::future::join_all;
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};
use tracing::error;
use uuid::Uuid;

use super::{
    bus::BusHub,
    consumer::{begin, durable},
    log::LOG_MAX,
    member::{BusMembership, PendingItem},
};
use crate::{
    BoxFuture,
    backend::{
        dead_letter::{
            DEAD_LETTER_PAGE_MAX, DeadLetter, DeadLetterFilter, DeadLetterPage, DeadLetterUsage, DeadLetters,
            Replay, ReplayOutcome, StoredDeadLetter,
        },
        parking::ParkingKey,
        transport::{Consume, ConsumeSpec, Settled, Subscription, TransportError, TransportErrorKind},
    },
    base::sync::Mutex,
};
pub(super) use parking::BusParking;

/// Dead letters a bus keeps; the oldest make room.
const DEAD_MAX: usize = 10_000;
/// With this many dead letters stored, those of unreadable messages are rejected.
const UNREADABLE_MAX: usize = DEAD_MAX / 2;
/// The time for which it is remembered that a replay was handled.
pub(super) const KEEP: Duration = Duration::from_hours(30 * 24);
/// Takes the place of the service in the queue of a command's replays.
const ANY_SERVICE: &str = "*";
/// Pause before a replay that was handed back is handed over again: its node is leaving.
const BACK_PAUSE: Duration = Duration::from_millis(10);

/// The dead letters of a bus, and what waits for its handler again.
#[derive(Default)]
pub(super) struct BusDeadLetters(Mutex<DeadLetterState>);

#[derive(Default)]
struct DeadLetterState {
    last: u64,
    kept: VecDeque<StoredDeadLetter>,
    /// The numbers of the kept dead letters, by service and identity.
    numbers: HashMap<String, u64>,
    /// Replays by the consumer they are for.
    waiting: HashMap<String, VecDeque<ReturningLetter>>,
    /// The messages that wait behind letters of their key, by service, subscription and key.
    parked: HashMap<[String; 3], BusParkedKey>,
    /// Consumers that are there.
    readers: HashMap<String, usize>,
    /// The nodes that have started each consumer. Some may have left since.
    members: HashMap<String, Vec<Weak<BusMembership>>>,
}

impl DeadLetterState {
    fn find(&self, number: u64) -> Option<usize> {
        self.kept.binary_search_by_key(&number, |kept| kept.number).ok()
    }

    fn take(&mut self, number: u64) -> Option<StoredDeadLetter> {
        let taken = self.kept.remove(self.find(number)?)?;
        self.numbers.remove(&place(&taken.service, &taken.letter.identity()));
        Some(taken)
    }

    /// Removes a dead letter, and releases the key that it holds. Returns `false` if there is none.
    fn discard(&mut self, number: u64) -> bool {
        let Some(letter) = self.take(number) else { return false };
        if letter.letter.holds {
            self.give_back(ReturningLetter { letter, skip: true });
        }
        true
    }

    fn give_back(&mut self, back: ReturningLetter) {
        let name = place_of(&back.letter);
        self.waiting.entry(name).or_default().push_back(back);
    }

    /// Returns `true` if a running node would take the replay.
    fn has_reader(&self, letter: &StoredDeadLetter) -> bool {
        let members = self.members.get(&place_of(letter));
        members.into_iter().flatten().any(is_here)
    }
}

fn is_here(member: &Weak<BusMembership>) -> bool {
    member.upgrade().is_some_and(|member| member.is_here())
}

/// A letter on its way back.
#[derive(Clone)]
struct ReturningLetter {
    letter: StoredDeadLetter,
    skip: bool,
}

/// A key that is held, or was.
#[derive(Default)]
struct BusParkedKey {
    /// The messages whose letters hold it, by handler.
    heads: BTreeMap<String, Uuid>,
    waiting: VecDeque<(u64, DeadLetter)>,
}

impl BusDeadLetters {
    fn lock(&self) -> MutexGuard<'_, DeadLetterState> {
        self.0.lock()
    }

    /// Keeps a letter, unless it tells of a failure that is known, and returns its number.
    pub(super) fn dead_letter(&self, service: &str, letter: DeadLetter) -> Result<u64, TransportError> {
        let mut state = self.lock();
        let identity = place(service, &letter.identity());
        if let Some(known) = state.numbers.get(&identity) {
            return Ok(*known);
        }
        if letter.is_unreadable() && state.kept.len() >= UNREADABLE_MAX {
            let text = format!("the bus holds {UNREADABLE_MAX} or more dead letters; replay or drop some");
            return Err(TransportError::new(TransportErrorKind::NoRoom, text));
        }
        state.last += 1;
        let number = state.last;
        state.numbers.insert(identity, number);
        let service = service.to_owned();
        state.kept.push_back(StoredDeadLetter {
            number,
            dead_lettered_at: SystemTime::now(),
            service,
            letter,
        });
        if state.kept.len() > DEAD_MAX {
            let StoredDeadLetter { number: oldest, ref letter, .. } = state.kept[0];
            error!(
                number = oldest,
                releases_key = letter.holds,
                "too many dead letters; evicting the oldest"
            );
            state.discard(oldest);
        }
        Ok(number)
    }

    pub(super) fn all(&self) -> Vec<DeadLetter> {
        self.lock().kept.iter().map(|kept| kept.letter.clone()).collect()
    }

    /// Returns `true` if a replay waits for a consumer that is there.
    pub(super) fn is_behind(&self) -> bool {
        let state = self.lock();
        let there = |name: &String| state.readers.get(name).is_some_and(|readers| *readers > 0);
        state.waiting.iter().any(|(name, letters)| !letters.is_empty() && there(name))
    }

    fn page(&self, filter: &DeadLetterFilter, after: u64, limit: usize) -> DeadLetterPage {
        let state = self.lock();
        let mut found = state.kept.iter().filter(|kept| kept.number > after && filter.matches(kept));
        let letters: Vec<_> = found.by_ref().take(limit.clamp(1, DEAD_LETTER_PAGE_MAX)).cloned().collect();
        let next = found.next().and_then(|_| letters.last().map(|last| last.number));
        DeadLetterPage { letters, next }
    }

    fn replay(&self, number: u64, node: Option<&str>) -> Result<ReplayOutcome, TransportError> {
        let mut state = self.lock();
        let Some(at) = state.find(number) else { return Ok(ReplayOutcome::NotFound) };
        let letter = state.kept[at].clone();
        if let Some(moved) = node.and_then(|node| letter.letter.moved_to(node)) {
            let letter = StoredDeadLetter { letter: moved, ..letter };
            if !state.has_reader(&letter) {
                let (node, service) = (&letter.letter.node, &letter.service);
                let text = format!("`{node}` is not a running node of `{service}` with per-node handlers");
                return Err(TransportError::new(TransportErrorKind::Refused, text));
            }
            state.give_back(ReturningLetter { letter, skip: false });
            state.discard(number);
            return Ok(ReplayOutcome::Sent);
        }
        let is_taken = state.has_reader(&letter);
        let waiting = state.waiting.get(&place_of(&letter));
        if !waiting.into_iter().flatten().any(|back| back.letter.number == number) {
            state.give_back(ReturningLetter { letter, skip: false });
        }
        if !is_taken {
            return Ok(ReplayOutcome::Waiting);
        }
        state.take(number);
        Ok(ReplayOutcome::Sent)
    }

    fn held<T>(
        &self,
        service: &str,
        place: &ParkingKey,
        change: impl FnOnce(&mut BusParkedKey, &mut u64) -> T,
    ) -> T {
        let mut state = self.lock();
        let DeadLetterState { parked, last, .. } = &mut *state;
        let key = [service, &place.target, &place.key].map(str::to_owned);
        let held = parked.entry(key.clone()).or_default();
        let changed = change(held, last);
        if held.heads.is_empty() && held.waiting.is_empty() {
            parked.remove(&key);
        }
        changed
    }
}

fn place(service: &str, target: &str) -> String {
    format!("{service} {target}")
}

/// The queue of a dead letter's replay. A command goes to any node that handles it, whatever its service.
fn place_of(stored: &StoredDeadLetter) -> String {
    match stored.letter.subscription {
        Subscription::Jobs => place(ANY_SERVICE, &stored.letter.message.name),
        _ => place(&stored.service, &stored.letter.target()),
    }
}

/// Hands the replays of one consumer over.
struct BusReplayer {
    bus: Arc<BusHub>,
    membership: Arc<BusMembership>,
    places: HashSet<String>,
    /// The name of the subscription's cursor, and this node's reader of it.
    member: Option<(String, u64)>,
    consume: Arc<dyn Consume>,
    slots: Arc<Semaphore>,
}

/// Starts handing over what comes back for a consumer. A view dead-letters nothing.
pub(super) fn start(
    bus: &Arc<BusHub>,
    membership: &Arc<BusMembership>,
    spec: &ConsumeSpec,
    consume: &Arc<dyn Consume>,
    reader: u64,
) {
    let identity = &membership.identity;
    let places: HashSet<_> = match &spec.subscription {
        Subscription::View => return,
        Subscription::Jobs => spec.names.iter().map(|name| place(ANY_SERVICE, name)).collect(),
        other => [place(&identity.service, &other.target(&identity.node))].into(),
    };
    let mut state = bus.letters.lock();
    for place in &places {
        *state.readers.entry(place.clone()).or_default() += 1;
        let members = state.members.entry(place.clone()).or_default();
        members.retain(is_here);
        members.push(Arc::downgrade(membership));
    }
    drop(state);
    let slots = Arc::new(Semaphore::new(spec.in_flight_max.clamp(1, LOG_MAX)));
    let member = durable(identity, &spec.subscription).map(|cursor| (cursor, reader));
    let (bus, membership, consume) = (bus.clone(), membership.clone(), consume.clone());
    tokio::spawn(BusReplayer { bus, membership, places, member, consume, slots }.run());
}

impl BusReplayer {
    async fn run(self) {
        let membership = self.membership.clone();
        let mut left = pin!(membership.left());
        loop {
            let slot = tokio::select! {
                biased;
                () = &mut left => return,
                slot = self.slots.clone().acquire_owned() => slot.expect("the semaphore is never closed"),
            };
            let mut stored = pin!(self.bus.stored.notified());
            stored.as_mut().enable(); // before the look, so that none is missed
            if let Some((back, underway)) = self.take() {
                self.hand_over(back, (slot, underway));
                continue;
            }
            drop(slot);
            tokio::select! {
                biased;
                () = &mut left => return,
                () = stored => {}
            }
        }
    }

    fn is_ours(&self, letter: &DeadLetter) -> bool {
        let Some((cursor, reader)) = &self.member else { return true };
        self.bus
            .cursors
            .lock()
            .get(cursor)
            .is_none_or(|cursor| cursor.versions.replays(*reader, &letter.message.name))
    }

    /// Counted as under way before it is out of the queue: whoever waits for rest sees one or the other.
    fn take(&self) -> Option<(ReturningLetter, [PendingItem; 2])> {
        let mut state = self.bus.letters.lock();
        let own = state
            .waiting
            .iter_mut()
            .filter(|(place, queue)| !queue.is_empty() && self.places.contains(*place));
        let back =
            own.min_by_key(|(place, _)| *place)?.1.pop_front_if(|back| self.is_ours(&back.letter.letter))?;
        state.take(back.letter.number); // it was kept if the replay had to wait
        Some((back, [self.bus.pending.enter(), self.membership.in_hand.enter()]))
    }

    fn hand_over(&self, back: ReturningLetter, held: impl Send + 'static) {
        let mut incoming = back.letter.letter.message.clone();
        incoming.received = Instant::now();
        let DeadLetter { handler, replays, holds, .. } = &back.letter.letter;
        let (handler, holds, skip) = (handler.clone(), *holds, back.skip);
        let replay = Replay { handler, number: replays + 1, keep: KEEP, holds, skip };
        let again = {
            let (consume, incoming, replay) = (self.consume.clone(), incoming.clone(), replay.clone());
            move || begin(&|| consume.replay(incoming.clone(), replay.clone()))
        };
        let mut settling = vec![again()];
        if self.bus.faults.delivers_twice() {
            settling.push(again());
        }
        let (bus, membership, place) = (self.bus.clone(), self.membership.clone(), place_of(&back.letter));
        tokio::spawn(async move {
            let work = async {
                let mut settled = join_all(settling).await;
                if bus.faults.redelivers() {
                    settled.push(again().await);
                }
                if settled.contains(&Settled::HandBack) { Settled::HandBack } else { Settled::Done }
            };
            let settled = membership.unless_cut(work).await;
            if let Some(settled) = settled {
                membership.count(settled);
            }
            if settled != Some(Settled::Done) {
                if membership.is_here() {
                    sleep(BACK_PAUSE).await;
                }
                bus.letters.lock().waiting.entry(place).or_default().push_front(back);
                bus.stored.notify_waiters();
            }
            drop(held);
        });
    }
}

impl Drop for BusReplayer {
    fn drop(&mut self) {
        for place in &self.places {
            if let Some(readers) = self.bus.letters.lock().readers.get_mut(place) {
                *readers -= 1;
            }
        }
        self.bus.stored.notify_waiters();
    }
}

/// The dead letters of a bus.
pub(super) struct DeadLetterAdmin(pub(super) Arc<BusHub>);

impl DeadLetters for DeadLetterAdmin {
    fn usage(&self, _: Instant) -> BoxFuture<'_, Result<Option<DeadLetterUsage>, TransportError>> {
        let used = self.0.letters.lock().kept.len() as u64;
        Box::pin(async move { Ok(Some(DeadLetterUsage { used, max: DEAD_MAX as u64, in_bytes: false })) })
    }
    fn list<'a>(
        &'a self,
        filter: &'a DeadLetterFilter,
        after: u64,
        limit: usize,
        _: Instant,
    ) -> BoxFuture<'a, Result<DeadLetterPage, TransportError>> {
        Box::pin(async move { Ok(self.0.letters.page(filter, after, limit)) })
    }
    fn show(
        &self,
        number: u64,
        _: Instant,
    ) -> BoxFuture<'_, Result<Option<StoredDeadLetter>, TransportError>> {
        let letters = &self.0.letters;
        Box::pin(async move { Ok(letters.lock().kept.iter().find(|kept| kept.number == number).cloned()) })
    }
    fn replay(&self, number: u64, by: Instant) -> BoxFuture<'_, Result<bool, TransportError>> {
        Box::pin(async move { Ok(self.replay_on(number, None, by).await? != ReplayOutcome::NotFound) })
    }
    fn replay_on<'a>(
        &'a self,
        number: u64,
        node: Option<&'a str>,
        _: Instant,
    ) -> BoxFuture<'a, Result<ReplayOutcome, TransportError>> {
        Box::pin(async move {
            let outcome = self.0.letters.replay(number, node);
            self.0.stored.notify_waiters();
            outcome
        })
    }
    fn discard(&self, number: u64, _: Instant) -> BoxFuture<'_, Result<bool, TransportError>> {
        Box::pin(async move {
            let was_there = self.0.letters.lock().discard(number);
            self.0.stored.notify_waiters();
            Ok(was_there)
        })
    }
}
