//! The names of release 0.1.0. The crate root re-exports them and hides them from the documentation.
#![allow(missing_docs, reason = "each item is documented under its current name")]

#[deprecated(note = "use `DeadLetterConfig`")]
pub type Dead = crate::DeadLetterConfig;
#[deprecated(note = "use `EventConfig`")]
pub type Events = crate::EventConfig;
#[deprecated(note = "use `JobConfig`")]
pub type Jobs = crate::JobConfig;
#[deprecated(note = "use `ConsumerLayout`")]
pub type LaidConsumer = crate::ConsumerLayout;
#[deprecated(note = "use `StreamLayout`")]
pub type LaidStream = crate::StreamLayout;
#[deprecated(note = "use `SubjectLayout`")]
pub type LaidSubject = crate::SubjectLayout;

#[deprecated(note = "use `CHECKPOINT_BYTES_MAX`")]
pub const MARK_BYTES_MAX: usize = crate::CHECKPOINT_BYTES_MAX;

impl crate::StoresConfig {
    #[doc(hidden)]
    #[deprecated(note = "use `inbox_bytes_max`")]
    #[must_use]
    pub fn marks_bytes_max(self, bytes: u64) -> Self {
        self.inbox_bytes_max(bytes)
    }
}
