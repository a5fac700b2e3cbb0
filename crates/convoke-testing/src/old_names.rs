//! The paths of release 0.1.0, which are hidden from this crate's documentation.

#[cfg(unix)]
pub(crate) mod load_balancers;

#[cfg(unix)]
pub use crate::backend_tools::disk::Disk;
pub use crate::backend_tools::{
    history, proxy,
    soak::{is_soak, proptest_cases},
};
