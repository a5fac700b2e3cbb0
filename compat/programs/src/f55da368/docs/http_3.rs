// docs/guides/http.md:133 of f55da368
use axum::Router;
use convoke::Mediator;
use convoke::http::{message_header, message_header_with};

/// Your authentication layer verifies the token, and puts this in the request's extensions.
#[derive(Clone)]
struct Claims { tenant: String }

fn with_headers(routes: Router<Mediator>) -> Router<Mediator> {
    routes
        .route_layer(message_header("locale", "Accept-Language").optional())
        .route_layer(message_header_with("tenant", |request| {
            request.extensions().get::<Claims>().map(|claims| claims.tenant.clone())
        }))
}
