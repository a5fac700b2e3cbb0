use std::{collections::VecDeque, future::IntoFuture, time::Duration};

use bytes::Bytes;
use convoke_core::BoxFuture;

use super::{Lagged, Watch};
use crate::{
    Consistency, Error,
    kv::{Kv, Machine, machine::MissedChanges},
    state::ReplicatedState,
};

/// A watch that starts when you await it. By default it delivers only later changes.
///
/// # Errors
/// The same as [`Get`](crate::kv::Get).
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is awaited"]
pub struct StartWatch {
    kv: Kv,
    prefix: Bytes,
    from: WatchFrom,
    consistency: Consistency,
    timeout: Duration,
}

#[derive(Debug, Clone, Copy)]
enum WatchFrom {
    Now,
    State,
    After(u64),
}

impl StartWatch {
    pub(in crate::kv) fn new(kv: &Kv, prefix: &[u8]) -> Self {
        Self {
            kv: kv.clone(),
            prefix: Bytes::copy_from_slice(prefix),
            from: WatchFrom::Now,
            consistency: Consistency::default(),
            timeout: kv.default_timeout(),
        }
    }

    /// First delivers the existing entries as writes, in key order. There is no gap between them and the
    /// first change.
    pub fn with_state(mut self) -> Self {
        self.from = WatchFrom::State;
        self
    }

    /// Resumes after a log index. Pass the [`Change::index`](crate::kv::Change::index) of the last change
    /// that you saw.
    ///
    /// If the node no longer has the following changes, the first item is [`Lagged`].
    pub fn after(mut self, index: u64) -> Self {
        self.from = WatchFrom::After(index);
        self
    }

    /// Sets the consistency of the local replica at the start of the watch. By default it includes all
    /// previously acknowledged writes.
    pub fn consistency(mut self, consistency: Consistency) -> Self {
        self.consistency = consistency;
        self
    }

    /// Sets the timeout for starting the watch.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    fn watch(&self, system: &ReplicatedState) -> Watch {
        let machine: &Machine = system.machine();
        let mut watch = Watch {
            state: self.kv.state().clone(),
            applied: self.kv.applied(),
            prefix: self.prefix.clone(),
            remaining: None,
            buffer: VecDeque::new(),
            place: machine.changes().end(),
            seen: machine.index(),
            lagged: None,
        };
        match self.from {
            WatchFrom::Now => {}
            WatchFrom::State => {
                watch.remaining = Some(machine.remaining(self.prefix.clone(), system.steady_ms()))
            }
            WatchFrom::After(index) => match machine.changes().place_after(index) {
                Ok(place) => (watch.place, watch.seen) = (place, index),
                Err(MissedChanges { until, place }) => {
                    (watch.place, watch.seen) = (place, until);
                    watch.lagged = Some(Lagged { after: index, until });
                }
            },
        }
        watch
    }
}

impl IntoFuture for StartWatch {
    type Output = Result<Watch, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(
            async move { self.kv.read(self.consistency, self.timeout, |system| self.watch(system)).await },
        )
    }
}
