use std::fmt;

/// The maximum number of calls per life that [`each_crash_point`] tries.
pub const CALLS_MAX: usize = 10_000;

/// The external call at which a node crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CrashPoint {
    /// The last call, counted from 1.
    pub call: usize,
    /// Whether the crash happens before or after the call takes effect.
    pub side: Side,
}

/// Whether the crash happens before or after the call takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The call never takes effect.
    Before,
    /// The call takes effect, but its response never arrives.
    After,
}

impl CrashPoint {
    /// Crashes before call number `call` takes effect. Calls are counted from 1.
    #[must_use]
    pub fn before(call: usize) -> Self {
        Self { call, side: Side::Before }
    }

    /// Crashes after call number `call` takes effect, before its response arrives.
    #[must_use]
    pub fn after(call: usize) -> Self {
        Self { call, side: Side::After }
    }
}

impl fmt::Display for CrashPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = match self.side {
            Side::Before => "before",
            Side::After => "after",
        };
        write!(f, "{side} call {}", self.call)
    }
}

/// Calls `run` once for each crash point: before and after each external call.
///
/// `run` returns whether the node crashed. For each [`Side`], the iteration ends with the first life that
/// finishes without a crash.
///
/// # Panics
/// Panics if a life makes more than [`CALLS_MAX`] calls.
pub fn each_crash_point(mut run: impl FnMut(CrashPoint) -> bool) {
    for side in [Side::Before, Side::After] {
        let end = (1..=CALLS_MAX).find(|&call| !run(CrashPoint { call, side }));
        assert!(end.is_some(), "the node made more than {CALLS_MAX} calls between start and crash");
    }
}
