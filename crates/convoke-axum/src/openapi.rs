//! The HTTP interface of a service as OpenAPI 3.1.
mod document;
mod responses;

use axum::Router;
use axum::extract::FromRef;
use axum::routing::{MethodRouter, delete, get, patch, post, put};
use bytes::Bytes;
use convoke_core::{Command, Mediator, Message};
use http::header::CONTENT_TYPE;
use serde::Serialize;
use serde_json::Value;

use crate::MessageHeader;
use crate::route::{JobRoute, Route, RouteOperation, Source};

/// A router that records the messages of its routes and generates an OpenAPI document from them.
///
/// It accepts routes created by [`command`](crate::command), [`query`](crate::query) and the related
/// functions. To add other routes, convert it into a [`Router`]. With the `schemars` feature of `convoke`,
/// the document includes the schemas of messages and replies that derive `schemars::JsonSchema`.
///
/// ```
/// use axum::{Router, extract::Path, routing::get};
/// use convoke::{Command, Mediator, Query};
/// use convoke_axum::{ApiRouter, command, openapi_route, query_with};
/// use serde::{Deserialize, Serialize};
/// use serde_json::json;
///
/// #[derive(Debug, Clone, Serialize, Deserialize, Command)]
/// #[command(name = "orders.place.v1", reply = u64, idempotent)]
/// struct PlaceOrder { items: Vec<String> }
///
/// #[derive(Debug, Clone, Serialize, Deserialize, Query)]
/// #[query(name = "orders.get.v1", reply = Vec<String>)]
/// struct GetOrder { id: u64 }
///
/// let api = ApiRouter::new()
///     .post("/orders", command::<PlaceOrder>().location(|id| format!("/orders/{id}")))
///     .get("/orders/{id}", query_with(|Path(id): Path<u64>| GetOrder { id }));
///
/// let mut openapi = api.openapi("Orders", env!("CARGO_PKG_VERSION"));
/// // A route that is no message is described by hand.
/// openapi["paths"]["/motd"]["get"] = json!({ "responses": { "200": { "description": "The message of the day." } } });
///
/// let router: Router<Mediator> = Router::from(api).route("/motd", get(|| async { "Hello" })).merge(openapi_route(&openapi));
/// ```
#[doc(alias = "swagger")]
#[derive(Debug)]
pub struct ApiRouter<S = Mediator> {
    router: Router<S>,
    operations: Vec<ApiOperation>,
    jobs: Vec<ApiJob>,
    /// The numbers of operations and of jobs, from the first, that need a caller.
    authenticated: (usize, usize),
}

/// A route that serves the state of a job.
#[derive(Debug)]
struct ApiJob {
    path: String,
    /// The wire name of the command.
    command: &'static str,
    headers: Vec<MessageHeader>,
}

/// A route with its method and path.
#[derive(Debug)]
struct ApiOperation {
    method: &'static str,
    path: String,
    route: RouteOperation,
    headers: Vec<MessageHeader>,
}

impl<S> Default for ApiRouter<S>
where
    S: Clone + Send + Sync + 'static,
{
    fn default() -> Self {
        Self { router: Router::new(), operations: Vec::new(), jobs: Vec::new(), authenticated: (0, 0) }
    }
}

impl<S> ApiRouter<S>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    /// Creates a router without routes.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a `GET` route that serves the state of a job. The last parameter of the path is the job's key.
    ///
    /// # Panics
    /// Panics if the path is not a valid axum path, has no parameter, or already has a `GET` route.
    #[must_use]
    pub fn job<C: Command>(mut self, path: &str, route: JobRoute<C>) -> Self {
        assert!(path.contains('{'), "the path `{path}` has no parameter for the job's key: add `/{{key}}`");
        self.jobs.push(ApiJob { path: path.to_owned(), command: C::NAME, headers: Vec::new() });
        self.router = self.router.route(path, get(route));
        self
    }
}

/// Writes a method of [`ApiRouter`] for each of these methods of HTTP.
macro_rules! methods {
    ($($name:ident $text:literal)*) => {
        impl<S> ApiRouter<S>
        where
            S: Clone + Send + Sync + 'static,
            Mediator: FromRef<S>,
        {
            $(
                #[doc = concat!("Adds a route for `", $text, "` requests.")]
                ///
                /// # Panics
                /// Panics if the path is not a valid axum path, or already has a route for this method.
                #[must_use]
                pub fn $name<M, F, R, Via>(self, path: &str, route: Route<M, F, R>) -> Self
                where
                    M: Message,
                    F: Source<M, S, Via>,
                    R: Serialize + Send + 'static,
                    Via: 'static,
                {
                    let operation = route.operation();
                    self.add($text, path, operation, $name(route))
                }
            )*
        }
    };
}
methods! { get "GET" post "POST" put "PUT" patch "PATCH" delete "DELETE" }

impl<S> ApiRouter<S>
where
    S: Clone + Send + Sync + 'static,
{
    fn add(
        mut self,
        method: &'static str,
        path: &str,
        route: RouteOperation,
        handler: MethodRouter<S>,
    ) -> Self {
        self.operations.push(ApiOperation { method, path: path.to_owned(), route, headers: Vec::new() });
        self.router = self.router.route(path, handler);
        self
    }

    /// Sets a header on the messages of the routes added so far. If it is copied from an HTTP header, the document
    /// lists that as a parameter.
    ///
    /// # Panics
    /// Panics if the router has no routes yet.
    #[must_use]
    pub fn message_header(mut self, header: MessageHeader) -> Self {
        let operations = self.operations.iter_mut().map(|operation| &mut operation.headers);
        for headers in operations.chain(self.jobs.iter_mut().map(|job| &mut job.headers)) {
            headers.push(header.clone());
        }
        self.router = self.router.route_layer(header);
        self
    }

    /// Authenticates the routes that were added so far, and lists their 401 and 403 responses.
    #[must_use]
    pub fn authenticate(mut self, layer: crate::Authenticate) -> Self {
        self.authenticated = (self.operations.len(), self.jobs.len());
        self.router = self.router.route_layer(layer);
        self
    }

    /// Returns the OpenAPI document for the routes added so far. You can then add other routes, servers and
    /// security schemes to it.
    #[must_use]
    pub fn openapi(&self, title: &str, version: &str) -> Value {
        let mut document = document::document(&self.operations, &self.jobs, title, version);
        let operations = self.operations[..self.authenticated.0].iter().map(|one| (&one.path, one.method));
        let jobs = self.jobs[..self.authenticated.1].iter().map(|job| (&job.path, "GET"));
        for (path, method) in operations.chain(jobs) {
            let listed = &mut document["paths"][path][method.to_ascii_lowercase()]["responses"];
            listed["401"] = responses::failure("The caller is missing, or could not be verified.");
            listed["403"] = responses::failure("The caller may not do this.");
        }
        document
    }
}

impl<S> From<ApiRouter<S>> for Router<S> {
    fn from(api: ApiRouter<S>) -> Self {
        api.router
    }
}

/// Serves an OpenAPI document at `/openapi.json`.
pub fn openapi_route<S>(document: &Value) -> Router<S>
where
    S: Clone + Send + Sync + 'static,
{
    let body = Bytes::from(document.to_string());
    Router::new().route("/openapi.json", get(async move || ([(CONTENT_TYPE, "application/json")], body)))
}
