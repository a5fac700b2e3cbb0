//! What a process says about itself, after one call.

#[cfg(all(unix, feature = "otlp"))]
mod collector;
#[cfg(all(unix, feature = "otlp"))]
mod export;

use axum::{Router, body::Body, extract::Request};
use opentelemetry::KeyValue;
use tower::ServiceExt;

async fn metrics(router: Router) -> String {
    let asked = Request::get("/metrics").body(Body::empty()).expect("a request");
    let answer = router.oneshot(asked).await.expect("an answer");
    assert_eq!(answer.headers()["content-type"], "text/plain; version=0.0.4");
    let body = axum::body::to_bytes(answer.into_body(), 1 << 20).await.expect("a body");
    String::from_utf8(body.to_vec()).expect("text")
}

#[tokio::test]
async fn what_is_measured_stands_in_the_route_with_its_labels() {
    let wrong = convoke_telemetry::Config::new("test").log_filter("a=b=c").start().expect_err("no filter");
    assert!(wrong.to_string().contains("invalid log filter"), "{wrong}");
    let telemetry = convoke_telemetry::start("test").expect("it can be set up");
    let counter =
        opentelemetry::global::meter("test").u64_counter("things").with_description("how many").build();
    counter.add(2, &[KeyValue::new("kind", "small")]);
    let text = metrics(telemetry.metrics_route()).await;
    assert!(text.contains("# HELP things_total how many\n"), "{text}");
    assert!(text.contains("things_total{kind=\"small\"} 2\n"), "{text}");
    let twice = convoke_telemetry::start("test").expect_err("once for each process");
    assert!(twice.to_string().contains("start telemetry only once"), "{twice}");
    counter.add(1, &[KeyValue::new("kind", "small")]);
    assert!(metrics(telemetry.metrics_route()).await.contains("things_total{kind=\"small\"} 3\n"));
    telemetry.stop().await;
}
