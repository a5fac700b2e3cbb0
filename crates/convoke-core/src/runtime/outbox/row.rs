//! A staged message as bytes, and back.
use std::{
    collections::HashSet,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    backend::{
        format::{NewerFormat, RecordFormat},
        outbox::{RowInfo, StagedRow},
        transport::{Outgoing, PARTITION_UNKEYED},
    },
    base::sync::Mutex,
    message::{
        MessageKind,
        codec::{Codec, Limits},
        envelope::Envelope,
        payload::Payload,
    },
    runtime::staging::{StagedDue, StagedItem},
};

/// The newest version of a row that this release reads.
const VERSION: u64 = 1;

/// As it is written. Fields can be added: they are written with their names.
#[derive(Serialize, Deserialize)]
struct EncodedRow {
    #[serde(default, skip_serializing)]
    format: u64,
    /// It must be the first field that is written, because `AwaitedRows` finds it there.
    name: String,
    command: bool,
    partition: u8,
    /// Milliseconds since 1970.
    due: Option<u64>,
    codec: String,
    payload: Bytes,
    envelope: String,
    traceparent: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tracestate: Option<String>,
    headers: Vec<(String, String)>,
}

/// Different wire names that were read from rows in this process.
const NAMES_MAX: usize = 4096;
const NAME_BYTES_MAX: usize = 256;

impl StagedRow {
    /// Returns the row's metadata, or `None` if the row is corrupt or was written by another version.
    pub fn describe(&self) -> Option<RowInfo> {
        let written = self.written().ok()?;
        Some(RowInfo {
            kind: kind(written.command),
            source: Envelope::from_text(&written.envelope).ok()?.source.as_deref().map(str::to_owned),
            partition: Some(written.partition).filter(|partition| *partition != PARTITION_UNKEYED),
            due: written.due.map(time),
            payload_bytes: written.payload.len(),
            name: written.name,
        })
    }

    pub(crate) fn of(staged: &StagedItem) -> Result<Self, String> {
        let StagedItem { message, due } = staged;
        let (codec, payload) = message
            .payload
            .encoded(Codec::default())
            .map_err(|error| format!("`{}`: {error}", message.name))?;
        let envelope = &message.envelope;
        let due = match due {
            StagedDue::Published => None,
            StagedDue::Enqueued(due) => due.map(millis),
        };
        let written = EncodedRow {
            format: VERSION,
            name: message.name.to_owned(),
            command: message.kind == MessageKind::Command,
            partition: message.partition,
            due,
            codec: codec.content_type().to_owned(),
            payload,
            envelope: envelope.to_text(),
            traceparent: envelope.traceparent.as_deref().map(str::to_owned),
            tracestate: envelope.tracestate.as_deref().map(str::to_owned),
            headers: envelope
                .headers
                .iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        };
        let bytes = Codec::MessagePack.encode(&written).map_err(|error| error.to_string())?;
        if bytes.len() > Self::BYTES_MAX {
            return Err(format!("`{}` is larger than the outbox limit (8 MiB)", message.name));
        }
        Ok(Self { id: envelope.id(), bytes })
    }

    /// The message and how it leaves, under the id of the row.
    pub(crate) fn staged(&self) -> Result<StagedItem, String> {
        let written = self.written()?;
        let mut envelope = Envelope::from_text(&written.envelope).map_err(|error| error.to_string())?;
        envelope.set_id(self.id);
        envelope.traceparent = written.traceparent.map(Into::into);
        envelope.tracestate = written.tracestate.map(Into::into);
        for (name, value) in &written.headers {
            envelope.headers.insert(name, value)?;
        }
        let codec = Codec::from_content_type(&written.codec).ok_or("an unknown codec")?;
        let kind = kind(written.command);
        let message = Outgoing {
            name: known(&written.name).ok_or("too many distinct wire names in one process")?,
            kind,
            partition: written.partition,
            payload: Payload::Bytes { codec, bytes: written.payload },
            envelope,
        };
        let due = match kind {
            MessageKind::Command => StagedDue::Enqueued(written.due.map(time)),
            _ => StagedDue::Published,
        };
        Ok(StagedItem { message, due })
    }

