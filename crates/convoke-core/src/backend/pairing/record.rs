//! The record that a store and a broker each keep of a service's pairing.
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    backend::{
        format::{RecordFormat, UnknownFields},
        store::RecordContent,
    },
    base::clock::{millis, unix_ms},
};

const VERSION: u64 = 1;
/// The age at which a record is written again, so that it does not expire.
const RENEW_AFTER: Duration = Duration::from_hours(24);
/// The most former partners that a record remembers.
const FORMER_MAX: usize = 16;

/// One side of a pairing. A record that does not exist has the nil ID.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PairingRecord {
    format: u64,
    pub(super) id: Uuid,
    /// Tells a record from one that replaced it under the same ID.
    pub(super) created_unix_ms: u64,
    renewed_unix_ms: u64,
    /// The ID of the other side, which is nil for "no broker".
    pub(super) partner: Option<Uuid>,
    /// The name of the other side's backend, such as `redis`.
    pub(super) partner_name: String,
    /// The earlier partners, newest first. Release 0.1.3 adds none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) former: Vec<Uuid>,
    /// True if only an operator may change the partner.
    pub(super) is_guarded: bool,
    /// True while a node of another pairing waits to learn whether a node of this one is running.
    pub(super) is_asked: bool,
    /// The number of times that a node of the pairing has shown that it is running.
    pub(super) answers: u64,
    /// The node that did so last.
    pub(super) node: String,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl RecordContent for PairingRecord {
    const FORMAT: RecordFormat = RecordFormat::new("pairing", VERSION);
}

impl PairingRecord {
    /// Gives a missing record its ID. Returns `false` if the record exists.
    pub(super) fn create(&mut self, id: Uuid) -> bool {
        let (is_missing, now) = (self.id.is_nil(), unix_ms());
        if is_missing {
            *self =
                Self { format: VERSION, id, created_unix_ms: now, renewed_unix_ms: now, ..Self::default() };
        }
        is_missing
    }

    /// Records the partner, and answers a node that asks.
    pub(super) fn pair_with(&mut self, partner: Uuid, partner_name: &str, node: &str, is_guarded: bool) {
        if let Some(left) = self.partner.filter(|left| *left != partner) {
            self.former.retain(|former| *former != partner);
            self.former.insert(0, left);
            self.former.truncate(FORMER_MAX);
        }
        let is_new = self.partner.replace(partner) != Some(partner);
        if is_new || self.is_asked {
            (self.is_asked, self.answers) = (false, self.answers.wrapping_add(1));
            (self.partner_name, self.node) = (partner_name.to_owned(), node.to_owned());
        }
        self.is_guarded = is_guarded || self.is_guarded && !is_new;
    }

    pub(super) fn renew(&mut self) {
        let now = unix_ms();
        if now.abs_diff(self.renewed_unix_ms) > millis(RENEW_AFTER) {
            self.renewed_unix_ms = now;
        }
    }
}
