use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use convoke_core::backend::sync::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::frame::WireFrame;

/// The calls that wait for answers on one connection.
#[derive(Debug, Default)]
pub(super) struct PendingAnswers {
    table: Mutex<AnswerTable>,
}

#[derive(Debug, Default)]
struct AnswerTable {
    closed: Option<Arc<str>>,
    next_ticket: u64,
    /// The senders of the answers by their tickets, which are our own: their order is no secret, and the same in each
    /// run.
    answers: HashMap<u64, mpsc::Sender<WireFrame>, BuildHasherDefault<DefaultHasher>>,
    /// Since when something is asked and nothing is heard.
    silent_since: Option<Instant>,
}

impl PendingAnswers {
    fn table(&self) -> MutexGuard<'_, AnswerTable> {
        // Nothing that is done under this lock leaves the table half changed.
        self.table.lock()
    }

    /// A new ticket, under which at most so many answers may lie unread.
    pub(super) fn open(self: &Arc<Self>, answers_max: usize) -> Result<AnswerTicket, Arc<str>> {
        let (answer, answers) = mpsc::channel(answers_max);
        let mut table = self.table();
        if let Some(why) = &table.closed {
            return Err(Arc::clone(why));
        }
        table.next_ticket += 1;
        let number = table.next_ticket;
        table.answers.insert(number, answer);
        table.silent_since.get_or_insert_with(Instant::now);
        Ok(AnswerTicket { number, answers, waiting: Arc::clone(self) })
    }

    /// Hands over an answer. An answer nobody waits for any more is dropped; one that nobody may give is an error.
    pub(super) fn arrived(&self, number: u64, frame: WireFrame) -> Result<(), &'static str> {
        let mut table = self.table();
        if number > table.next_ticket {
            return Err("received a reply to an unknown request");
        }
        let taken = match table.answers.get(&number) {
            Some(answers) => answers.try_send(frame),
            None => Ok(()),
        };
        table.silent_since = (!table.answers.is_empty()).then(Instant::now);
        match taken {
            Err(mpsc::error::TrySendError::Full(_)) => Err("received more replies than requests"),
            Ok(()) | Err(mpsc::error::TrySendError::Closed(_)) => Ok(()),
        }
    }

    /// Since something was asked, nothing was heard for this long.
    pub(super) fn silence(&self) -> Duration {
        self.table().silent_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Nobody waits any more, and nobody will. The first reason stays.
    pub(super) fn close(&self, why: &str) {
        let mut table = self.table();
        table.closed.get_or_insert_with(|| why.into());
        table.answers.clear();
    }

    pub(super) fn closed(&self) -> Option<Arc<str>> {
        self.table().closed.clone()
    }
}

/// A place in the table. Dropped, it is free, and a late answer goes nowhere.
#[derive(Debug)]
pub(super) struct AnswerTicket {
    pub(super) number: u64,
    /// Ends when the connection does.
    pub(super) answers: mpsc::Receiver<WireFrame>,
    waiting: Arc<PendingAnswers>,
}

impl Drop for AnswerTicket {
    fn drop(&mut self) {
        self.waiting.table().answers.remove(&self.number);
    }
}
