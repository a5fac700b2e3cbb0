//! The order system as its users see it: command line, settings, HTTP API and repositories.

mod cli;
mod http;
mod nats_account;
mod other_languages;
mod peers;
#[cfg(unix)]
mod readme;
mod repositories;
mod settings;
mod settings_noise;
#[cfg(unix)]
mod variables;
