//! Free loopback ports.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};

use convoke_core::backend::sync::Mutex;

use super::error::Error;

/// Below the ephemeral range (32768 and up on Linux): a port up there can be taken by any outgoing connection while
/// its server is down, and then the server could not be restarted on it.
const LOWEST: u16 = 10_000;
const HIGHEST: u16 = 32_000;
const TRIES_MAX: u32 = 100;

/// The ports that this process was given. TCP and UDP count their ports apart, so a UDP socket on one tells other tests that it
/// is taken, while TCP can use it; and it goes with the process.
static TAKEN: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Reserves a free loopback port.
///
/// Outgoing connections do not use this port, and no other call returns it while this process is running. An
/// unrelated program can still take it, so retry if your server fails to bind.
///
/// # Errors
/// Returns an error if no port is free.
pub fn free() -> Result<u16, Error> {
    (0..TRIES_MAX).map(|_| random()).find(|&port| take(port)).ok_or_else(|| {
        Error::failed(format!("no free port in {TRIES_MAX} tries between {LOWEST} and {HIGHEST}"))
    })
}

fn take(port: u16) -> bool {
    let Ok(taken) = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)) else { return false };
    let free = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    if free {
        TAKEN.lock().push(taken);
    }
    free
}

fn random() -> u16 {
    let span = u128::from(HIGHEST - LOWEST);
    let offset = uuid::Uuid::now_v7().as_u128() % span;
    LOWEST + u16::try_from(offset).expect("the offset is below the span, which is a u16")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_free_port_is_free_and_outside_the_ephemeral_range() {
        let port = free().expect("some port is free");
        assert!((LOWEST..HIGHEST).contains(&port));
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("nobody listens there");
        assert!(!take(port), "it is given once");
    }
}
