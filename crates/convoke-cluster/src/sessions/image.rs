use std::io::{self, Read, Write};

use super::{ANSWER_BYTES_MAX, CLIENTS_MAX, ClientSessions};
use crate::codec::{self, damaged};

/// The longest record: one client with all the answers there can be, and their numbers.
const RECORD_BYTES_MAX: usize = ANSWER_BYTES_MAX + 1024;

impl ClientSessions {
    pub(crate) fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        codec::write_record(to, &self.horizon)?;
        codec::write_count(to, self.clients.len())?;
        self.clients.iter().try_for_each(|(client, session)| codec::write_record(to, &(client, &**session)))
    }

    pub(crate) fn read(from: &mut dyn Read) -> io::Result<Self> {
        let mut sessions = Self { horizon: codec::read_record(from, 16)?, ..Self::default() };
        for _ in 0..codec::read_count(from, CLIENTS_MAX as u64)? {
            sessions.put_back(from)?;
        }
        Ok(sessions)
    }

    fn put_back(&mut self, from: &mut dyn Read) -> io::Result<()> {
        let (client, session): (uuid::Uuid, super::ClientSession) =
            codec::read_record(from, RECORD_BYTES_MAX)?;
        self.answer_bytes += session.bytes();
        let twice = self.heard.insert(session.heard, client).is_some();
        if self.clients.insert(client, session.into()).is_some() || twice {
            return Err(damaged("duplicate client session"));
        }
        Ok(())
    }
}
