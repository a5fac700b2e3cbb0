//! Calls to JetStream that consumers, stores and tools share.
pub(crate) mod api;
pub(crate) mod clock;
pub(crate) mod consumer_limits;
pub(crate) mod consumers;
pub(crate) mod continuity;
pub(crate) mod declare;
pub(crate) mod diff;
pub(crate) mod dry_run;
pub(crate) mod event_index;
pub(crate) mod format;
pub(crate) mod raise;
pub(crate) mod stream_limits;
pub(crate) mod stream_reader;
