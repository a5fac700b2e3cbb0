//! Settings, names and small tools that need no connection.
pub(crate) mod config;
pub(crate) mod error;
pub(crate) mod inline;
pub(crate) mod size;
pub(crate) mod subjects;
pub(crate) mod task;
pub(crate) mod work_in_flight;
