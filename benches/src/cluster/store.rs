//! The programs of Convoke's replicated store: a node, which also calls itself, and a client over HTTP.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use clap::Args;
use convoke::{
    cluster::{Cluster, Consistency, kv::Kv},
    http::{ServeConfig, serve},
};
use convoke_bench_driver::{
    answer_lines,
    store::{Store, drive_store},
};
use http_body_util::{BodyExt, Full};
use hyper::{
    Method, Request, StatusCode,
    client::conn::http1::{SendRequest, handshake},
    header::{CONTENT_TYPE, HOST},
};
use hyper_util::rt::TokioIo;
use serde_json::json;
use three_nodes::api::Api;
use tokio::{
    net::{TcpListener, TcpStream},
    runtime::Runtime,
    sync::Mutex,
    time::timeout,
};

use crate::{BoxError, failover::member::MemberArguments};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Where a client finds the leader.
#[derive(Debug, Args)]
pub(crate) struct ClientOf {
    /// Such as `127.0.0.1:8081`.
    leader: SocketAddr,
}

/// A node, until standard input ends. `leads` is answered with where it serves HTTP, or `no`.
pub(crate) fn run(place: MemberArguments) -> Result<(), BoxError> {
    let runtime = Runtime::new()?;
    // In a task, as a service would: the thread that is blocked is no worker.
    let task = runtime.spawn(async move {
        let cluster = Cluster::start(place.config()?).await?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let api = Api::new(cluster.kv(), Consistency::Linearizable, TIMEOUT).router(cluster.node_id());
        tokio::spawn(serve(listener, api, ServeConfig::default()).into_future());
        answer_lines(|line| {
            let cluster = cluster.clone();
            async move {
                match line.as_str() {
                    "leads" if cluster.is_leader() => Ok(address.to_string()),
                    "leads" => Ok("no".to_owned()),
                    line => drive_store(Calls(cluster.kv().timeout(TIMEOUT)), line).await,
                }
            }
        })
        .await
    });
    runtime.block_on(task)?
}

/// A server that has no store and answers at once, in as many bytes: what HTTP alone takes.
pub(crate) fn run_without_store() -> Result<(), BoxError> {
    let runtime = Runtime::new()?;
    let task = runtime.spawn(async move {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let value = axum::Json(json!({ "value": "x".repeat(super::VALUE_BYTES) }));
        let written = |_: axum::Json<serde_json::Value>| async { axum::Json(json!({ "version": 1 })) };
        let routes = axum::Router::new()
            .route("/kv", axum::routing::post(written))
            .route("/kv/{key}", axum::routing::get(async move || value.clone()));
        tokio::spawn(axum::serve(listener, routes).into_future());
        answer_lines(|_| async move { Ok(address.to_string()) }).await
    });
    runtime.block_on(task)?
}

/// A client over HTTP, until standard input ends.
pub(crate) fn run_client(ClientOf { leader }: ClientOf) -> Result<(), BoxError> {
    let runtime = Runtime::new()?;
    let caller = HttpCaller { address: leader, idle: Arc::default() };
    let task = runtime.spawn(answer_lines(move |line| {
        let caller = caller.clone();
        async move { drive_store(caller, &line).await }
    }));
    runtime.block_on(task)?
}

/// Calls in the process of the node.
#[derive(Clone)]
struct Calls(Kv);

impl Store for Calls {
    async fn put(&self, key: String, value: String) -> Result<(), BoxError> {
        self.0.put(key, value).await?;
        Ok(())
    }

    async fn get(&self, key: String) -> Result<(), BoxError> {
        self.0.get(key).linearizable().await?;
        Ok(())
    }
}

/// A caller over HTTP. It keeps its connections from the warm-up on, as the client of etcd does.
#[derive(Clone)]
struct HttpCaller {
    address: SocketAddr,
    idle: Arc<Mutex<Vec<SendRequest<Full<Bytes>>>>>,
}

impl HttpCaller {
    async fn connection(&self) -> Result<SendRequest<Full<Bytes>>, BoxError> {
        if let Some(idle) = self.idle.lock().await.pop() {
            return Ok(idle);
        }
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let (requests, driver) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(driver);
        Ok(requests)
    }

    async fn call(&self, method: Method, path: &str, body: String) -> Result<StatusCode, BoxError> {
        let mut requests = self.connection().await?;
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, self.address.to_string())
            .header(CONTENT_TYPE, "application/json")
            .body(Full::from(body))?;
        let answered = async {
            requests.ready().await?;
            let (head, body) = requests.send_request(request).await?.into_parts();
            body.collect().await?;
            self.idle.lock().await.push(requests);
            Ok(head.status)
        };
        timeout(TIMEOUT, answered).await?
    }
}

impl Store for HttpCaller {
    async fn put(&self, key: String, value: String) -> Result<(), BoxError> {
        let body = format!(r#"{{"key":"{key}","value":"{value}"}}"#);
        let status = self.call(Method::POST, "/kv", body).await?;
        if status.is_success() { Ok(()) } else { Err(status.to_string().into()) }
    }

    async fn get(&self, key: String) -> Result<(), BoxError> {
        let status = self.call(Method::GET, &format!("/kv/{key}"), String::new()).await?;
        // A key that nobody wrote yet is an answer.
        let answered = status.is_success() || status == StatusCode::NOT_FOUND;
        if answered { Ok(()) } else { Err(status.to_string().into()) }
    }
}
