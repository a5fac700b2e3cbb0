//! Lists, shows, replays and drops dead letters.
mod bulk;
mod shown;

use std::{fmt, sync::Arc, time::Duration};

use convoke_core::{
    backend::transport::{Transport, TransportError, TransportErrorKind},
    dead_letter::{DEAD_LETTER_PAGE_MAX, DeadLetters},
};
use tokio::time::Instant;

pub use crate::cli::dead::LetterSelection;
pub use bulk::{discard, replay, replay_on};
pub use shown::{ShownLetter, ShownPage};

use crate::{
    CommandFailure,
    cli::{DeadFilter, ListFlags},
    settings::{self, Settings},
    standalone,
};

#[doc(hidden)]
pub use crate::old_names::dead::*;

/// The longest time that one question may take.
const ANSWER_WAIT: Duration = Duration::from_secs(10);
const IN_MEMORY: &str = "the database has no table for messages, so use the service's dashboard";

/// A connection to the dead letters of a namespace on NATS, or of a service in its database.
pub struct DeadLetterDesk {
    letters: Arc<dyn DeadLetters>,
    /// Also holds the connection.
    transport: Box<dyn Transport>,
}

impl fmt::Debug for DeadLetterDesk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DeadLetterDesk")
    }
}

impl DeadLetterDesk {
    /// Connects.
    ///
    /// # Errors
    /// Returns an error if the server is unreachable or rejects the credentials, or if the settings are invalid.
    pub async fn open(settings: &Settings) -> Result<Self, CommandFailure> {
        Self::open_for(settings, None).await
    }

    pub(crate) async fn open_for(settings: &Settings, service: Option<&str>) -> Result<Self, CommandFailure> {
        if let Some(bus) = standalone::bus(settings, service).await? {
            let letters = bus.dead_letters().filter(|_| bus.is_durable());
            let letters = letters.ok_or_else(|| CommandFailure::failed(IN_MEMORY))?;
            return Ok(Self { letters, transport: Box::new(bus) });
        }
        let transport = settings::connect(settings).await?;
        transport.client_of(&settings.namespace)?.check_format().await?;
        let letters = Arc::new(transport.dead_letters_of(&settings.namespace)?);
        Ok(Self { letters, transport: Box::new(transport) })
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

    /// Returns a dead letter as a list shows it, if it still exists and matches the filter.
    pub(crate) async fn listed(
        &self,
        number: u64,
        filter: &DeadFilter,
    ) -> Result<Option<ShownLetter>, CommandFailure> {
        let letter = self.letters.show(number, soon()).await.map_err(failed)?;
        Ok(letter
            .filter(|letter| filter.letters().matches(letter))
            .as_ref()
            .map(ShownLetter::without_payload))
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
            format!("the server did not respond within {} s; run `convoke doctor`", ANSWER_WAIT.as_secs())
        }
        _ => error.to_string(),
    })
}
