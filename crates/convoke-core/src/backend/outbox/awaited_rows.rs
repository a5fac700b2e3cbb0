//! Selects the outbox rows that a fresh query waits for.
use super::StagedRow;

/// The rows that [`OutboxStore::drained_for`](super::OutboxStore::drained_for) waits for.
///
/// A store can test a row without decoding it. Skip the row's first byte. The row is awaited if the rest starts with one of the
/// [`prefixes`](Self::prefixes), or does not start with [`NAMED`](Self::NAMED).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AwaitedRows {
    prefixes: Vec<Vec<u8>>,
}

impl AwaitedRows {
    /// The bytes before a row's wire name. A row without them has an unknown format, and may be any event.
    pub const NAMED: &[u8] = b"\xa4name";

    /// Selects every row.
    #[must_use]
    pub fn all() -> Self {
        Self { prefixes: vec![Self::NAMED.to_vec()] }
    }

    /// Selects the messages with these wire names.
    pub(crate) fn named(names: &[&str]) -> Self {
        let encoded = |name| rmp_serde::to_vec(name).expect("a string can be encoded");
        Self { prefixes: names.iter().map(|name| [Self::NAMED, &encoded(name)].concat()).collect() }
    }

    /// Returns the prefixes of the awaited rows. None of them is empty.
    #[must_use]
    pub fn prefixes(&self) -> &[Vec<u8>] {
        &self.prefixes
    }

    /// Returns `true` if the row is awaited.
    #[must_use]
    pub fn includes(&self, row: &StagedRow) -> bool {
        let rest = row.bytes.get(1..).unwrap_or_default();
        !rest.starts_with(Self::NAMED) || self.prefixes.iter().any(|prefix| rest.starts_with(prefix))
    }
}
