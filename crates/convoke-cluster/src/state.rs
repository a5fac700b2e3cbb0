mod clock;
mod erased;

use std::{
    any::Any,
    io::{self, Read, Write},
    sync::{Arc, RwLock},
};

use bytes::Bytes;
use clock::LogClock;
use erased::ErasedMachine;

use crate::{
    At, Image, StateMachine, codec,
    engine::types::{AppliedProposal, Proposal, ProposalId, ProposalOp},
    locks::table::{LockCommand, LockTable},
    sessions::{ClientSessions, ProposalSeen},
};

/// The version of an image of the whole.
const IMAGE_VERSION: u8 = 1;

/// The copy of a node, written by the engine and read by its clients.
pub(crate) type Shared = Arc<RwLock<ReplicatedState>>;

/// Everything the members of a cluster keep a copy of: the application's machine, and around it the clock, the locks
/// and who was answered what.
pub(crate) struct ReplicatedState {
    clock: LogClock,
    sessions: ClientSessions,
    locks: LockTable,
    machine: Box<dyn ErasedMachine>,
}

impl ReplicatedState {
    pub(crate) fn new(machine: impl StateMachine) -> Self {
        Self::with(Box::new(machine))
    }

    fn with(machine: Box<dyn ErasedMachine>) -> Self {
        Self {
            clock: LogClock::default(),
            sessions: ClientSessions::default(),
            locks: LockTable::default(),
            machine,
        }
    }

    /// The application's machine, for those who know its type.
    pub(crate) fn machine<M: StateMachine>(&self) -> &M {
        let machine: &dyn Any = &*self.machine;
        machine.downcast_ref().expect("a cluster is asked for the machine that it was started with")
    }

    pub(crate) fn locks(&self) -> &LockTable {
        &self.locks
    }

    pub(crate) fn newer_commands(&self) -> NewerCommands {
        NewerCommands { of_machine: self.machine.is_newer() }
    }

    /// As [`At::steady_ms`] of what was applied last.
    pub(crate) fn steady_ms(&self) -> u64 {
        self.clock.steady_ms
    }

    /// Applies what stands in the log at `index`, unless it was applied before: then its first answer is told again.
    pub(crate) fn apply(&mut self, index: u64, term: u64, proposal: Proposal) -> AppliedProposal {
        self.clock.advance(term, proposal.time_ms);
        let LogClock { time_ms, steady_ms, .. } = self.clock;
        let at = At { index, term, time_ms, steady_ms };
        match proposal.origin {
            None => AppliedProposal { index, term, answer: self.run(at, &proposal.op), forgotten: false },
            Some(origin) => self.apply_once(at, &origin, &proposal.op),
        }
    }

    fn apply_once(&mut self, at: At, origin: &ProposalId, op: &ProposalOp) -> AppliedProposal {
        let At { index, term, .. } = at;
        match self.sessions.seen(origin) {
            ProposalSeen::Before(applied) => applied,
            ProposalSeen::TooOld => AppliedProposal { index, term, answer: Bytes::new(), forgotten: true },
            ProposalSeen::Never => {
                let applied = AppliedProposal { index, term, answer: self.run(at, op), forgotten: false };
                self.sessions.keep(origin, &applied);
                applied
            }
        }
    }

    fn run(&mut self, at: At, op: &ProposalOp) -> Bytes {
        match op {
            ProposalOp::Tick => {
                self.locks.tick(at);
                self.machine.tick(at);
                Bytes::new()
            }
            ProposalOp::Machine(command) => self.machine.apply(at, command),
            ProposalOp::Lock(command) => self.locks.apply(at, command),
        }
    }

    /// When the leader of this term should let a tick come, on its own clock: the earliest lease or lifetime that it
    /// would end.
    pub(crate) fn next_expiry_ms(&self, term: u64) -> Option<u64> {
        let first = [self.locks.next_expiry_ms(), self.machine.next_expiry_ms()].into_iter().flatten().min();
        first.map(|steady_ms| self.clock.shown_at(term, steady_ms))
    }

    /// A picture of all of it, to be written elsewhere.
    pub(crate) fn image(&self) -> SystemImage {
        SystemImage {
            clock: self.clock,
            sessions: self.sessions.clone(),
            locks: self.locks.clone(),
            machine: self.machine.image(),
        }
    }

    /// A state to restore into while this one is read, when the machine has one.
    pub(crate) fn aside(&self) -> Option<Self> {
        self.machine.aside().map(Self::with)
    }

    /// Becomes what was written. After an error the state is unknown: the node must not go on with it.
    pub(crate) fn restore(&mut self, from: &mut dyn Read) -> io::Result<()> {
        codec::read_version(from, "an image of the cluster's state", IMAGE_VERSION)?;
        let clock = LogClock::read(from)?;
        let sessions = ClientSessions::read(from)?;
        let locks = LockTable::read(from)?;
        self.machine.restore(from)?;
        (self.clock, self.sessions, self.locks) = (clock, sessions, locks);
        Ok(())
    }
}

/// The commands that only a newer release can apply. They do not depend on the state, so asking needs no lock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewerCommands {
    of_machine: fn(&[u8]) -> bool,
}

impl NewerCommands {
    pub(crate) fn contains(self, op: &ProposalOp) -> bool {
        match op {
            ProposalOp::Tick => false,
            ProposalOp::Machine(command) => (self.of_machine)(command),
            ProposalOp::Lock(command) => codec::is_newer::<LockCommand>(command),
        }
    }
}

/// The state between two entries of the log. Shares everything with the state that goes on.
pub(crate) struct SystemImage {
    clock: LogClock,
    sessions: ClientSessions,
    locks: LockTable,
    machine: Box<dyn Image>,
}

impl SystemImage {
    /// Many small writes: give it a buffer.
    pub(crate) fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        codec::write_version(to, IMAGE_VERSION)?;
        self.clock.write(to)?;
        self.sessions.write(to)?;
        self.locks.write(to)?;
        self.machine.write(to)
    }
}

#[cfg(test)]
mod tests;
