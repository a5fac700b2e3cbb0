// docs/guides/tenants.md:6 of 84001220
use axum::{Router, http::request::Parts, routing::post};
use convoke::http::{authenticate, command};
use convoke::{App, Caller, Command, Denied, Outcome, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "billing.refund.v1", reply = String, idempotent)]
struct Refund { order: u64 }

#[handler]
async fn refund(cmd: Refund, caller: Caller) -> Outcome<Refund> {
    caller.require("billing")?;
    Ok(format!("{} refunded order {}", caller.id(), cmd.order))
}

async fn verify(request: Parts) -> Result<Caller, Denied> {
    let claims = verified_claims(&request).ok_or_else(|| Denied::unauthenticated("send a valid token"))?;
    Ok(Caller::new(claims.user).with_tenant(claims.tenant).with_roles(claims.roles))
}

struct Claims { user: String, tenant: String, roles: Vec<String> }

/// Check the token's signature and expiry here. Convoke does not.
fn verified_claims(request: &Parts) -> Option<Claims> { todo!() }

#[tokio::main]
async fn main() -> Result<(), convoke::Error> {
    let routes = Router::new().route("/refunds", post(command::<Refund>())).route_layer(authenticate(verify));
    convoke::run(App::new("billing").edition(2027).tenant("tenant").discover()).routes(routes).await
}
