use std::{
    env,
    ffi::OsStr,
    io::{BufRead, BufReader, Read},
    process::{Child, Command, Stdio},
    thread,
};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use tokio::task::spawn_blocking;

/// The line that says that the process is ready.
const READY: &str = "the process of the test is ready";

/// Runs an `#[ignore]`d test of this binary in a child process, which you can kill or pause. Dropping the
/// value kills the process.
///
/// ```no_run
/// use convoke_testing::TestProcess;
///
/// #[tokio::test]
/// #[ignore = "the test below starts it"]
/// async fn node() {
///     let url = std::env::var("TEST_NATS").expect("the other test sets it");
///     // .. starts a node there ..
///     TestProcess::say_ready();
///     TestProcess::hung_up().await;
/// }
///
/// #[tokio::test]
/// async fn a_node_that_is_killed_loses_nothing() {
///     let node = TestProcess::start("node", [("TEST_NATS", "nats://127.0.0.1:4222")]).await;
///     drop(node);
/// }
/// ```
#[derive(Debug)]
pub struct TestProcess(Child);

impl TestProcess {
    /// Starts the test with this path, such as `servers::node`, and waits until it [is
    /// ready](Self::say_ready).
    ///
    /// # Panics
    /// Panics if the process cannot be started, or exits before it is ready.
    pub async fn start<V: AsRef<OsStr>>(
        test: &str,
        variables: impl IntoIterator<Item = (&'static str, V)>,
    ) -> Self {
        let mut program = Command::new(env::current_exe().expect("this program has a path"));
        program.args([test, "--exact", "--ignored", "--nocapture"]).envs(variables);
        program.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Self(program.spawn().expect("this program can be run"));
        let said = BufReader::new(process.0.stdout.take().expect("it is piped"));
        let mut lines = said.lines().map_while(Result::ok);
        let ready = spawn_blocking(move || {
            let ready = lines.any(|line| line.contains(READY));
            thread::spawn(move || lines.for_each(drop)); // so that it never waits for a reader
            ready
        });
        assert!(ready.await.expect("no panic"), "the process of `{test}` ended before it was ready");
        process
    }

    /// Signals to the parent process that this process is ready.
    pub fn say_ready() {
        println!("\n{READY}");
    }

    /// Waits until the parent process asks this one to stop, or exits.
    pub async fn hung_up() {
        let read = || std::io::stdin().read_to_end(&mut Vec::new());
        let _ = spawn_blocking(read).await; // an error is the end as well
    }

    /// Pauses the process with SIGSTOP, and waits until it is paused.
    ///
    /// # Panics
    /// Panics if the process has exited.
    pub fn stop(&self) {
        kill_process(self.pid(), Signal::STOP).expect("it runs");
        let (_, status) =
            waitpid(Some(self.pid()), WaitOptions::UNTRACED).expect("it is ours").expect("it changed");
        assert!(status.stopped(), "{status:?}");
    }

    /// Resumes a paused process.
    ///
    /// # Panics
    /// Panics if the process has exited.
    pub fn go_on(&self) {
        kill_process(self.pid(), Signal::CONT).expect("it is there");
    }

    /// Stops the process gracefully, by making [`hung_up`](Self::hung_up) return in it.
    pub async fn end(mut self) {
        self.0.stdin = None;
        self.ended().await;
    }

    /// Waits until the process exits by itself.
    pub async fn ended(mut self) {
        let ended = spawn_blocking(move || self.0.wait());
        let _ = ended.await; // however it ended
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }
}

impl Drop for TestProcess {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may have ended
        let _ = self.0.wait();
    }
}
