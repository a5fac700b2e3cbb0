//! The fixtures against the real programs: what they promise to other tests is tested here.
#![cfg(unix)]

mod eventually;
#[cfg(target_os = "linux")]
mod lifetime;
mod nats;
mod postgres;
mod redis;
