//! One page that shows a whole service.
mod figures;
mod flow;
mod held;
mod hidden;
mod history;
mod key_history;
mod letter_summary;
mod letters;
mod live;
mod names;
mod pauses;
mod projections;
mod status;
mod update;
mod viewer;
mod way;
mod workflows;

use std::sync::Arc;

use axum::{
    Extension, Router,
    extract::FromRef,
    response::{IntoResponse, Response},
    routing::get,
};
use convoke_core::Mediator;
use http::{
    HeaderValue,
    header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS},
};

use crate::Bearer;
use hidden::HiddenFields;
use live::LiveFeed;
use viewer::Access;

/// The page asks nobody but its own server. The empty icon is a `data:` address.
const POLICY: &str = "default-src 'self'; img-src data:; frame-ancestors 'none'";

/// A web dashboard at `/dashboard` that shows the service's status, traffic, handlers, message history,
/// projections, waiting workflows and dead letters.
///
/// Create it with [`dashboard`], and merge it into a router.
#[derive(Debug, Default)]
#[must_use = "a dashboard does nothing until you merge it into a router"]
pub struct Dashboard {
    access: Access,
    hidden: HiddenFields,
}

/// Creates a dashboard for the whole service, which any of its nodes can serve at `/dashboard`.
///
/// Message IDs, payloads, keys and error messages require a token, which you set with [`Dashboard::allow`]. Any client
/// that can reach the page sees names and statistics. In edition 2027 those require the token too, unless
/// [`serve`](crate::serve) listens on loopback, the port is the [admin port](crate::ServedNode::with_admin), or the
/// dashboard is [public](Dashboard::public). Merge the dashboard after your authentication layers, which would otherwise apply to it.
///
/// ```
/// # use axum::{Router, routing::get};
/// # use convoke::Mediator;
/// use convoke_axum::{bearer, dashboard};
/// # let orders: Router<Mediator> = Router::new().route("/orders", get(|| async {}));
/// let router = orders.merge(dashboard().allow(bearer(["s3cret"])?).hide("password"));
/// # Ok::<(), convoke_axum::GuardError>(())
/// ```
pub fn dashboard() -> Dashboard {
    Dashboard::default()
}

impl Dashboard {
    /// Allows holders of these tokens to view, replay and drop dead letters, to search the history of a key,
    /// to see the keys of waiting workflows and
    /// cancel them, to pause and resume handlers, and to see the errors of projections. Each use is logged.
    pub fn allow(mut self, tokens: Bearer) -> Self {
        self.access.bearer = Some(tokens);
        self
    }

    /// Shows names and statistics without the token on any port, also in edition 2027.
    ///
    /// Use it if something else keeps untrusted clients away from the page.
    pub fn public(mut self) -> Self {
        self.access.is_public = true;
        self
    }

    /// Removes fields with this name from displayed payloads, at any depth. The name is case-insensitive.
    #[doc(alias = "redact")]
    pub fn hide(mut self, field: impl Into<String>) -> Self {
        self.hidden.add(field.into());
        self
    }
}

impl<S> From<Dashboard> for Router<S>
where
    S: Clone + Send + Sync + 'static,
    Mediator: FromRef<S>,
{
    fn from(Dashboard { access, hidden }: Dashboard) -> Self {
        let feed = Arc::new(LiveFeed::new(access.bearer.is_some()));
        let viewed = live::routes(&feed).merge(way::routes(&feed)).merge(workflows::public_routes());
        let mut router = files().merge(viewed.route_layer(Extension(access.clone())));
        if let Some(bearer) = access.bearer {
            let guarded = key_history::token_routes(hidden.clone())
                .merge(letters::routes(feed, hidden))
                .merge(workflows::token_routes())
                .merge(pauses::token_routes());
            router = router.merge(guarded.merge(projections::token_routes()).route_layer(bearer));
        }
        router
    }
}

fn files<S: Clone + Send + Sync + 'static>() -> Router<S> {
    let file = |kind: &'static str, text: &'static str| get(async move || page(kind, text));
    let (script, plain) = ("text/javascript; charset=utf-8", "text/plain; charset=utf-8");
    Router::new()
        .route("/dashboard", file("text/html; charset=utf-8", include_str!("dashboard/page/index.html")))
        .route(
            "/dashboard/style.css",
            file("text/css; charset=utf-8", include_str!("dashboard/page/style.css")),
        )
        .route("/dashboard/app.js", file(script, include_str!("dashboard/page/app.js")))
        .route("/dashboard/history.js", file(script, include_str!("dashboard/page/history.js")))
        .route("/dashboard/letters.js", file(script, include_str!("dashboard/page/letters.js")))
        .route("/dashboard/workflows.js", file(script, include_str!("dashboard/page/workflows.js")))
        .route("/dashboard/projections.js", file(script, include_str!("dashboard/page/projections.js")))
        .route("/dashboard/pauses.js", file(script, include_str!("dashboard/page/pauses.js")))
        .route("/dashboard/token.js", file(script, include_str!("dashboard/page/token.js")))
        .route("/dashboard/pictures.js", file(script, include_str!("dashboard/page/pictures.js")))
        .route("/dashboard/preact.js", file(script, include_str!("dashboard/page/preact.js")))
        .route("/dashboard/licenses.txt", file(plain, include_str!("dashboard/page/licenses.txt")))
}

fn page(kind: &'static str, text: &'static str) -> Response {
    let headers = [
        (CONTENT_TYPE, kind),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CACHE_CONTROL, "no-cache"),
    ];
    (headers.map(|(name, value)| (name, HeaderValue::from_static(value))), text).into_response()
}
