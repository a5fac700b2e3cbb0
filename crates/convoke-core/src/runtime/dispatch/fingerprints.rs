//! The fingerprints with which a command claims its key.
use std::iter;

use tokio::time::Instant;

use super::HandlerEndpoint;
use crate::{
    backend::transport::{Incoming, Outgoing},
    message::{
        codec::{Codec, CodecError, FINGERPRINT_HEADER, Limits},
        payload::{MessageBody, Payload},
    },
};

impl HandlerEndpoint {
    /// The fingerprint to claim a key with. `body` was read from `incoming`.
    pub(crate) fn fingerprint(
        &self,
        body: &dyn MessageBody,
        incoming: &Incoming,
        limits: &Limits,
    ) -> Result<u128, CodecError> {
        let from_gateway = incoming.envelope.headers.get(FINGERPRINT_HEADER);
        match from_gateway.and_then(|hex| u128::from_str_radix(hex, 16).ok()) {
            Some(fingerprint) => Ok(fingerprint),
            None => self.read.fingerprint(body, &incoming.payload, limits),
        }
    }

    /// Every fingerprint that this handler would try for a command that is about to be enqueued.
    pub(crate) fn all_fingerprints(&self, job: &Outgoing, limits: &Limits) -> Result<Vec<u128>, CodecError> {
        let (codec, bytes) = job.payload.encoded(Codec::default())?;
        let (name, payload, envelope) =
            (job.name.into(), Payload::Bytes { codec, bytes }, job.envelope.clone());
        let incoming =
            Incoming { name, payload, envelope, received: Instant::now(), position: None, stored: None };
        let body = self.read(&incoming.payload, limits)?;
        let first = self.fingerprint(&*body, &incoming, limits)?;
        Ok(iter::once(first).chain(self.other_fingerprints(first, &*body, &incoming, limits)).collect())
    }

    /// The fingerprints to try after `tried` was a mismatch. They are computed when the first one is needed.
    pub(crate) fn other_fingerprints<'a>(
        &'a self,
        tried: u128,
        body: &'a dyn MessageBody,
        incoming: &'a Incoming,
        limits: &'a Limits,
    ) -> impl Iterator<Item = u128> + Send + 'a {
        iter::once_with(move || self.read.equivalent_fingerprints(body, &incoming.payload, limits))
            .flatten()
            .filter(move |other| *other != tried)
    }
}
