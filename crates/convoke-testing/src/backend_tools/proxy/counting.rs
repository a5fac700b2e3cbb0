//! A proxy that lists the round trips to Postgres, and can delay them.
//!
//! It runs on threads, because tokio's timers are too coarse for a delay of one millisecond.

use std::{
    collections::HashMap,
    io::{self, BufReader, Read as _, Write as _},
    mem,
    net::{Ipv4Addr, Shutdown, TcpListener, TcpStream},
    sync::{Arc, Weak},
    thread,
    time::Duration,
};

use convoke_core::backend::sync::Mutex;

/// The most round trips that are kept between two calls of [`CountingProxy::take`].
const KEPT_MAX: usize = 1_000_000;

/// A loopback proxy that lists the round trips of sqlx's connections to Postgres. It does not support TLS.
///
/// Dropping it closes the port. Open connections last until one side closes them.
#[derive(Debug)]
pub struct CountingProxy {
    port: u16,
    seen: Arc<Seen>,
}

type Seen = Mutex<Vec<RoundTrip>>;

/// A request for which the client awaits a response. Opening a connection is not listed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum RoundTrip {
    /// Runs this SQL. The values of its parameters are not included.
    Statement(Arc<str>),
    /// Prepares a statement, which a connection does once for each.
    Prepare,
    /// The ping after a statement, with which sqlx returns a connection to its pool. No caller waits for it.
    Release,
    /// Any other ping, such as the one with which sqlx tests a connection before it lends it.
    Ping,
}

impl RoundTrip {
    /// Returns `true` if it runs SQL that contains this text.
    #[must_use]
    pub fn contains(&self, text: &str) -> bool {
        matches!(self, Self::Statement(sql) if sql.contains(text))
    }
}

impl CountingProxy {
    /// Listens on a free loopback port and forwards to the server on this one.
    ///
    /// # Errors
    /// Returns an error if no port is available.
    pub fn to_port(server: u16) -> io::Result<Self> {
        Self::with_delay(server, Duration::ZERO)
    }

    /// Like [`to_port`](Self::to_port), and makes each round trip longer by `delay`.
    ///
    /// # Errors
    /// Returns an error if no port is available.
    pub fn with_delay(server: u16, delay: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let proxy = Self { port: listener.local_addr()?.port(), seen: Arc::default() };
        let seen = Arc::downgrade(&proxy.seen);
        thread::spawn(move || {
            for client in listener.incoming().take_while(|_| seen.strong_count() > 0).flatten() {
                let seen = Weak::clone(&seen);
                thread::spawn(move || serve(&client, server, delay, &seen));
            }
        });
        Ok(proxy)
    }

    /// The URL of a `PostgresServer`'s database through this proxy.
    #[must_use]
    pub fn url(&self) -> String {
        format!("postgres://convoke@127.0.0.1:{}/convoke?sslmode=disable", self.port)
    }

    /// Returns the round trips that began since the last call, oldest first.
    pub fn take(&self) -> Vec<RoundTrip> {
        mem::take(&mut self.seen.lock())
    }
}

impl Drop for CountingProxy {
    fn drop(&mut self) {
        self.seen = Arc::default();
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)); // wakes the listener, which then ends
    }
}

fn serve(client: &TcpStream, server: u16, delay: Duration, seen: &Weak<Seen>) -> io::Result<()> {
    let server = &TcpStream::connect((Ipv4Addr::LOCALHOST, server))?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| {
            let _ = io::copy(&mut &*server, &mut &*client); // either side may have gone
            client.shutdown(Shutdown::Both)
        });
        let _ = forward_requests(client, server, delay, seen); // it always ends with an error
        server.shutdown(Shutdown::Both)
    })
}

fn forward_requests(
    client: &TcpStream,
    mut server: &TcpStream,
    delay: Duration,
    seen: &Weak<Seen>,
) -> io::Result<()> {
    let (mut client, mut session, mut unsent) = (BufReader::new(client), Session::default(), Vec::new());
    let mut header_bytes = 4; // the startup message has no type
    loop {
        let mut header = [0; 5];
        client.read_exact(&mut header[5 - header_bytes..])?;
        unsent.extend(&header[5 - mem::replace(&mut header_bytes, 5)..]);
        let ([kind, length @ ..], body) = (header, unsent.len());
        (&mut client).take(u32::from_be_bytes(length).saturating_sub(4).into()).read_to_end(&mut unsent)?;
        if let Some((round_trip, seen)) = session.note(kind, &unsent[body..]).zip(seen.upgrade()) {
            let mut seen = seen.lock();
            if seen.len() < KEPT_MAX {
                seen.push(round_trip);
            }
        }
        // Messages that were sent together are delayed together.
        if client.buffer().is_empty() {
            thread::sleep(delay);
            server.write_all(&mem::take(&mut unsent))?;
        }
    }
}

/// What one connection has sent so far.
#[derive(Default)]
struct Session {
    prepared: HashMap<String, Arc<str>>,
    /// The round trip that the next `Sync` message ends.
    begun: Option<RoundTrip>,
    is_after_ping: bool,
}

impl Session {
    /// Takes a message of the Postgres protocol, and returns the round trip that it ends.
    fn note(&mut self, kind: u8, body: &[u8]) -> Option<RoundTrip> {
        let text = |at| String::from_utf8_lossy(body.split(|byte| *byte == 0).nth(at).unwrap_or_default());
        match kind {
            b'P' => {
                self.prepared.insert(text(0).into(), text(1).into());
                self.begun = Some(RoundTrip::Prepare);
            }
            b'B' => self.begun = self.prepared.get(&*text(1)).cloned().map(RoundTrip::Statement),
            b'Q' => self.begun = Some(RoundTrip::Statement(text(0).into())),
            _ => {}
        }
        matches!(kind, b'Q' | b'S').then(|| {
            let was_after_ping = mem::replace(&mut self.is_after_ping, self.begun.is_none());
            self.begun.take().unwrap_or(if was_after_ping { RoundTrip::Ping } else { RoundTrip::Release })
        })
    }
}
