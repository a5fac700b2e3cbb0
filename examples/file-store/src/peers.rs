//! The other nodes, and how one talks to them about files.
//!
//! They meet at the HTTP ports that clients use. Each request carries a code that only who knows the cluster's secret can
//! make for it, so that the secret itself never crosses the network.
use std::{fmt, time::Duration};

use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use bytes::Bytes;
use convoke_cluster::{Cluster, Role, kv};
use ring::hmac;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use uuid::Uuid;

use crate::{
    catalog::FileRecord,
    storage::{CHUNK_BYTES, ChunkHashes, Sha256},
};

/// The code of a request from another node.
const CODE: HeaderName = HeaderName::from_static("x-file-store-code");
/// The longest time that a node may take to answer, a chunk of a file included.
const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The longest answer: the hashes of the longest file.
const ANSWER_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// A client for the other nodes. Clones share one state.
#[derive(Debug, Clone)]
pub struct Peers {
    cluster: Cluster<kv::Machine>,
    own_url: String,
    client: reqwest::Client,
    signer: RequestSigner,
}

/// Another node of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The base URL of its HTTP server.
    pub url: String,
    /// Whether it counts for the majority.
    pub votes: bool,
}

/// How far a node has got with fetching a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchProgress {
    /// The chunks that it has.
    pub chunks: u64,
    /// Whether all of them are on its disk for good.
    pub kept: bool,
}

/// What a node says of its files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageStatus {
    /// Files that are whole on this node.
    pub files: usize,
    /// Their bytes.
    pub bytes: u64,
    /// Files that were acknowledged and are not here.
    pub missing: usize,
    /// Files with damaged bytes that no other node could replace.
    pub damaged: usize,
}

/// Why a node did not do what it was asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerError {
    /// It answered with this status.
    Refused(StatusCode),
    /// It did not answer in time, or with damaged bytes, or with something else.
    Unusable(String),
}

impl Peers {
    /// The nodes of a cluster other than the one at this URL.
    pub fn new(cluster: Cluster<kv::Machine>, own_url: String, secret: Option<&str>) -> Self {
        // The members meet without a proxy, whatever the environment says.
        let client = reqwest::Client::builder().no_proxy().build().expect("it needs nothing of the system");
        Self { cluster, own_url, client, signer: RequestSigner::new(secret) }
    }

    /// All other nodes, the leader first.
    pub fn all(&self) -> Vec<Peer> {
        let mut members = self.cluster.members();
        members.sort_by_key(|info| !info.leads);
        let others = members.into_iter().filter_map(|info| {
            let url = info.member.http.filter(|url| *url != self.own_url)?;
            Some(Peer { url, votes: info.role == Role::Voter })
        });
        others.collect()
    }

    /// Fetches the hashes of a blob's chunks.
    ///
    /// # Errors
    /// When the node does not have them, or wrong ones.
    pub async fn hashes(&self, peer: &Peer, record: &FileRecord) -> Result<ChunkHashes, PeerError> {
        let bytes = self.ask(Method::GET, peer, &format!("/peer/blobs/{}/hashes", record.blob)).await?;
        ChunkHashes::checked(&bytes, record.chunks_root).ok_or_else(PeerError::damaged)
    }

    /// Fetches a chunk of a blob.
    ///
    /// # Errors
    /// When the node does not have it, or damaged.
    pub async fn chunk(&self, peer: &Peer, blob: Uuid, n: u64, hash: Sha256) -> Result<Bytes, PeerError> {
        let bytes = self.ask(Method::GET, peer, &format!("/peer/blobs/{blob}/chunks/{n}")).await?;
        let is_sound = bytes.len() as u64 <= CHUNK_BYTES && Sha256::of(&bytes) == hash;
        if is_sound { Ok(bytes) } else { Err(PeerError::damaged()) }
    }

    /// Has the node fetch a blob from others, and answers how far it is after a moment.
    ///
    /// # Errors
    /// When it cannot.
    pub async fn request_fetch(&self, peer: &Peer, record: &FileRecord) -> Result<FetchProgress, PeerError> {
        let FileRecord { blob, size, sha256, chunks_root, .. } = record;
        let path = format!("/peer/blobs/{blob}?size={size}&sha256={sha256}&chunks_root={chunks_root}");
        self.ask_json(Method::POST, peer, &path).await
    }

    /// The blobs that the leader may still make files of.
    ///
    /// # Errors
    /// When it does not lead, or not answer.
    pub async fn uploads(&self, leader: &Peer) -> Result<Vec<Uuid>, PeerError> {
        self.ask_json(Method::GET, leader, "/peer/uploads").await
    }

    /// What the node has.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn status(&self, peer: &Peer) -> Result<StorageStatus, PeerError> {
        self.ask_json(Method::GET, peer, "/peer/status").await
    }

    /// The node that leads, when it is another one.
    pub fn leader(&self) -> Option<Peer> {
        let url = self.cluster.leader()?.http.filter(|url| *url != self.own_url)?;
        Some(Peer { url, votes: true })
    }

    /// Signs and checks the requests of members.
    pub fn signer(&self) -> &RequestSigner {
        &self.signer
    }

    async fn ask_json<T: DeserializeOwned>(
        &self,
        method: Method,
        peer: &Peer,
        path: &str,
    ) -> Result<T, PeerError> {
        let bytes = self.ask(method, peer, path).await?;
        serde_json::from_slice(&bytes).map_err(|error| PeerError::Unusable(error.to_string()))
    }

    async fn ask(&self, method: Method, peer: &Peer, path: &str) -> Result<Bytes, PeerError> {
        let code = self.signer.of(&method, path);
        let request = self.client.request(method, format!("{}{path}", peer.url)).header(CODE, code);
        let away = |error: reqwest::Error| PeerError::Unusable(error.without_url().to_string());
        let answer = request.timeout(ANSWER_WITHIN).send().await.map_err(away)?;
        if !answer.status().is_success() {
            return Err(PeerError::Refused(answer.status()));
        }
        if answer.content_length().is_none_or(|bytes| bytes > ANSWER_BYTES_MAX) {
            return Err(PeerError::Unusable("the response is too large".to_owned()));
        }
        answer.bytes().await.map_err(away)
    }
}

impl PeerError {
    fn damaged() -> Self {
        Self::Unusable("the peer's data is damaged".to_owned())
    }
}

impl fmt::Display for PeerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(status) => write!(f, "the peer responded with {status}"),
            Self::Unusable(why) => f.write_str(why),
        }
    }
}

/// Signs requests between nodes, and checks their signatures.
#[derive(Debug, Clone)]
pub struct RequestSigner(hmac::Key);

impl RequestSigner {
    fn new(secret: Option<&str>) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret.unwrap_or_default().as_bytes()))
    }

    /// Returns whether a request was signed by a node that knows the secret.
    pub fn verify(&self, method: &Method, path: &str, headers: &HeaderMap) -> bool {
        let code = headers.get(CODE).and_then(|code| code.to_str().ok()?.parse::<Sha256>().ok());
        let text = format!("{method} {path}");
        code.is_some_and(|code| hmac::verify(&self.0, text.as_bytes(), code.as_bytes()).is_ok())
    }

    fn of(&self, method: &Method, path: &str) -> String {
        let tag = hmac::sign(&self.0, format!("{method} {path}").as_bytes());
        tag.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
    }
}
