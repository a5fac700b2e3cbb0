use std::{collections::BTreeSet, sync::Arc, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::Semaphore,
    task::JoinSet,
    time::timeout,
};

/// Requests under way at once.
const AT_ONCE: usize = 64;
/// The longest time that a server may take to answer or to close.
const WITHIN: Duration = Duration::from_secs(30);
/// Bytes of an answer that are read.
const ANSWER_BYTES_MAX: u64 = 1024 * 1024;

/// Lines that strangers add to the head of a request.
const LINES: [&str; 12] = [
    "content-length: 18446744073709551615",
    "content-length: -1",
    "content-length: 5\r\ncontent-length: 6",
    "transfer-encoding: chunked",
    "transfer-encoding: chunked\r\ncontent-length: 3",
    "content-type: a\x01b",
    "content-type: text/html\r\n\tx: folded",
    "if-match: \"99999999999999999999999\"",
    "if-none-match: \"1\", *, W/",
    "range: bytes=9999999999999999999-1",
    "expect: 100-continue\r\ncontent-length: 3",
    "content-length: 3\r\ncontent-type: text/plain",
];
/// Bodies that fit none of these heads, or an honest one.
const BODIES: [&str; 6] =
    ["", "abc", "5\r\nhel", "ffffffffffffffff\r\nx", "{\"id\":", "\r\n\r\nGET / HTTP/1.1\r\n\r\n"];
const METHODS: [&str; 8] = ["GET", "PUT", "POST", "DELETE", "HEAD", "PATCH", "TRACE", "G\u{e9}T"];

/// Generates malformed HTTP requests, with broken headers and bodies, to test a server's robustness.
///
/// ```no_run
/// # async fn test() {
/// let paths = ["/orders/..%2f..%2fetc%2fpasswd", "/orders/%00", "/orders?limit=-1"];
/// convoke_testing::HostileRequests::to(paths).send("127.0.0.1:8080", 10_000).await;
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct HostileRequests {
    paths: Vec<String>,
    lines: Vec<String>,
}

impl HostileRequests {
    /// Creates a generator for requests to these paths.
    pub fn to(paths: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let lines = LINES.iter().map(|line| (*line).to_owned()).collect();
        Self { paths: paths.into_iter().map(Into::into).collect(), lines }
    }

    /// Adds header lines to some of the requests, such as a token or a custom header.
    #[must_use]
    pub fn lines(mut self, lines: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.lines.extend(lines.into_iter().map(Into::into));
        self
    }

    /// Sends `count` requests, and returns the set of response statuses. `None` means that the server closed
    /// the connection without a response.
    ///
    /// # Panics
    /// Panics if the server neither responds nor closes the connection in time, or returns a 5xx status other
    /// than 503 or 507.
    pub async fn send(&self, address: &str, count: usize) -> BTreeSet<Option<u16>> {
        let (places, mut requests) = (Arc::new(Semaphore::new(AT_ONCE)), JoinSet::new());
        for n in 0..count {
            let place = Arc::clone(&places).acquire_owned().await.expect("it is open");
            let (address, request) = (address.to_owned(), self.request(n));
            requests.spawn(async move {
                let _place = place;
                let answered = timeout(WITHIN, exchange(&address, &request)).await;
                (answered, String::from_utf8_lossy(&request).into_owned())
            });
        }
        let mut statuses = BTreeSet::new();
        while let Some(done) = requests.join_next().await {
            let (answered, request) = done.expect("no panic");
            let status = answered.unwrap_or_else(|_| {
                panic!("the server neither responded nor closed the connection: {request:?}")
            });
            let fits = status.is_none_or(|status| status < 500 || [503, 507].contains(&status));
            assert!(fits, "{status:?} for {request:?}");
            statuses.insert(status);
        }
        statuses
    }

    /// The `n`th request: each pairing comes in its turn.
    fn request(&self, n: usize) -> Vec<u8> {
        let path = &self.paths[n % self.paths.len()];
        let method = METHODS[n / self.paths.len() % METHODS.len()];
        let line = &self.lines[n / 7 % self.lines.len()];
        let body = BODIES[n / 11 % BODIES.len()];
        format!("{method} {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{line}\r\n\r\n{body}")
            .into_bytes()
    }
}

/// The status of the answer. `None`: the server closed without one.
async fn exchange(address: &str, request: &[u8]) -> Option<u16> {
    let mut stream = TcpStream::connect(address).await.expect("the server listens");
    let _ = stream.write_all(request).await; // it may close while we still send
    let _ = stream.shutdown().await;
    let mut answer = Vec::new();
    let read = (&mut stream).take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await; // a reset is a close, too
    drop(read);
    String::from_utf8_lossy(&answer).split(' ').nth(1)?.parse().ok()
}
