//! Pages through the commands that are not due yet.

use convoke_core::backend::transport::{DelayedCommand, DelayedPage, Payload, TransportError};
use futures_util::future::try_join_all;
use tokio::time::Instant;

use crate::{
    base::subjects::{NodeSubjects, StreamSource},
    jetstream::{
        declare::parse_time,
        stream_reader::{StoredMessage, StreamReader},
    },
    server::ServerAccess,
    wire,
};

/// The lookups that are in flight at once.
const LOOKUPS_MAX: usize = 16;

/// Examines up to `limit` messages of the schedule stream behind `after`.
///
/// The stream also holds commands that are due. They are filtered out here, because the server matches a filter
/// against every subject, and each delayed command has a subject of its own. `>` alone takes constant time.
pub(crate) async fn delayed(
    server: &ServerAccess,
    names: &NodeSubjects,
    after: u64,
    limit: usize,
    deadline: Instant,
) -> Result<DelayedPage, TransportError> {
    let stream = StreamReader::new(&server.requests, names.stream(StreamSource::Due));
    let (mut commands, mut last, mut left, mut width) = (Vec::new(), after, limit, LOOKUPS_MAX);
    while left > 0 {
        let lookups =
            (1..).take(width.min(left)).map(|ahead| stream.next(">", last.saturating_add(ahead), deadline));
        let mut found = 0;
        for stored in try_join_all(lookups).await? {
            let Some(stored) = stored else { return Ok(DelayedPage::new(commands, None)) };
            // Lookups that start in the same gap return the same message.
            if stored.sequence > last {
                (last, found) = (stored.sequence, found + 1);
                commands.extend(command(names, &stored));
            }
        }
        left = left.saturating_sub(found.max(1));
        width = (2 * found).clamp(1, LOOKUPS_MAX);
    }
    Ok(DelayedPage::new(commands, Some(last)))
}

/// Returns `None` for a message that is not a readable delayed command.
pub(crate) fn command(names: &NodeSubjects, stored: &StoredMessage) -> Option<DelayedCommand> {
    let header = |name: &str| Some(stored.message.headers.as_ref()?.get(name)?.as_str());
    let due = parse_time(header("Nats-Schedule")?.strip_prefix("@at ")?)?;
    let name = names.stored_name(header("Nats-Schedule-Target")?)?;
    let read = wire::read(&stored.message).ok()?;
    let payload = Payload::Bytes { codec: read.codec, bytes: stored.message.payload.clone() };
    Some(DelayedCommand::new(stored.sequence, name, read.envelope, due).with_payload(payload))
}
