use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering::SeqCst},
};

use ring::hmac;
use uuid::Uuid;

use super::foreign::ForeignMember;
use super::incompatible::{Incompatibility, IncompatiblePeers};
use super::versions::ProtocolVersions;
use crate::engine::node_file::ClusterPlace;
use crate::engine::runtime::watch;
use crate::{NodeId, Secret};

/// The identity of this node for other members.
#[derive(Debug, Clone)]
pub(crate) struct MemberIdentity {
    /// The name of its cluster.
    pub(crate) cluster: Arc<str>,
    /// The address at which others reach it.
    pub(crate) address: Arc<str>,
    /// 0: not known.
    id: Arc<AtomicU64>,
    cluster_id: Arc<OnceLock<Uuid>>,
    /// The member of another cluster that was met last.
    foreign: watch::Sender<Option<ForeignMember>>,
    /// The last such member that called this node as a member of its own cluster.
    claimant: watch::Sender<Option<ForeignMember>>,
    key: Option<hmac::Key>,
    pub(super) versions: ProtocolVersions,
    pub(super) incompatible: Arc<IncompatiblePeers>,
}

impl MemberIdentity {
    /// A node of a cluster of this name that does not know its place yet.
    pub(crate) fn new(cluster: &str, address: &str, secret: Option<&Secret>) -> Self {
        let key = secret.map(|secret| hmac::Key::new(hmac::HMAC_SHA256, secret.bytes()));
        Self::with_key(cluster.into(), address.into(), key)
    }

    /// The same node, without its place.
    pub(super) fn anonymous(&self) -> Self {
        let node = Self::with_key(Arc::clone(&self.cluster), Arc::clone(&self.address), self.key.clone());
        Self { versions: self.versions, incompatible: Arc::clone(&self.incompatible), ..node }
    }

    fn with_key(cluster: Arc<str>, address: Arc<str>, key: Option<hmac::Key>) -> Self {
        Self {
            cluster,
            address,
            id: Arc::default(),
            cluster_id: Arc::default(),
            foreign: watch::Sender::new(None),
            claimant: watch::Sender::new(None),
            key,
            versions: ProtocolVersions::OURS,
            incompatible: Arc::default(),
        }
    }

    /// The node's number, as a founder that has no place yet.
    pub(crate) fn set_id(&self, id: NodeId) {
        self.id.store(id, SeqCst);
    }

    /// Sets the place of the node: which member of which cluster it is. A founder that lost its state gets another number
    /// here; the cluster is known for good.
    pub(crate) fn set_place(&self, ClusterPlace { cluster_id, id }: ClusterPlace) {
        self.set_id(id);
        if self.cluster_id.set(cluster_id).is_err() && self.cluster_id() != Some(cluster_id) {
            tracing::error!(now = ?self.cluster_id(), wanted = %cluster_id, "this node already belongs to a cluster; ignoring the new cluster ID");
        }
    }

    pub(crate) fn id(&self) -> Option<NodeId> {
        Some(self.id.load(SeqCst)).filter(|id| *id != 0)
    }

    /// The id of the cluster that the node belongs to, once it does.
    pub(crate) fn cluster_id(&self) -> Option<Uuid> {
        self.cluster_id.get().copied()
    }

    /// Returns `true` if whoever said this belongs to the same cluster.
    pub(super) fn is_ours(&self, cluster_id: Option<Uuid>) -> bool {
        cluster_id.is_some() && cluster_id == self.cluster_id()
    }

    /// Returns `true` if whoever said this belongs to another cluster than this node does.
    pub(super) fn is_foreign(&self, cluster_id: Option<Uuid>) -> bool {
        cluster_id.is_some() && self.cluster_id().is_some() && !self.is_ours(cluster_id)
    }

    /// Remembers a member of a cluster that is not this node's, and says so when it is news.
    pub(super) fn meets(&self, member: ForeignMember) {
        let news = self.foreign().is_none_or(|known| known.cluster_id != member.cluster_id);
        self.foreign.send_replace(Some(member));
        if let Some(advice) = self.foreign_advice().filter(|_| news) {
            tracing::error!(advice, "there is another cluster of the same name");
        }
    }

    /// Notes that a member of another cluster has this node's address in its membership.
    pub(super) fn is_claimed_by(&self, member: ForeignMember) {
        self.claimant.send_replace(Some(member));
    }

    /// Changes whenever a member of another cluster calls this node as a member.
    pub(crate) fn claimants(&self) -> watch::Receiver<Option<ForeignMember>> {
        self.claimant.subscribe()
    }

    /// The member of another cluster that was met lately.
    fn foreign(&self) -> Option<ForeignMember> {
        let met = self.foreign.borrow().clone()?;
        (met.is_recent() && self.is_foreign(Some(met.cluster_id))).then_some(met)
    }

    /// Notes that this peer has no version of the protocol in common with this node.
    pub(super) fn disagrees_with(&self, id: Option<NodeId>, address: &str, theirs: ProtocolVersions) {
        self.incompatible.insert(id, address, Incompatibility::Versions { ours: self.versions, theirs });
    }

    /// The advice for a person while there are peers that this node must not talk to.
    pub(crate) fn advice(&self) -> Option<String> {
        let mut advice = self.incompatible.advice();
        advice.extend(self.foreign_advice());
        (!advice.is_empty()).then(|| advice.join("; "))
    }

    /// The advice for a person while there is another cluster of this name.
    fn foreign_advice(&self) -> Option<String> {
        let (ours, other) = (self.cluster_id()?, self.foreign()?);
        Some(format!(
            "{other} belongs to another cluster named {:?}, {}, and this node belongs to {ours}, so they \
             cannot communicate. Choose the cluster to keep, stop the other one's nodes, and add them as \
             new members with `add_learner`, `join` and empty directories",
            self.cluster, other.cluster_id
        ))
    }

    /// The member of a cluster to which this node does not belong that was met lately.
    pub(crate) fn last_met(&self) -> Option<ForeignMember> {
        self.foreign.borrow().clone().filter(ForeignMember::is_recent)
    }

    /// Returns when a member of a cluster was met that this node does not belong to, and that counts.
    pub(crate) async fn met(&self, counts: impl Fn(&ForeignMember) -> bool) -> ForeignMember {
        let mut foreign = self.foreign.subscribe();
        let met = foreign.wait_for(|met| met.as_ref().is_some_and(&counts)).await;
        match met.ok().and_then(|met| met.clone()) {
            Some(member) => member,
            None => std::future::pending().await, // the sender is ours, so this is never reached
        }
    }

    /// The signature that the secret gives these words, when there is a secret.
    pub(super) fn sign(&self, words: &[u8]) -> Option<[u8; 32]> {
        let tag = hmac::sign(self.key.as_ref()?, words);
        Some(tag.as_ref().try_into().expect("SHA-256 makes 32 bytes"))
    }

    /// Returns `true` if the other side has the same secret, or none as we have none. Takes as long for every wrong
    /// one.
    pub(super) fn verifies(&self, words: &[u8], signature: Option<&[u8; 32]>) -> bool {
        match (&self.key, signature) {
            (None, None) => true,
            (Some(key), Some(signature)) => hmac::verify(key, words, signature).is_ok(),
            _ => false,
        }
    }
}
