//! Lists, shows, replays and drops dead letters.
mod bulk;
mod shown;

use std::time::Duration;

use convoke_core::{
    backend::transport::{TransportError, TransportErrorKind},
    dead_letter::{DEAD_LETTER_PAGE_MAX, DeadLetters as _},
};
use convoke_nats::{DeadLetters, Transport};
use tokio::time::Instant;

pub use crate::cli::dead::LetterSelection;
pub use bulk::{discard, replay, replay_on};
pub use shown::{ShownLetter, ShownPage};

use crate::{
    CommandFailure,
    cli::{DeadFilter, ListFlags},
    settings::{self, Settings},
};

#[doc(hidden)]
pub use crate::old_names::dead::*;

/// The longest time that one question may take.
const ANSWER_WAIT: Duration = Duration::from_secs(10);

/// A connection to the dead letters of a namespace.
#[derive(Debug)]
pub struct DeadLetterDesk {
    letters: DeadLetters,
    /// Holds the connection.
    _transport: Transport,
}

impl DeadLetterDesk {
    /// Connects.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable or rejects the credentials, or if the settings are invalid.
    pub async fn open(settings: &Settings) -> Result<Self, CommandFailure> {
        let transport = settings::connect(settings).await?;
        transport.client_of(&settings.namespace)?.check_format().await?;
        let letters = transport.dead_letters_of(&settings.namespace)?;
        Ok(Self { letters, _transport: transport })
    }

    /// Lists one page of dead letters, oldest first.
    ///
    /// # Errors
    /// Returns an error if the request to the server fails.
    pub async fn list(&self, filter: &DeadFilter, page: &ListFlags) -> Result<ShownPage, CommandFailure> {
        let filter = filter.letters();
        let limit = page.limit.clamp(1, DEAD_LETTER_PAGE_MAX);
        let (mut letters, mut after) = (Vec::new(), page.after);
        // a page may come back short when the look took long
        loop {
            let found =
                self.letters.list(&filter, after, limit - letters.len(), soon()).await.map_err(failed)?;
            letters.extend(found.letters.iter().map(ShownLetter::without_payload));
            match found.next {
                Some(next) if letters.len() < limit => after = next,
                next => return Ok(ShownPage { letters, next }),
            }
        }
    }

    /// Returns one dead letter in full.
    ///
    /// # Errors
    /// Returns an error if no dead letter has this number, or if the request to the server fails.
    pub async fn show(&self, number: u64) -> Result<ShownLetter, CommandFailure> {
        let letter = self.letters.show(number, soon()).await.map_err(failed)?;
        let none = || {
            CommandFailure::failed(format!(
                "there is no dead letter {number}: it was replayed or dropped, or it expired"
            ))
        };
        letter.as_ref().map(ShownLetter::with_payload).ok_or_else(none)
    }
}

fn soon() -> Instant {
    Instant::now() + ANSWER_WAIT
}

fn failed(error: TransportError) -> CommandFailure {
    CommandFailure::failed(match error.kind() {
        TransportErrorKind::TimedOut => {
            format!("NATS did not respond within {} s; run `convoke doctor`", ANSWER_WAIT.as_secs())
        }
        _ => error.to_string(),
    })
}
