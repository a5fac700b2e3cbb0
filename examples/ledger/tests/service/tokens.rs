//! The program with a secret, which takes the caller and the tenant from a token.
use jsonwebtoken::{EncodingKey, Header, encode, get_current_timestamp};
use reqwest::Method;
use serde_json::json;

use crate::nodes::{Node, answer, cents, ledger};

const SECRET: &str = "a secret of the test with more than 32 bytes";

#[tokio::test]
async fn only_a_teller_deposits_or_gets_the_stored_reply() {
    let (folder, mut program) = (tempfile::tempdir().unwrap(), ledger());
    program.current_dir(folder.path()).env("LEDGER_JWT_SECRET", SECRET);
    let Node { program: _program, api } = Node::spawn(program);
    api.ready().await;
    let deposit = |user: &str, role: &str, secret: &str| {
        let claims =
            json!({ "sub": user, "tenant": "acme", "roles": [role], "exp": get_current_timestamp() + 600 });
        let token =
            encode(&Header::default(), &claims, &EncodingKey::from_secret(secret.as_bytes()).unwrap());
        let request = api.request(Method::POST, "/accounts/ann/deposits").bearer_auth(token.unwrap());
        request.header("Idempotency-Key", "k").json(&json!({ "cents": 100 }))
    };
    assert_eq!(api.deposit("acme", "ann", "k", 100).await.unwrap().0, 401);
    assert_eq!(answer(deposit("ann", "teller", &SECRET.to_uppercase())).await.unwrap().0, 401);
    assert_eq!(answer(deposit("ann", "teller", SECRET)).await.unwrap(), cents(100));
    assert_eq!(answer(deposit("bob", "teller", SECRET)).await.unwrap(), cents(200));
    assert_eq!(answer(deposit("ann", "teller", SECRET)).await.unwrap(), cents(100));
    for user in ["ann", "eve"] {
        assert_eq!(answer(deposit(user, "guest", SECRET)).await.unwrap().0, 403);
    }
    assert_eq!(answer(deposit("ann", "teller", SECRET).header("X-Tenant", "globex")).await.unwrap().0, 403);

    // The live page's cookie opens a stream, and sends no command.
    let signed = deposit("ann", "teller", SECRET).build().unwrap();
    let cookie = signed.headers()["authorization"].to_str().unwrap().replace("Bearer ", "ledger_token=");
    for (method, path, status) in [(Method::GET, "live", 200), (Method::POST, "deposits", 401)] {
        let request = api.request(method, &format!("/accounts/ann/{path}?tenant=")).header("cookie", &cookie);
        assert_eq!(request.header("accept", "text/event-stream").send().await.unwrap().status(), status);
    }
}
