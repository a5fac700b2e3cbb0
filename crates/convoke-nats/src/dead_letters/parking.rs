//! What waits behind a dead letter of its key, in a stream of its own.

use std::fmt;

use bytes::Bytes;
use convoke_core::{
    BoxFuture,
    backend::transport::{ParkingKey, ParkingState, TransportError},
    dead_letter::DeadLetter,
};
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    base::subjects::NodeSubjects, dead_letters::large_payload, jetstream::stream_reader::StreamReader,
    publisher::StreamFull, server::ServerAccess, wire::dead_letter_headers,
};

const ROLLUP: &str = "Nats-Rollup";

/// The messages that the nodes of a service have parked.
pub(crate) struct ServiceParking {
    pub(crate) names: NodeSubjects,
    pub(crate) server: ServerAccess,
}

/// Reads the id of the message whose dead letter holds a key. An unreadable head still holds it.
pub(crate) fn head_id(payload: &[u8]) -> Uuid {
    Uuid::try_parse_ascii(payload).unwrap_or_default()
}

impl ServiceParking {
    fn stream(&self) -> StreamReader<'_> {
        StreamReader::new(&self.server.requests, self.names.parked_stream())
    }
}

impl convoke_core::backend::transport::ParkingStore for ServiceParking {
    fn look<'a>(
        &'a self,
        place: &'a ParkingKey,
        by: Instant,
    ) -> BoxFuture<'a, Result<ParkingState, TransportError>> {
        Box::pin(async move {
            let stream = self.stream();
            if let Some(other) = stream.next(&self.names.park_heads(place), 1, by).await? {
                let subject = self.names.park_head(place);
                let own =
                    if *other.message.subject == *subject { None } else { stream.last(&subject, by).await? };
                let head = own.unwrap_or(other).message;
                let holder = head.subject.rsplit('.').next().unwrap_or_default().to_owned();
                return Ok(ParkingState { head: Some(head_id(&head.payload)), holder, first: None });
            }
            let Some(first) = stream.next(&self.names.park_wait(place), 1, by).await? else {
                return Ok(ParkingState::default());
            };
            super::check_format(&self.server, &first.message)?;
            let mut letter = dead_letter_headers::read_parked(&self.names.service, &first.message);
            // If a part has expired, the message cannot be decoded and becomes a dead letter.
            large_payload::restore(&self.server.requests, &self.names, &mut letter.message, by).await?;
            Ok(ParkingState { first: Some((first.sequence, letter)), ..ParkingState::default() })
        })
    }
    fn hold<'a>(
        &'a self,
        place: &'a ParkingKey,
        head: Option<Uuid>,
        by: Instant,
    ) -> BoxFuture<'a, Result<(), TransportError>> {
        Box::pin(async move {
            let subject = self.names.park_head(place);
            let Some(head) = head else { return self.stream().purge(&subject, by).await };
            let mut headers = async_nats::HeaderMap::new();
            headers.insert(ROLLUP, "sub");
            // an id of its own each time: what was held and let go may be held again
            let id = Uuid::now_v7().to_string();
            let text = Bytes::from(head.to_string());
            self.server.publisher.publish(&subject, &id, headers, text, by).await.map(drop)
        })
    }
    fn park<'a>(
        &'a self,
        place: &'a ParkingKey,
        letter: DeadLetter,
        by: Instant,
    ) -> BoxFuture<'a, Result<bool, TransportError>> {
        Box::pin(async move {
            let id = format!("park-{}-{}", self.names.service, letter.identity());
            let (subject, headers) =
                (self.names.park_wait(place), |codec| dead_letter_headers::parked_headers(&letter, codec));
            match self.server.publisher.publish_copy(&subject, &id, &letter.message, headers, by).await {
                Ok(_) => Ok(true),
                Err(error) if StreamFull::is_why(&error) => Ok(false),
                Err(error) => Err(error),
            }
        })
    }
    fn unpark<'a>(
        &'a self,
        _: &'a ParkingKey,
        number: u64,
        by: Instant,
    ) -> BoxFuture<'a, Result<(), TransportError>> {
        Box::pin(async move { self.stream().delete(number, by).await.map(drop) })
    }
}

impl fmt::Debug for ServiceParking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceParking").field("names", &self.names).finish_non_exhaustive()
    }
}