    /// Fails if a newer release wrote the row, which [`staged`](Self::staged) does not tell from damage. `kind` names the row in
    /// the error.
    pub(crate) fn check_format(&self, kind: &'static str) -> Result<(), NewerFormat> {
        RecordFormat::new(kind, VERSION).check(self.id, Codec::MessagePack, &self.bytes)?;
        self.written().map_or(Ok(()), |written| Envelope::check_format(&written.envelope))
    }

    fn written(&self) -> Result<EncodedRow, String> {
        let limits = Limits::default().payload_bytes_max(Self::BYTES_MAX);
        let written: EncodedRow =
            Codec::decode_record(&self.bytes, &limits).map_err(|error| error.to_string())?;
        RecordFormat::new("row", VERSION)
            .check_version(self.id, written.format)
            .map_err(|error| error.to_string())?;
        Ok(written)
    }
}

/// A wire name for as long as the process lives. A service has few, and what they are is in its rows.
fn known(name: &str) -> Option<&'static str> {
    static NAMES: Mutex<Option<HashSet<&'static str>>> = Mutex::new(None);
    let mut names = NAMES.lock();
    let names = names.get_or_insert_default();
    if let Some(known) = names.get(name) {
        return Some(known);
    }
    if names.len() >= NAMES_MAX || name.len() > NAME_BYTES_MAX {
        return None;
    }
    let kept: &'static str = Box::leak(Box::from(name));
    names.insert(kept);
    Some(kept)
}

fn kind(command: bool) -> MessageKind {
    if command { MessageKind::Command } else { MessageKind::Event }
}

fn millis(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

fn time(millis: u64) -> SystemTime {
    UNIX_EPOCH.checked_add(Duration::from_millis(millis)).unwrap_or(UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn staged(kind: MessageKind, due: StagedDue) -> StagedItem {
        let mut envelope = Envelope::with_id(Uuid::now_v7());
        envelope.causation = Some(Uuid::now_v7());
        envelope.source = Some("n1".into());
        envelope.traceparent = Some("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01".into());
        envelope.headers.insert("tenant", "t-1").expect("it fits");
        let payload = Payload::Bytes { codec: Codec::Json, bytes: Bytes::from_static(b"{\"a\":1}") };
        StagedItem { message: Outgoing { name: "a.b.v1", kind, partition: 17, payload, envelope }, due }
    }

    #[track_caller]
    fn check(kind: MessageKind, due: StagedDue) {
        let before = staged(kind, due);
        let row = StagedRow::of(&before).expect("it can be written");
        let StagedItem { message, due: due_after } = row.staged().expect("its own bytes");
        assert_eq!((message.name, message.kind, message.partition), ("a.b.v1", kind, 17));
        assert_eq!(message.envelope.to_text(), before.message.envelope.to_text());
        assert_eq!(message.envelope.traceparent, before.message.envelope.traceparent);
        assert_eq!(message.envelope.headers, before.message.envelope.headers);
        assert_eq!(format!("{due_after:?}"), format!("{due:?}"));
        let (codec, bytes) = message.payload.encoded(Codec::default()).expect("it is encoded");
        assert_eq!((codec, &bytes[..]), (Codec::Json, &b"{\"a\":1}"[..]));
        let info = row.describe().expect("its own bytes");
        assert_eq!((&*info.name, info.kind, info.source.as_deref()), ("a.b.v1", kind, Some("n1")));
    }

    #[test]
    fn a_message_comes_back_as_it_was_staged() {
        check(MessageKind::Event, StagedDue::Published);
        check(MessageKind::Command, StagedDue::Enqueued(None));
        check(
            MessageKind::Command,
            StagedDue::Enqueued(Some(UNIX_EPOCH + Duration::from_millis(1_700_000_000_123))),
        );
    }

    #[test]
    fn what_is_no_row_of_ours_is_told() {
        let row = StagedRow { id: Uuid::now_v7(), bytes: Bytes::from_static(b"\x01") };
        assert!(row.staged().is_err() && row.describe().is_none());
    }
}
