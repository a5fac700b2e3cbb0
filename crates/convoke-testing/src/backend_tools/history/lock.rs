use std::fmt;

use super::Model;

/// A model of a lock that has one holder at a time, and a greater token for each holder.
///
/// To model a lease that may expire, record a [`LockCall::Expire`] with
/// [`Recorder::may`](super::Recorder::may) at the earliest time it could expire. If you record none, the lock
/// is held until it is released.
#[derive(Debug, Clone, Copy, Default)]
pub struct Lock;

/// A call of a [`Lock`].
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum LockCall {
    /// Acquires the lock if it is free.
    Acquire,
    /// Renews the lock if this token still holds it.
    Renew(u64),
    /// Releases the lock.
    Release(u64),
    /// Expires this token's lease.
    Expire(u64),
}

/// The result of a call to a [`Lock`].
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum LockAnswer {
    /// The lock was granted with this token.
    Granted(u64),
    /// Another client holds the lock.
    Busy,
    /// The lock was renewed, released or expired.
    Done,
    /// The token no longer holds the lock.
    Lost,
}

/// The holder of a [`Lock`].
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Held {
    /// The greatest token there was.
    last: u64,
    held: bool,
    /// Somebody got it whose token nobody knows.
    by_unknown: bool,
}

impl Model for Lock {
    type State = Held;
    type Call = LockCall;
    type Answer = LockAnswer;

    fn initial(&self) -> Held {
        Held { last: 0, held: false, by_unknown: false }
    }

    fn step(&self, lock: &Held, call: &LockCall, answer: Option<&LockAnswer>) -> Option<Held> {
        let holds = |token: u64| lock.held && !lock.by_unknown && lock.last == token;
        let free = Held { held: false, by_unknown: false, ..*lock };
        match (*call, answer.copied()) {
            (LockCall::Acquire, Some(LockAnswer::Granted(token))) => {
                let is_free = !lock.held || lock.by_unknown;
                (is_free && token > lock.last).then_some(Held { last: token, held: true, by_unknown: false })
            }
            (LockCall::Acquire, Some(LockAnswer::Busy)) => lock.held.then_some(*lock),
            // A holder without a token: nobody sees it leave, so it may be gone at any time.
            (LockCall::Acquire, None) if lock.held => Some(*lock),
            (LockCall::Acquire, None) => Some(Held { held: true, by_unknown: true, ..*lock }),
            (LockCall::Renew(token), Some(LockAnswer::Done)) => holds(token).then_some(*lock),
            (LockCall::Renew(_), None) => Some(*lock),
            (LockCall::Release(token) | LockCall::Expire(token), Some(LockAnswer::Done)) => {
                holds(token).then_some(free)
            }
            (LockCall::Release(token) | LockCall::Expire(token), None) => {
                Some(if holds(token) { free } else { *lock })
            }
            (LockCall::Renew(token) | LockCall::Release(token), Some(LockAnswer::Lost)) => {
                (!holds(token)).then_some(*lock)
            }
            _ => None,
        }
    }
}

impl fmt::Debug for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self { held: false, last, .. } => write!(f, "free, last token {last}"),
            Self { by_unknown: true, last, .. } => write!(f, "held under a token after {last}"),
            Self { last, .. } => write!(f, "held under {last}"),
        }
    }
}

impl fmt::Debug for LockCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acquire => f.write_str("acquire"),
            Self::Renew(token) => write!(f, "renew {token}"),
            Self::Release(token) => write!(f, "release {token}"),
            Self::Expire(token) => write!(f, "lease of {token} may run out"),
        }
    }
}

impl fmt::Debug for LockAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Granted(token) => write!(f, "granted {token}"),
            Self::Busy => f.write_str("busy"),
            Self::Done => f.write_str("done"),
            Self::Lost => f.write_str("lost"),
        }
    }
}
