//! The configuration of a node, as it stands in its file.
use std::{
    fmt, fs,
    path::{Path, PathBuf},
};

use convoke_cluster::{Config, Member, Secret};
use serde::Deserialize;

/// The cluster's name. Nodes of another name are refused.
const CLUSTER: &str = "mini-cloud";
/// The Raft port is the HTTP port and this, unless the file says otherwise.
const RAFT_PORT_AFTER: u16 = 10;
/// Longer than any configuration.
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// The configuration of a node.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// The node's name.
    pub node_id: String,
    /// `host:port` of the HTTP server.
    pub listen_addr: String,
    /// `host:port` where other members reach the node. Default: the HTTP port and 10.
    #[serde(default)]
    pub raft_addr: String,
    /// Founds a cluster of this node alone, when it has no state.
    #[serde(default)]
    pub bootstrap: bool,
    /// The HTTP base of any member. A node without state asks there until it is in the cluster.
    #[serde(default)]
    pub join_url: String,
    /// The token that writes need. `AUTH_TOKEN` wins.
    #[serde(default)]
    pub auth_token: Token,
    /// The base URL to which clients are sent. Default: the host of `raft_addr` and the port of `listen_addr`.
    #[serde(default)]
    pub http_url: String,
    /// The folder of the node's state. Default: `data/` and the node's name.
    #[serde(default)]
    pub data_dir: PathBuf,
    /// What members know each other by. `CLUSTER_SECRET` wins.
    #[serde(default)]
    pub cluster_secret: Token,
}

/// A text that no log shows.
#[derive(Clone, Default, Deserialize)]
#[serde(transparent)]
pub struct Token(pub String);

impl Settings {
    /// Reads a file, and lets the environment override what is secret.
    ///
    /// # Errors
    /// What is wrong with it, as a sentence.
    pub fn read(path: &Path, variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let unreadable = |why: &dyn fmt::Display| format!("{} cannot be used: {why}", path.display());
        let bytes = fs::metadata(path).map_err(|error| unreadable(&error))?.len();
        if bytes > FILE_BYTES_MAX {
            return Err(unreadable(&format!(
                "the file has {bytes} bytes, and the limit is {FILE_BYTES_MAX}"
            )));
        }
        let text = fs::read_to_string(path).map_err(|error| unreadable(&error))?;
        let mut settings: Self = serde_saphyr::from_str(&text).map_err(|error| unreadable(&error))?;
        for (name, setting) in
            [("AUTH_TOKEN", &mut settings.auth_token), ("CLUSTER_SECRET", &mut settings.cluster_secret)]
        {
            if let Some(value) = variable(name).filter(|value| !value.is_empty()) {
                *setting = Token(value);
            }
        }
        settings.completed().map_err(|why| unreadable(&why))
    }

    /// Checks what is given, and fills in what follows from it.
    fn completed(mut self) -> Result<Self, String> {
        if self.node_id.is_empty()
            || !self.node_id.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
        {
            return Err(format!("`node_id` is {:?}: use letters, digits, `-`, `_` and `.`", self.node_id));
        }
        let (host, port) = host_and_port("listen_addr", &self.listen_addr)?;
        if self.raft_addr.is_empty() {
            let raft_port =
                port.checked_add(RAFT_PORT_AFTER).ok_or("the port of `listen_addr` is too high")?;
            self.raft_addr = format!("{host}:{raft_port}");
        }
        let (raft_host, _) = host_and_port("raft_addr", &self.raft_addr)?;
        if ["0.0.0.0", "[::]"].contains(&raft_host) {
            return Err(format!(
                "`raft_addr` is {:?}, which other members cannot connect to: use this machine's host name \
                 or address",
                self.raft_addr
            ));
        }
        if self.http_url.is_empty() {
            self.http_url = format!("http://{raft_host}:{port}");
        }
        for (key, url) in [("join_url", &self.join_url), ("http_url", &self.http_url)] {
            if !url.is_empty() && !url.starts_with("http://") {
                return Err(format!("`{key}` is {url:?}: write it like `http://127.0.0.1:9001`"));
            }
        }
        if self.bootstrap && !self.join_url.is_empty() {
            return Err(
                "`bootstrap` and `join_url` are both set: a node either bootstraps a cluster or joins one"
                    .to_owned(),
            );
        }
        if self.data_dir.as_os_str().is_empty() {
            self.data_dir = Path::new("data").join(&self.node_id);
        }
        Ok(self)
    }

    /// The part of the cluster. `members` is where members of a cluster to join listen, as far as that is known.
    ///
    /// # Errors
    /// When the secret is too short.
    pub fn cluster(&self, members: Vec<String>) -> Result<Config, String> {
        let mut config = self.member()?;
        if self.bootstrap {
            config = self.as_founder(config);
        }
        config.join = members;
        Ok(config)
    }

    /// The same for a node that founds a cluster alone, whatever the file says.
    ///
    /// # Errors
    /// When the secret is too short.
    pub fn founding(&self) -> Result<Config, String> {
        Ok(self.as_founder(self.member()?))
    }

    fn member(&self) -> Result<Config, String> {
        let config = Config::new(&self.raft_addr)
            .cluster(CLUSTER)
            .node(&self.node_id)
            .http(&self.http_url)
            .persistent(&self.data_dir)
            .auto_join(true);
        if self.cluster_secret.0.is_empty() {
            return Ok(config);
        }
        let secret =
            Secret::new(&self.cluster_secret.0).map_err(|error| format!("`cluster_secret`: {error}"))?;
        Ok(config.secret(secret))
    }

    fn as_founder(&self, config: Config) -> Config {
        config.node_id(1).founder(1, Member::new(&self.node_id, &self.raft_addr).http(&self.http_url))
    }
}

fn host_and_port<'a>(key: &str, address: &'a str) -> Result<(&'a str, u16), String> {
    let parts = address.rsplit_once(':').filter(|(host, _)| !host.is_empty());
    let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| format!("`{key}` is {address:?}: write `host:port`, such as `127.0.0.1:9001`"))
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "none" } else { "(secret)" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Settings, String> {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        fs::write(file.path(), text).expect("it can be written");
        Settings::read(file.path(), |name| (name == "AUTH_TOKEN").then(|| "from the environment".to_owned()))
    }

    #[test]
    fn what_is_not_given_follows_from_the_rest() {
        let settings =
            read("node_id: node1\nlisten_addr: 127.0.0.1:9001\nauth_token: old\n").expect("it is complete");
        assert_eq!((&*settings.raft_addr, &*settings.http_url), ("127.0.0.1:9011", "http://127.0.0.1:9001"));
        assert_eq!(settings.data_dir, Path::new("data/node1"));
        assert_eq!(settings.auth_token.0, "from the environment");
        assert!(!format!("{settings:?}").contains("environment"));
    }

    #[test]
    fn a_mistake_is_named_with_its_key_and_remedy() {
        for (text, expected) in [
            ("listen_addr: 127.0.0.1:9001", "node_id"),
            ("node_id: n\nlisten_addr: 127.0.0.1:9001\nport: 3", "port"),
            ("node_id: n\nlisten_addr: 0.0.0.0:9001", "which other members cannot connect to"),
            ("node_id: n\nlisten_addr: localhost", "write `host:port`"),
            ("node_id: n\nlisten_addr: a:1\njoin_url: a:2", "write it like `http://"),
            ("node_id: n\nlisten_addr: a:1\njoin_url: http://a:2\nbootstrap: true", "both set"),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.contains(expected), "{error}");
        }
    }
}
