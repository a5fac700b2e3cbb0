use std::{
    any::Any,
    io::{self, Read},
};

use bytes::Bytes;

use crate::{At, Image, StateMachine};

/// A [`StateMachine`] whose type only the [`Cluster`](crate::Cluster) knows. The engine is compiled for this one, and not
/// again for each application.
pub(super) trait ErasedMachine: Any + Send + Sync {
    fn apply(&mut self, at: At, command: &[u8]) -> Bytes;
    /// As [`StateMachine::is_newer`].
    fn is_newer(&self) -> fn(&[u8]) -> bool;
    fn tick(&mut self, at: At);
    fn next_expiry_ms(&self) -> Option<u64>;
    fn image(&self) -> Box<dyn Image>;
    /// As [`StateMachine::aside`].
    fn aside(&self) -> Option<Box<dyn ErasedMachine>>;
    fn restore(&mut self, image: &mut dyn Read) -> io::Result<()>;
}

impl<M: StateMachine> ErasedMachine for M {
    fn apply(&mut self, at: At, command: &[u8]) -> Bytes {
        StateMachine::apply(self, at, command)
    }

    fn is_newer(&self) -> fn(&[u8]) -> bool {
        <M as StateMachine>::is_newer
    }

    fn tick(&mut self, at: At) {
        StateMachine::tick(self, at);
    }

    fn next_expiry_ms(&self) -> Option<u64> {
        StateMachine::next_expiry_ms(self)
    }

    fn image(&self) -> Box<dyn Image> {
        Box::new(StateMachine::image(self))
    }

    /// As [`StateMachine::aside`].
    fn aside(&self) -> Option<Box<dyn ErasedMachine>> {
        Some(Box::new(StateMachine::aside(self)?))
    }

    fn restore(&mut self, image: &mut dyn Read) -> io::Result<()> {
        StateMachine::restore(self, image)
    }
}
