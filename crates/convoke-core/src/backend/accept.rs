//! A protocol-independent accept loop.
use std::{io, time::Duration};

use tokio::time::sleep;

use super::backoff::Backoff;

/// Pauses between failed accepts. Files come free when connections end, so it is worth asking soon.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// The pause after a connection was closed because the process may open no more files.
const FILE_FREE_WITHIN: Duration = Duration::from_millis(1);

/// Accepts one connection, retrying after errors without spinning.
///
/// A peer that disconnects before it is accepted is ignored. If the process is out of file descriptors,
/// `close_one` is called to free one. Other errors are logged and followed by a delay.
pub async fn accept<T, F, A>(mut accept_once: A, close_one: impl Fn() -> bool) -> T
where
    A: FnMut() -> F,
    F: Future<Output = io::Result<T>>,
{
    let mut backoff = BACKOFF;
    loop {
        match accept_once().await {
            Ok(accepted) => return accepted,
            Err(error) if is_of_the_peer(&error) => {}
            Err(error) if is_out_of_files(&error) && close_one() => sleep(FILE_FREE_WITHIN).await,
            Err(error) => {
                let pause = backoff.next_pause();
                tracing::error!(%error, ?pause, "failed to accept a connection; retrying");
                sleep(pause).await;
            }
        }
    }
}

fn is_of_the_peer(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionRefused
    )
}

fn is_out_of_files(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    cfg!(unix) && matches!(error.raw_os_error(), Some(ENFILE | EMFILE))
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::ready};

    use super::*;
    use tokio::time::Instant;

    const EMFILE: i32 = 24;

    #[tokio::test]
    async fn without_file_descriptors_it_pauses_instead_of_spinning() {
        let (started, tries) = (Instant::now(), Cell::new(0));
        let accept_once = || {
            tries.set(tries.get() + 1);
            ready(if tries.get() <= 2 { Err(io::Error::from_raw_os_error(EMFILE)) } else { Ok(()) })
        };
        accept(accept_once, || false).await;
        assert_eq!(tries.get(), 3);
        assert!(started.elapsed() >= (BACKOFF.after(1) + BACKOFF.after(2)) / 2, "two pauses");
    }

    #[tokio::test]
    async fn a_peer_that_left_costs_no_pause() {
        let (started, tries) = (Instant::now(), Cell::new(0));
        let accept_once = || {
            tries.set(tries.get() + 1);
            ready(if tries.get() <= 50 { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(()) })
        };
        accept(accept_once, || false).await;
        assert!(started.elapsed() < BACKOFF.after(1) / 2);
    }
}
