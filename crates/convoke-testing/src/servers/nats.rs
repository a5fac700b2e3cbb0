use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::TcpStream;

use super::error::Error;
use super::instance::{ServerInstance, StartFailure, new_directory, on_a_free_port, write};
use super::{Certificates, TlsFiles, binary, skip};

/// The longest first line a server may send.
const INFO_BYTES_MAX: u64 = 64 * 1024;

/// Where it keeps its streams, in its directory.
const STORE: &str = "store";

/// A private `nats-server` for one test, with JetStream and a temporary store.
#[derive(Debug)]
pub struct NatsServer {
    instance: ServerInstance,
    name: String,
    tls: bool,
}

/// The options with which a [`NatsServer`] is started.
#[derive(Debug, Clone)]
#[must_use = "nothing runs until it is started"]
pub struct NatsBuilder {
    authorization: Vec<String>,
    config: String,
    files: Vec<(String, String)>,
    tls: Option<TlsFiles>,
    jetstream: bool,
}

impl NatsServer {
    /// Starts a server with JetStream and without authentication.
    ///
    /// # Errors
    /// Returns [`Missing`](super::ErrorKind::Missing) if no recent enough executable is installed, or
    /// [`Failed`](super::ErrorKind::Failed) if it does not start.
    pub async fn start() -> Result<Self, Error> {
        Self::builder().start().await
    }

    /// Like [`start`](Self::start), but prints a notice and returns `None` if the executable is missing.
    ///
    /// # Panics
    /// Panics if the server fails to start, or if it is missing and servers are required.
    pub async fn start_or_skip(test: &str) -> Option<Self> {
        Self::builder().start_or_skip(test).await
    }

    /// Returns a builder for a server with credentials, TLS or custom settings.
    pub fn builder() -> NatsBuilder {
        let (authorization, config, files) = (Vec::new(), String::new(), Vec::new());
        NatsBuilder { authorization, config, files, tls: None, jetstream: true }
    }

    /// The address for clients, without credentials: `nats://127.0.0.1:<port>`, or `tls://` with TLS.
    #[must_use]
    pub fn url(&self) -> String {
        let scheme = if self.tls { "tls" } else { "nats" };
        format!("{scheme}://127.0.0.1:{}", self.port())
    }

    /// The name of the server in a cluster.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Kills the server like [`kill`](ServerInstance::kill) and deletes its data, so that
    /// [`restart`](Self::restart) starts empty.
    ///
    /// # Errors
    /// Returns [`Failed`](super::ErrorKind::Failed) if the data cannot be deleted.
    pub fn erase(&self) -> Result<(), Error> {
        self.kill();
        self.instance.remove(STORE)
    }

    /// The folder in which the server keeps its streams. Copy it while the server is stopped to test a restore.
    #[must_use]
    pub fn data_dir(&self) -> std::path::PathBuf {
        self.instance.path(STORE)
    }

    /// Writes a file that the server's configuration includes, and reloads the configuration.
    ///
    /// # Errors
    /// Returns [`Failed`](super::ErrorKind::Failed) if the file cannot be written.
    pub fn reload(&self, name: &str, text: &str) -> Result<(), Error> {
        self.instance.reload(name, text)
    }

    /// Restarts the server with the same port and data. If it is still running, it is killed first.
    ///
    /// # Errors
    /// Returns [`Failed`](super::ErrorKind::Failed) if it does not start.
    pub async fn restart(&self) -> Result<(), Error> {
        self.instance.relaunch()?;
        self.until_ready().await.map_err(StartFailure::into_error)
    }

    async fn until_ready(&self) -> Result<(), StartFailure> {
        self.instance.until_ready(|| greets(self.port(), &self.name)).await
    }
}

impl Deref for NatsServer {
    type Target = ServerInstance;
    fn deref(&self) -> &ServerInstance {
        &self.instance
    }
}

impl NatsBuilder {
    /// Adds a user with a password, and rejects anonymous clients. You can call it several times.
    pub fn auth_user(mut self, user: &str, password: &str) -> Self {
        self.authorization.push(format!("{{ user: {}, password: {} }}", quoted(user), quoted(password)));
        self
    }

