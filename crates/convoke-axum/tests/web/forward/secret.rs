//! Who may ask the leader, whom the secret is shown, and whose refusals are believed.

use axum::Router;
use convoke::{Executed, LeaderInfo, Leadership};
use convoke_axum::{HttpForwarder, ProblemDetails, forward_routes};
use convoke_testing::Elections;
use http::StatusCode;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::nodes::{Differs, PATIENCE, SECRET, Served, number, pair};

/// A node that takes this address for the leader's.
async fn following(url: String) -> (Elections, Served) {
    let elections = Elections::new();
    let node = Served::start(&elections, "n1").await;
    let leader = LeaderInfo { node: "n2".to_owned(), http: Some(url), term: 1 };
    node.member.believes(Leadership::Follower { leader });
    (elections, node)
}

#[tokio::test]
async fn a_node_with_another_secret_is_refused_and_nothing_runs() {
    let elections = Elections::new();
    let n2 = Served::start(&elections, "n2").await;
    let secret = "fedcba9876543210fedcba9876543210";
    let n1 = Served::start_with(&elections, "n1", Differs { secret, ..Differs::default() }).await;
    elections.elect("n2");
    let refused = n1.node.mediator().send(number("o")).await.unwrap_err();
    assert_eq!((refused.executed(), n2.runs()), (Executed::No, 0));
    assert!(refused.to_string().contains("all nodes need the same secret"), "{refused}");
}

#[tokio::test]
#[expect(deprecated, reason = "tests the deprecated key")]
async fn only_a_node_with_the_same_forward_key_reaches_the_leader() {
    use convoke_axum::ForwardKey;
    assert!(ForwardKey::new([0xff; 15]).is_err());
    let with_key = |secret: [u8; 16]| {
        let key = ForwardKey::new(secret).unwrap();
        assert_eq!(format!("{key:?}"), "ForwardKey");
        let (forwarder, routes) = (HttpForwarder::new(key.clone()), forward_routes(key).unwrap());
        Differs { forwarder: Some(forwarder), routes: Some(routes), ..Differs::default() }
    };
    let elections = Elections::new();
    let leader = Served::start_with(&elections, "n1", with_key([0xff; 16])).await;
    let same = Served::start_with(&elections, "n2", with_key([0xff; 16])).await;
    let other = Served::start_with(&elections, "n3", with_key([0xfe; 16])).await;
    elections.elect("n1");
    assert_eq!(same.node.mediator().send(number("o")).await.unwrap().node, "n1");
    let refused = other.node.mediator().send(number("o")).await.unwrap_err();
    assert_eq!((refused.executed(), leader.runs()), (Executed::No, 1));
}

#[tokio::test]
async fn a_request_without_the_secret_is_refused_before_its_body_is_read() {
    let (_elections, _n1, n2) = pair().await;
    for authorization in ["", "authorization: Bearer 0123456789abcdef0123456789abcdeX\r\n"] {
        let mut stream = TcpStream::connect(n2.address).await.unwrap();
        let head = format!(
            "POST /convoke/forward HTTP/1.1\r\nhost: n\r\n{authorization}content-length: 1000000\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut answer = [0; 12];
        let read = timeout(PATIENCE / 2, stream.read_exact(&mut answer)).await;
        read.expect("it does not wait for the body").unwrap();
        assert_eq!(&answer, b"HTTP/1.1 401");
    }
    assert_eq!(n2.runs(), 0);
}

#[tokio::test]
async fn the_secret_leaves_the_machine_over_tls_alone() {
    for url in ["http://leader.invalid:80", "http://127.0.0.1.invalid", "http://[2001:db8::1]:80"] {
        let (_elections, n1) = following(url.to_owned()).await;
        let refused = n1.node.mediator().send(number("o")).await.unwrap_err();
        assert_eq!(refused.executed(), Executed::No);
        let text = format!("cannot send the cluster secret to {url} without TLS");
        assert!(refused.to_string().contains(&text), "{refused}");
    }
}

#[test]
fn a_secret_that_can_be_guessed_or_not_be_sent_is_refused() {
    for secret in [&SECRET[1..], "a secret of more than 32 characters", ""] {
        assert!(HttpForwarder::new(secret).is_err() && forward_routes::<convoke::Mediator>(secret).is_err());
    }
    let shown = format!("{:?}", HttpForwarder::new(SECRET).unwrap());
    assert!(!shown.contains(SECRET), "{shown}");
}

#[tokio::test]
async fn a_refusal_of_somebody_in_between_is_believed_only_when_nothing_can_have_run() {
    for (status, says_so, executed) in [
        (StatusCode::SERVICE_UNAVAILABLE, false, Executed::Unknown),
        (StatusCode::SERVICE_UNAVAILABLE, true, Executed::No),
        (StatusCode::BAD_GATEWAY, false, Executed::Unknown),
        (StatusCode::NOT_FOUND, false, Executed::No),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (_elections, n1) = following(format!("http://{}", listener.local_addr().unwrap())).await;
        let answer = move || async move {
            let problem = ProblemDetails::new(status, "so says a proxy");
            if says_so { problem.executed(Executed::No) } else { problem }
        };
        let router = Router::new().fallback(answer);
        let server = tokio::spawn(convoke_axum::serve(listener, router, Default::default()).into_future());
        let failed = n1.node.mediator().send(number("o")).timeout(PATIENCE / 10).await.unwrap_err();
        assert_eq!(failed.executed(), executed, "{status}: {failed}");
        server.abort();
    }
}
