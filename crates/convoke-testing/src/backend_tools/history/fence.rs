use super::Model;

/// A model of a resource that rejects writes with a stale fencing token.
#[derive(Debug, Clone, Copy, Default)]
pub struct Fence;

/// A write with a fencing token. Its result is whether it was accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct FencedWrite(
    /// The token.
    pub u64,
);

impl Model for Fence {
    /// The greatest token that was accepted.
    type State = u64;
    type Call = FencedWrite;
    type Answer = bool;

    fn initial(&self) -> u64 {
        0
    }

    fn step(&self, newest: &u64, FencedWrite(token): &FencedWrite, accepted: Option<&bool>) -> Option<u64> {
        let is_accepted = token >= newest;
        accepted.is_none_or(|accepted| *accepted == is_accepted).then_some(*token.max(newest))
    }
}
