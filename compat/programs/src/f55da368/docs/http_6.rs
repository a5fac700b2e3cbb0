// docs/guides/http.md:230 of f55da368
use axum::Router;
use convoke::http::{ServeConfig, fallbacks, health_routes, serve_node};
use convoke::{Mediator, Node};

async fn serve(node: Node, routes: Router<Mediator>) -> Result<(), Box<dyn std::error::Error>> {
    let router = fallbacks(routes.merge(health_routes("1.0.0"))).with_state(node.mediator());
    let listener = tokio::net::TcpListener::bind("127.0.0.1:8080").await?;
    serve_node(node, listener, router, ServeConfig::default())?.run_until(convoke::signal()).await?;
    Ok(())
}