    /// Accepts clients that authenticate with the NKey whose public key is `public`.
    pub fn nkey(mut self, public: &str) -> Self {
        self.authorization.push(format!("{{ nkey: {} }}", quoted(public)));
        self
    }

    /// Accepts clients with this token. NATS does not allow users in addition to a token.
    pub fn token(self, token: &str) -> Self {
        let line = format!("authorization {{ token: {} }}", quoted(token));
        self.config_text(&line)
    }

    /// Adds lines to the server's configuration file.
    pub fn config_text(mut self, text: &str) -> Self {
        self.config.push_str(text);
        self.config.push('\n');
        self
    }

    /// Adds a file next to the configuration file, which can `include` it by this name.
    pub fn file(mut self, name: &str, text: &str) -> Self {
        self.files.push((name.to_owned(), text.to_owned()));
        self
    }

    /// Enables TLS with these certificates. With `verify`, clients need a certificate from the same
    /// authority.
    pub fn tls(mut self, certificates: &Certificates, verify: bool) -> Self {
        self.tls = Some(TlsFiles::of(certificates, verify));
        self
    }

    /// Disables JetStream.
    pub fn no_jetstream(mut self) -> Self {
        self.jetstream = false;
        self
    }

    /// Starts the server and waits until it responds.
    ///
    /// # Errors
    /// Returns [`Missing`](super::ErrorKind::Missing) if no recent enough executable is installed, or
    /// [`Failed`](super::ErrorKind::Failed) if it does not start.
    pub async fn start(self) -> Result<NatsServer, Error> {
        let program = binary::locate(&binary::NATS)?;
        on_a_free_port(|port| self.start_on(port, program.clone())).await
    }

    /// Like [`start`](Self::start), but prints a notice and returns `None` if the executable is missing.
    ///
    /// # Panics
    /// Panics if the server fails to start, or if it is missing and servers are required.
    pub async fn start_or_skip(self, test: &str) -> Option<NatsServer> {
        skip::started_or_skipped(test, self.start().await)
    }

    async fn start_on(&self, port: u16, program: PathBuf) -> Result<NatsServer, StartFailure> {
        let directory = new_directory()?;
        // A name of its own tells it from a stranger who was faster on the port.
        let name = format!("convoke-test-{}", uuid::Uuid::now_v7().simple());
        let config = directory.path().join("nats.conf");
        // In the file, where a reload looks for it as well.
        write(&config, &format!("server_name: {name}\n{}", self.config()))?;
        self.files.iter().try_for_each(|(name, text)| write(&directory.path().join(name), text))?;
        let shown = |path: &Path| path.display().to_string();
        let mut arguments = vec!["-c".into(), shown(&config), "-a".into(), Ipv4Addr::LOCALHOST.to_string()];
        arguments.extend(["-p".into(), port.to_string()]);
        if self.jetstream {
            arguments.extend(["-js".into(), "-sd".into(), shown(&directory.path().join(STORE))]);
        }
        let instance = ServerInstance::launch(program, arguments, port, directory)?;
        let server = NatsServer { instance, name, tls: self.tls.is_some() };
        server.until_ready().await?;
        Ok(server)
    }

    fn config(&self) -> String {
        let mut text = self.config.clone();
        if !self.authorization.is_empty() {
            let _ = writeln!(text, "authorization {{ users: [ {} ] }}", self.authorization.join(", "));
        }
        if let Some(tls) = &self.tls {
            let path = |path: &Path| quoted(&path.display().to_string());
            let (certificate, key, authority) =
                (path(&tls.certificate), path(&tls.key), path(&tls.authority));
            let verify = tls.verify_clients;
            let _ = writeln!(
                text,
                "tls {{ cert_file: {certificate}, key_file: {key}, ca_file: {authority}, verify: {verify} }}"
            );
        }
        text
    }
}

/// Returns `true` if the server called `name` greets on `port`. The greeting is in the clear, also with TLS.
async fn greets(port: u16, name: &str) -> bool {
    let Ok(stream) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await else { return false };
    let mut line = String::new();
    let read = BufReader::new(stream.take(INFO_BYTES_MAX)).read_line(&mut line).await;
    read.is_ok() && line.starts_with("INFO ") && line.contains(name)
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
