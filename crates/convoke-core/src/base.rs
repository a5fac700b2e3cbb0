//! Small tools that know nothing about messages.
pub mod address;
pub mod backoff;
pub(crate) mod clock;
pub mod duration;
pub(crate) mod log_limit;
pub(crate) mod recent_problems;
pub mod redact;
pub(crate) mod sharded;
pub mod size;
pub mod sync;
pub mod telemetry;
pub(crate) mod test_clock;
pub mod text;
