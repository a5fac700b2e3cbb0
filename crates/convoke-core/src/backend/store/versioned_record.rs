//! A typed record in an [`InboxStore`], replaced by compare-and-swap.
use std::sync::Arc;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use super::{InboxStore, StoreError, StoreErrorKind};
use crate::{
    backend::format::RecordFormat,
    message::codec::{Codec, Limits},
};

/// The most conflicts that one [`VersionedRecord::update`] accepts. Each one means that another writer succeeded.
const CONFLICTS_MAX: u32 = 256;

/// The content of a [`VersionedRecord`].
pub(crate) trait RecordContent: Default + Serialize + DeserializeOwned {
    const FORMAT: RecordFormat;
}

/// A decoded record and the version at which it was read. A missing record has the default value.
pub(crate) struct VersionedRecord<T> {
    pub(crate) value: T,
    store: Arc<dyn InboxStore>,
    scope: String,
    version: Option<u64>,
}

impl<T: RecordContent> VersionedRecord<T> {
    /// Returns a record that is assumed not to exist.
    pub(crate) fn empty(store: &Arc<dyn InboxStore>, scope: String) -> Self {
        Self { value: T::default(), store: store.clone(), scope, version: None }
    }

    pub(crate) async fn load(store: &Arc<dyn InboxStore>, scope: String) -> Result<Self, StoreError> {
        let mut record = Self::empty(store, scope);
        record.reload().await?;
        Ok(record)
    }

    pub(crate) async fn reload(&mut self) -> Result<(), StoreError> {
        (self.value, self.version) = match self.store.load(&self.scope).await? {
            Some((bytes, version)) => {
                T::FORMAT.check(&self.scope, Codec::MessagePack, &bytes)?;
                let value = Codec::decode_record(&bytes, &Limits::default());
                (value.map_err(StoreError::refused)?, Some(version))
            }
            None => (T::default(), None),
        };
        Ok(())
    }

    pub(crate) fn scope(&self) -> &str {
        &self.scope
    }

    /// The stored version, or `None` if the record does not exist.
    pub(crate) fn version(&self) -> Option<u64> {
        self.version
    }

    /// Adopts the version under which the value was written as part of a larger commit.
    pub(crate) fn committed_as(&mut self, version: u64) {
        self.version = Some(version);
    }

    pub(crate) fn encode(&self) -> Result<Bytes, StoreError> {
        Codec::MessagePack.encode(&self.value).map_err(StoreError::refused)
    }

    /// Stores the value. Fails with [`StoreErrorKind::Conflict`] if the record has changed since it was read.
    pub(crate) async fn save(&mut self) -> Result<(), StoreError> {
        self.save_encoded(self.encode()?).await
    }

    /// Like [`save`](Self::save), for a caller that already has the result of [`encode`](Self::encode).
    pub(crate) async fn save_encoded(&mut self, bytes: Bytes) -> Result<(), StoreError> {
        self.version = Some(self.store.save(&self.scope, bytes, self.version).await?);
        Ok(())
    }

    /// Applies `change` and saves, starting over with the stored value after a conflict. `change` returns `false` if there is
    /// nothing to save.
    pub(crate) async fn update(&mut self, mut change: impl FnMut(&mut T) -> bool) -> Result<(), StoreError> {
        for _ in 0..CONFLICTS_MAX {
            if !change(&mut self.value) {
                return Ok(());
            }
            match self.save().await {
                Err(error) if error.kind() == StoreErrorKind::Conflict => self.reload().await?,
                saved => return saved,
            }
        }
        Err(StoreError::conflict())
    }
}
