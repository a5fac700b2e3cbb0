//! What all server fixtures have in common: a directory, a process in it, and the wait until it answers.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use super::error::Error;
use super::process::{ServerProcess, resident_bytes};

/// The longest time that a server may take until it answers.
const READY_WITHIN: Duration = Duration::from_secs(30);
/// The longest time that it may take to end when it is asked to.
const STOPS_WITHIN: Duration = Duration::from_secs(30);
/// The longest time that one question to it may take.
const PROBE_WITHIN: Duration = Duration::from_secs(2);
const PROBE_EVERY: Duration = Duration::from_millis(10);

/// The number of times that a start is tried on another port when somebody else was faster on the one we found free.
const STARTS_MAX: u32 = 5;

/// A test's server process, of any kind.
#[derive(Debug)]
pub struct ServerInstance {
    program: PathBuf,
    arguments: Vec<String>,
    port: u16,
    // Before the directory, so that the process is gone when its files go.
    process: Mutex<ServerProcess>,
    directory: TempDir,
}

/// Why a start did not work out.
#[derive(Debug)]
pub(super) enum StartFailure {
    /// Somebody else has the port.
    PortTaken(Error),
    /// Everything else.
    Failed(Error),
}

impl ServerInstance {
    pub(super) fn launch(
        program: PathBuf,
        arguments: Vec<String>,
        port: u16,
        directory: TempDir,
    ) -> Result<Self, Error> {
        let process = ServerProcess::spawn(&program, &arguments, directory.path())?;
        Ok(Self { program, arguments, port, process: Mutex::new(process), directory })
    }

    /// Kills what runs and starts it again with the same arguments in the same directory.
    pub(super) fn relaunch(&self) -> Result<(), Error> {
        let mut process = self.process();
        process.kill();
        *process = ServerProcess::spawn(&self.program, &self.arguments, self.directory.path())?;
        Ok(())
    }

    /// Asks `probe` until it says yes.
    pub(super) async fn until_ready<F, Fut>(&self, probe: F) -> Result<(), StartFailure>
    where
        F: Fn() -> Fut,
        Fut: Future<Output = bool>,
    {
        let deadline = Instant::now() + READY_WITHIN;
        while Instant::now() < deadline {
            if timeout(PROBE_WITHIN, probe()).await.unwrap_or(false) {
                return Ok(());
            }
            self.still_running()?;
            sleep(PROBE_EVERY).await;
        }
        let name = self.program.display();
        Err(StartFailure::Failed(Error::failed(format!(
            "{name} was not ready in {READY_WITHIN:?}:\n{}",
            self.process().log_tail()
        ))))
    }

    fn still_running(&self) -> Result<(), StartFailure> {
        let mut process = self.process();
        if !process.ended() {
            return Ok(());
        }
        let log = process.log_tail();
        let error = Error::failed(format!("{} exited at startup:\n{log}", self.program.display()));
        let taken = log.to_ascii_lowercase().contains("address already in use");
        Err(if taken { StartFailure::PortTaken(error) } else { StartFailure::Failed(error) })
    }

    /// The port that the server listens on. It stays the same across restarts.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process().id()
    }

    /// Returns the server's resident memory, in bytes.
    ///
    /// # Panics
    /// Panics if the server is not running.
    #[must_use]
    #[track_caller]
    pub fn rss_bytes(&self) -> u64 {
        resident_bytes(self.pid())
    }

    /// Returns the last lines of the server's log, for failure messages.
    #[must_use]
    pub fn log_tail(&self) -> String {
        self.process().log_tail()
    }

    /// Pauses the server with SIGSTOP. Its connections stay open, but it does not respond.
    pub fn pause(&self) {
        self.process().stop();
    }

    /// Resumes the server after [`pause`](Self::pause).
    pub fn resume(&self) {
        self.process().resume();
    }

    /// Kills the server with SIGKILL, and waits for it to exit.
    pub fn kill(&self) {
        self.process().kill();
    }

    /// Stops the server with SIGTERM, and waits for it to exit.
    ///
    /// # Errors
    /// Returns [`Failed`](super::ErrorKind::Failed) if it does not exit.
    pub async fn stop(&self) -> Result<(), Error> {
        self.stop_with(Signal::TERM).await
    }

    /// Asks it to end with `signal`, and returns when it is gone.
    pub(super) async fn stop_with(&self, signal: Signal) -> Result<(), Error> {
        self.process().signal(signal);
        let deadline = Instant::now() + STOPS_WITHIN;
        while !self.process().ended() {
            if Instant::now() >= deadline {
                return Err(Error::failed(format!(
                    "the server did not exit within {STOPS_WITHIN:?}:\n{}",
                    self.log_tail()
                )));
            }
            sleep(PROBE_EVERY).await;
        }
        Ok(())
    }

    /// Ends it with `signal` where nobody can await.
    pub(super) fn end(&self, signal: Signal) {
        self.process().end(signal);
    }

    /// Writes a file into its directory, and has it read its configuration again.
    pub(super) fn reload(&self, name: &str, text: &str) -> Result<(), Error> {
        write(&self.directory.path().join(name), text)?;
        self.process().signal(Signal::HUP);
        Ok(())
    }

    pub(super) fn path(&self, folder: &str) -> std::path::PathBuf {
        self.directory.path().join(folder)
    }

    /// Removes a folder of it, if it is there.
    pub(super) fn remove(&self, folder: &str) -> Result<(), Error> {
        let path = self.path(folder);
        match std::fs::remove_dir_all(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Error::failed(format!("{} cannot be removed: {error}", path.display())))
            }
            _ => Ok(()),
        }
    }

    fn process(&self) -> MutexGuard<'_, ServerProcess> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StartFailure {
    pub(super) fn into_error(self) -> Error {
        match self {
            Self::PortTaken(error) | Self::Failed(error) => error,
        }
    }
}

impl From<Error> for StartFailure {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// Tries again on another port when the one found free was taken in between.
pub(super) async fn on_a_free_port<T, F, Fut>(start: F) -> Result<T, Error>
where
    F: Fn(u16) -> Fut,
    Fut: Future<Output = Result<T, StartFailure>>,
{
    let mut tries = 1;
    loop {
        match start(super::port::free()?).await {
            Err(StartFailure::PortTaken(_)) if tries < STARTS_MAX => tries += 1,
            Err(start) => return Err(start.into_error()),
            Ok(server) => return Ok(server),
        }
    }
}

pub(super) fn new_directory() -> Result<TempDir, Error> {
    tempfile::Builder::new()
        .prefix("convoke-")
        .tempdir()
        .map_err(|error| Error::failed(format!("no temporary directory: {error}")))
}

pub(super) fn write(path: &Path, text: &str) -> Result<(), Error> {
    std::fs::write(path, text).map_err(|error| Error::failed(format!("{}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_taken_port_is_replaced_a_limited_number_of_times() {
        let tries = AtomicU32::new(0);
        let result: Result<(), _> = on_a_free_port(async |_| {
            tries.fetch_add(1, Ordering::Relaxed);
            Err(StartFailure::PortTaken(Error::failed("taken")))
        })
        .await;
        assert_eq!(result.expect_err("no port was good").to_string(), "taken");
        assert_eq!(tries.into_inner(), STARTS_MAX);
    }
}
