//! Compares the two records of a pairing, and changes them.
use std::{mem, sync::Arc, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use super::record::PairingRecord;
use crate::{
    backend::{
        store::{InboxStore, StoreError, StoreErrorKind, VersionedRecord},
        stores::Stores,
        transport::{NodeIdentity, Transport},
    },
    config::profile::Profile,
};

/// The interval at which a running node reads each record.
pub(crate) const CHECK_EVERY: Duration = Duration::from_secs(2);
/// How long the nodes of another pairing have to show that they are running.
pub(crate) const ANSWER_WAIT: Duration = Duration::from_secs(5);
/// The interval at which the records are read during that wait.
const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// The most writes that one [`PairingSides::settle`] loses to other nodes.
const LOST_WRITES_MAX: usize = 16;

const STORE: usize = 0;
const BROKER: usize = 1;

/// A service's store and its broker, as one node reaches them.
pub(crate) struct PairingSides {
    identity: NodeIdentity,
    scope: String,
    /// The store, and then the broker if there is one.
    sides: Vec<Arc<dyn InboxStore>>,
    names: [&'static str; 2],
    /// The number of sides that must name the other one.
    bound: usize,
    /// False for a store that only one node can reach, such as SQLite.
    is_shared: bool,
    /// True if all nodes must use the same store. With one that is not shared, this must then be the only node.
    pub(crate) needs_one_store: bool,
    is_guarded: bool,
    /// True if an operator has confirmed the pairing.
    pub(super) is_adopting: bool,
}

/// A store and a broker that belong together.
#[derive(Clone, Copy)]
pub(crate) struct Pair {
    /// The ID of each side.
    ids: [Uuid; 2],
    /// For each side, a time that changes when it loses its record.
    created: [u64; 2],
}

/// What a service leaves behind when its pairing changes.
#[derive(Default)]
pub(crate) struct PairingChange {
    pub(crate) text: String,
    pub(crate) has_new_store: bool,
    pub(crate) has_new_broker: bool,
}

impl Pair {
    /// Returns which sides have lost their data since `earlier`, if any has.
    pub(crate) fn emptied_since(self, earlier: Self) -> Option<PairingChange> {
        let [has_new_store, has_new_broker] =
            [STORE, BROKER].map(|side| self.created[side] != earlier.created[side]);
        let text = format!("the {} was emptied or replaced", if has_new_store { "store" } else { "broker" });
        (has_new_store || has_new_broker).then_some(PairingChange { text, has_new_store, has_new_broker })
    }
}

/// The reason why [`PairingSides::settle`] has not paired the sides.
pub(crate) enum Unpaired {
    /// The store or the broker failed.
    Failed(StoreError),
    /// A side belongs to another pairing. The text names both, and the fix.
    Rejected(PairingChange),
}

impl From<StoreError> for Unpaired {
    fn from(error: StoreError) -> Self {
        Self::Failed(error)
    }
}

/// The records as they were read.
struct Found {
    records: Vec<VersionedRecord<PairingRecord>>,
    pair: Pair,
    /// The sides that name another partner.
    foreign: Vec<usize>,
}

impl PairingSides {
    /// Returns `None` if the broker keeps no records. Unless `shares_work`, other nodes may have other stores.
    pub(crate) fn new(
        identity: &NodeIdentity,
        stores: &Stores,
        transport: &dyn Transport,
        shares_work: bool,
    ) -> Option<Self> {
        let (NodeIdentity { namespace, service, .. }, capability) = (identity, transport.capability());
        let broker = if capability.networked { Some(transport.pairing(namespace, service)?) } else { None };
        Some(Self {
            identity: identity.clone(),
            scope: identity.pairing_scope(),
            names: [stores.idempotency.name(), capability.name],
            bound: 1 + usize::from(broker.is_some() && shares_work),
            is_shared: stores.idempotency.is_shared(),
            needs_one_store: false,
            is_guarded: broker.as_ref().is_some_and(|broker| broker.profile > Profile::Fast),
            sides: [stores.inbox.clone()].into_iter().chain(broker.map(|broker| broker.records)).collect(),
            is_adopting: false,
        })
    }

    pub(crate) fn count(&self) -> usize {
        self.sides.len()
    }

    /// Makes each side name the other. If that replaces another pairing, it also returns a description of that.
    ///
    /// `known` is the pair under which the node has been running. `contested` is called before a wait for other nodes.
    pub(crate) async fn settle(
        &self,
        known: Option<Pair>,
        contested: impl Fn(String),
    ) -> Result<(Pair, Option<PairingChange>), Unpaired> {
        let mut replaced = None;
        'rounds: for _ in 0..LOST_WRITES_MAX {
            let mut found = self.read(known).await?;
            if !found.foreign.is_empty() {
                contested(self.describe(&found));
                found = self.ask(found, known).await?;
                replaced = self.may_replace(&found)?.or(replaced);
            }
            for (side, record) in found.records.iter_mut().enumerate() {
                match self.write(side, record, found.pair).await {
                    Err(error) if error.kind() == StoreErrorKind::Conflict => continue 'rounds,
                    written => written?,
                }
            }
            return Ok((found.pair, replaced));
        }
        Err(StoreError::conflict().into())
    }

    /// Returns `true` if a side is still as `pair` left it, and then answers a node that asks.
    pub(crate) async fn check(&self, side: usize, pair: Pair) -> Result<bool, StoreError> {
        let mut record = self.load(side).await?;
        let PairingRecord { id, created_unix_ms, partner, .. } = record.value;
        let is_intact = id == pair.ids[side]
            && created_unix_ms == pair.created[side]
            && (side >= self.bound || partner == Some(self.partner(side, pair.ids)));
        if is_intact {
            self.write(side, &mut record, pair).await?;
        }
        Ok(is_intact)
    }

    /// Returns `true` if the store names the broker of `pair` now. It writes nothing.
    pub(crate) async fn owns_store(&self, pair: Pair) -> bool {
        self.load(STORE).await.is_ok_and(|record| record.value.partner == Some(pair.ids[BROKER]))
    }

    /// The ID that a side names. To the broker, all stores that are not shared count as one, unless the service needs a single
    /// store. Then the ID also depends on the node, because a second node may have been given a copy of the file.
    fn partner(&self, side: usize, ids: [Uuid; 2]) -> Uuid {
        if side == STORE || self.is_shared {
            ids[1 - side]
        } else if self.needs_one_store {
            Uuid::from_u64_pair(xxh3_64(self.identity.node.as_bytes()), ids[STORE].as_u64_pair().1)
        } else {
            Uuid::max()
        }
    }

    /// Returns `true` if the broker may have been used with this node's unshared store, under another node ID or other handlers.
    fn may_be_own_file(&self, side: usize, partner: Uuid, ids: [Uuid; 2]) -> bool {
        let is_own = partner.is_max() || partner.as_u64_pair().1 == ids[STORE].as_u64_pair().1;
        side == BROKER && !self.is_shared && is_own
    }

    /// Returns `true` if neither side has a record.
    pub(super) async fn is_unknown(&self) -> bool {
        let records = join_all((0..self.count()).map(|side| self.load(side))).await;
        records.iter().all(|record| record.as_ref().is_ok_and(|record| record.value.id.is_nil()))
    }

    async fn load(&self, side: usize) -> Result<VersionedRecord<PairingRecord>, StoreError> {
        match VersionedRecord::load(&self.sides[side], self.scope.clone()).await {
            // An operator can replace a damaged record.
            Err(error) if self.is_adopting && error.kind() == StoreErrorKind::Refused => {
                self.sides[side].remove(&self.scope).await?;
                Ok(VersionedRecord::empty(&self.sides[side], self.scope.clone()))
            }
            loaded => loaded,
        }
    }

    /// Reads the records, and creates those that are missing.
    async fn read(&self, known: Option<Pair>) -> Result<Found, StoreError> {
        let (mut records, mut ids, mut created) = (Vec::new(), [Uuid::nil(); 2], [0; 2]);
        // The broker comes first, so that a node which waits for it leaves the store alone.
        for side in (0..self.count()).rev() {
            // A side that lost its record gets its ID back, so that its backups stay valid.
            let id = known.map_or_else(Uuid::now_v7, |known| known.ids[side]);
            let mut record = self.load(side).await?;
            record.update(|record| record.create(id)).await?;
            (ids[side], created[side]) = (record.value.id, record.value.created_unix_ms);
            records.insert(0, record);
        }
        let is_foreign = |side: &usize| {
            let is_own = |id| {
                id == self.partner(*side, ids)
                    || known.is_some_and(|known| id == self.partner(*side, known.ids))
            };
            records[*side].value.partner.is_some_and(|partner| !is_own(partner))
        };
        let foreign = (0..self.bound).filter(is_foreign).collect();
        let pair = Pair { ids, created };
        Ok(Found { records, pair, foreign })
    }

    async fn write(
        &self,
        side: usize,
        record: &mut VersionedRecord<PairingRecord>,
        pair: Pair,
    ) -> Result<(), StoreError> {
        let (before, partner) = (record.value.clone(), self.partner(side, pair.ids));
        if side < self.bound {
            record.value.pair_with(partner, self.names[1 - side], &self.identity.node, self.is_guarded);
        }
        record.value.renew();
        if record.value == before { Ok(()) } else { record.save().await }
    }

    /// Asks whether nodes of the other pairing are running, and fails if one answers.
    ///
    /// An answer does not end the wait. It may come from a node that is about to repair the side which lost its record.
    async fn ask(&self, mut found: Found, known: Option<Pair>) -> Result<Found, Unpaired> {
        let answers: Vec<_> = found.records.iter().map(|record| record.value.answers).collect();
        for side in &found.foreign {
            found.records[*side].update(|record| !mem::replace(&mut record.is_asked, true)).await?;
        }
        let deadline = Instant::now() + ANSWER_WAIT;
        while !found.foreign.is_empty() && Instant::now() < deadline {
            sleep(LOOK_AGAIN).await;
            found = self.read(known).await?;
        }
        let answered =
            found.foreign.iter().find(|side| found.records[**side].value.answers != answers[**side]);
        let Some(side) = answered else { return Ok(found) };
        let node = found.records[*side].value.node.escape_debug();
        let fix = if *side == BROKER && !self.is_shared && self.needs_one_store {
            "On SQLite, this service can have only one node: stop the other one, or give all nodes one Postgres database"
        } else {
            "Check NATS_URL, REDIS_URL and DATABASE_URL, or stop those nodes first"
        };
        let text = self.rejection(&found, &format!("The node `{node}` of that pairing is running. {fix}"));
        Err(Unpaired::Rejected(PairingChange { text, ..PairingChange::default() }))
    }

    /// Decides on a pairing none of whose nodes is running. Returns its description if an operator should know of the change.
    fn may_replace(&self, found: &Found) -> Result<Option<PairingChange>, Unpaired> {
        let foreign = || found.foreign.iter().map(|side| &found.records[*side].value);
        let is_expected = |side: &usize| {
            let partner = found.records[*side].value.partner;
            partner.is_some_and(|id| id.is_nil() || self.may_be_own_file(*side, id, found.pair.ids))
        };
        if found.foreign.iter().all(is_expected) {
            return Ok(None); // the service gets its first broker, keeps its file, or the conflict has ended
        }
        let is_return = self.is_return(found);
        let change = |text| PairingChange {
            text,
            has_new_store: found.foreign.contains(&BROKER),
            has_new_broker: found.foreign.contains(&STORE),
        };
        if self.is_adopting || !is_return && !self.is_guarded && foreign().all(|record| !record.is_guarded) {
            return Ok(Some(change(self.describe(found))));
        }
        let reason = if is_return {
            let fix = match &*found.records[BROKER].value.partner_name {
                "redis" => "Set REDIS_URL to the store that it used last",
                "postgres" | "sqlite" => "Set DATABASE_URL to the store that it used last",
                _ => "Check REDIS_URL and DATABASE_URL",
            };
            format!(
                "The service has left this store, so handlers would repeat the work that they have done since. {fix}"
            )
        } else {
            "Under the profiles `ha` and `strict`, nodes do not change that. Check NATS_URL, REDIS_URL and DATABASE_URL".to_owned()
        };
        let service = &self.identity.service;
        let reason =
            format!("{reason}, or confirm the change with `convoke store adopt --service {service}`");
        Err(Unpaired::Rejected(change(self.rejection(found, &reason))))
    }

    /// Returns `true` if the broker has gone from this store to another one. Handlers would take it for a restored backup.
    fn is_return(&self, found: &Found) -> bool {
        let ([store, broker], true) = (&found.records[..], found.foreign.contains(&BROKER)) else {
            return false;
        };
        let (store, broker) = (&store.value, &broker.value);
        // The ID under which the broker knows an unshared store shares only its random end with the store's own.
        let is_listed = broker.former.iter().any(|former| former.as_u64_pair().1 == store.id.as_u64_pair().1);
        // Without that list, the store still names the broker. So does a new one, which is younger, during its takeover.
        let is_older =
            broker.partner.is_some_and(|current| current.get_version_num() == 7 && store.id < current);
        is_listed || store.partner == Some(broker.id) && (is_older || self.names[STORE] == self.names[BROKER])
    }

    fn rejection(&self, found: &Found, reason: &str) -> String {
        let (service, conflict) = (&self.identity.service, self.describe(found));
        format!("failed to pair the store and the broker of `{service}`: {conflict}. {reason}")
    }

    fn describe(&self, found: &Found) -> String {
        let conflict = |side: &usize| {
            let (record, other) = (&found.records[*side].value, 1 - side);
            format!(
                "{} was last used with {}, and is now given {}",
                label(*side, self.names[*side], record.id),
                label(other, &record.partner_name, record.partner.unwrap_or_default()),
                label(other, self.names[other], found.pair.ids[other]),
            )
        };
        found.foreign.iter().map(conflict).collect::<Vec<_>>().join("; ")
    }
}

/// Names a side by its backend and the random end of its ID.
fn label(side: usize, name: &str, id: Uuid) -> String {
    if id.is_nil() {
        return "no broker".to_owned();
    }
    format!("the {} {} {:08x}", name.escape_debug(), ["store", "broker"][side], id.as_u128() & 0xffff_ffff)
}
