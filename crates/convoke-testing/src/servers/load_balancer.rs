use std::net::Ipv4Addr;
use std::ops::Deref;

use tokio::net::TcpStream;

use super::binary::{self, WantedProgram};
use super::error::Error;
use super::instance::{ServerInstance, StartFailure, new_directory, on_a_free_port, write};
use super::skip;

/// In the foreground, so that it is our child.
const HAPROXY: &[&str] = &["-db", "-f", "{directory}/config"];

/// One process in the foreground, so that it is our child and no other stays behind.
const NGINX: &[&str] = &[
    "-p",
    "{directory}",
    "-c",
    "{directory}/config",
    "-e",
    "stderr",
    "-g",
    "daemon off; master_process off; pid nginx.pid; error_log stderr;",
];

/// Where nginx keeps bodies that are too long for memory: below its own directory, and not where root may write.
const NGINX_DIRECTORIES: &str = "http {
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;";

/// A private `haproxy` or `nginx` process for one test.
#[derive(Debug)]
pub struct LoadBalancer {
    instance: ServerInstance,
}

impl LoadBalancer {
    /// Starts `haproxy` with a complete configuration, in which `{port}` is replaced by the loopback port to
    /// listen on.
    ///
    /// If the executable is missing, it prints a notice and returns `None`.
    ///
    /// # Panics
    /// Panics if the server fails to start, or if it is missing and servers are required.
    pub async fn haproxy_or_skip(test: &str, config: &str) -> Option<Self> {
        skip::started_or_skipped(test, Self::haproxy(config).await)
    }

    /// Starts `nginx`, like [`haproxy_or_skip`](Self::haproxy_or_skip).
    ///
    /// # Panics
    /// Panics if the server fails to start, or if it is missing and servers are required.
    pub async fn nginx_or_skip(test: &str, config: &str) -> Option<Self> {
        skip::started_or_skipped(test, Self::nginx(config).await)
    }

    /// The address for clients: `http://127.0.0.1:<port>`.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port())
    }

    pub(crate) async fn haproxy(config: &str) -> Result<Self, Error> {
        Self::start(&binary::HAPROXY, HAPROXY, config).await
    }

    pub(crate) async fn nginx(config: &str) -> Result<Self, Error> {
        Self::start(&binary::NGINX, NGINX, &config.replacen("http {", NGINX_DIRECTORIES, 1)).await
    }

    async fn start(program: &WantedProgram, arguments: &[&str], config: &str) -> Result<Self, Error> {
        let program = &binary::locate(program)?;
        on_a_free_port(async |port| {
            let directory = new_directory()?;
            write(&directory.path().join("config"), &config.replace("{port}", &port.to_string()))?;
            let path = directory.path().display().to_string();
            let arguments = arguments.iter().map(|argument| argument.replace("{directory}", &path)).collect();
            let instance = ServerInstance::launch(program.clone(), arguments, port, directory)?;
            let accepts = async || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.is_ok();
            instance.until_ready(accepts).await?;
            Ok::<_, StartFailure>(Self { instance })
        })
        .await
    }
}

impl Deref for LoadBalancer {
    type Target = ServerInstance;
    fn deref(&self) -> &ServerInstance {
        &self.instance
    }
}
