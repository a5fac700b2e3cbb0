//! How far a node's handlers have come.

use bytes::{BufMut, Bytes, BytesMut};
use convoke_core::{
    BoxFuture,
    backend::{
        pairing,
        store::{InboxStore, StoreError},
    },
};
use uuid::Uuid;

use super::{
    Stores,
    bucket::{BucketEntry, RecordBucket},
    key,
};

/// The maximum size of a checkpoint.
pub const CHECKPOINT_BYTES_MAX: usize = 512 * 1024;

/// The form that is written, and the only one that is read.
const VERSION: u8 = 1;
/// Form, writer and the version it replaced; then the record.
const HEAD_BYTES: usize = 1 + 16 + 8;

impl InboxStore for Stores {
    fn load<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Option<(Bytes, u64)>, StoreError>> {
        Box::pin(self.load_from(self.bucket_of(scope), scope))
    }

    fn save<'a>(
        &'a self,
        scope: &'a str,
        record: Bytes,
        expected: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(self.save_to(self.bucket_of(scope), scope, record, expected))
    }

    fn remove<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move { self.bucket_of(scope).remove(&key::checkpoint(scope)?, self.deadline()).await })
    }
}

/// The same in a bucket of its own: however many events are awaited, checkpoints have room.
pub(super) struct AwaitedEvents(pub(super) Stores);

impl InboxStore for AwaitedEvents {
    fn load<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<Option<(Bytes, u64)>, StoreError>> {
        Box::pin(self.0.load_from(&self.0.inner.awaited, scope))
    }

    fn save<'a>(
        &'a self,
        scope: &'a str,
        record: Bytes,
        expected: Option<u64>,
    ) -> BoxFuture<'a, Result<u64, StoreError>> {
        Box::pin(self.0.save_to(&self.0.inner.awaited, scope, record, expected))
    }

    fn remove<'a>(&'a self, scope: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(
            async move { self.0.inner.awaited.remove(&key::checkpoint(scope)?, self.0.deadline()).await },
        )
    }
}

impl Stores {
    /// The pairing is kept with the claims, whose loss it reveals. A service may also have no inbox bucket.
    fn bucket_of(&self, scope: &str) -> &RecordBucket {
        if scope.ends_with(pairing::SCOPE_SUFFIX) { &self.inner.claims } else { &self.inner.inbox }
    }

    async fn load_from(
        &self,
        bucket: &RecordBucket,
        scope: &str,
    ) -> Result<Option<(Bytes, u64)>, StoreError> {
        let entry = bucket.last(&key::checkpoint(scope)?, self.deadline()).await?;
        let Some(entry) = entry.filter(|entry| !entry.data.is_empty()) else { return Ok(None) };
        Ok(Some((read(&entry)?, entry.revision)))
    }

    async fn save_to(
        &self,
        bucket: &RecordBucket,
        scope: &str,
        record: Bytes,
        expected: Option<u64>,
    ) -> Result<u64, StoreError> {
        if record.len() > CHECKPOINT_BYTES_MAX {
            let len = record.len();
            return Err(StoreError::refused(format!(
                "a record of {len} bytes is larger than {CHECKPOINT_BYTES_MAX}"
            )));
        }
        let expected = match expected {
            None => 0,
            // what the server would not read as a number, or as none, is no version it ever gave
            Some(version) if version == 0 || i64::try_from(version).is_err() => {
                return Err(StoreError::conflict());
            }
            Some(version) => version,
        };
        let (name, deadline) = (key::checkpoint(scope)?, self.deadline());
        let data = written(self.inner.writer, expected, &record);
        if let Some(revision) = bucket.put(&name, data.clone(), expected, None, deadline).await? {
            return Ok(revision);
        }
        let entry = bucket.last(&name, deadline).await?.ok_or_else(StoreError::conflict)?;
        if entry.data == data {
            return Ok(entry.revision); // the answer to the same call was lost
        }
        if expected != 0 || !entry.data.is_empty() {
            return Err(StoreError::conflict());
        }
        // there is none but what is left of a deleted one
        bucket.put(&name, data, entry.revision, None, deadline).await?.ok_or_else(StoreError::conflict)
    }
}

fn written(writer: Uuid, replaced: u64, record: &[u8]) -> Bytes {
    let mut data = BytesMut::with_capacity(HEAD_BYTES + record.len());
    data.put_u8(VERSION);
    data.put_slice(writer.as_bytes());
    data.put_u64(replaced);
    data.put_slice(record);
    data.freeze()
}

fn read(entry: &BucketEntry) -> Result<Bytes, StoreError> {
    if entry.data.len() < HEAD_BYTES || entry.data[0] != VERSION {
        return Err(StoreError::refused("a stored checkpoint has an unknown format"));
    }
    Ok(entry.data.slice(HEAD_BYTES..))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_comes_back_and_what_we_did_not_write_is_told() {
        let entry = |data| BucketEntry { revision: 1, at: 0, data };
        for record in [&b""[..], b"up to 17"] {
            assert_eq!(read(&entry(written(Uuid::nil(), 7, record))).expect("ours"), record);
        }
        for other in [&b"\x01short"[..], &[2; HEAD_BYTES]] {
            assert!(read(&entry(Bytes::from_static(b"x"))).is_err());
            assert!(read(&entry(other.to_vec().into())).is_err());
        }
    }
}
