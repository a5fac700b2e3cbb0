//! Verifies JSON Web Tokens, which Convoke leaves to the application.
use axum::http::HeaderMap;
use convoke::{Caller, Denied};
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode};

#[derive(serde::Deserialize)]
struct Claims {
    sub: String,
    tenant: String,
    #[serde(default)]
    roles: Vec<String>,
}

pub(crate) fn verify(headers: &HeaderMap, secret: &[u8]) -> Result<Caller, Denied> {
    let claims = || {
        let token = headers.get("authorization")?.to_str().ok()?.strip_prefix("Bearer ")?;
        let key = DecodingKey::from_secret(secret).ok().filter(|_| !secret.is_empty())?;
        decode::<Claims>(token, &key, &Validation::new(Algorithm::HS256)).ok().map(|token| token.claims)
    };
    let Claims { sub, tenant, roles } =
        claims().ok_or_else(|| Denied::unauthenticated("send a valid bearer token"))?;
    Ok(Caller::new(sub).with_tenant(tenant).with_roles(roles))
}
