//! Settings, errors and statement templates, which need no particular database.
pub(crate) mod config;
pub(crate) mod error;
pub(crate) mod statement;
pub(crate) mod url;
