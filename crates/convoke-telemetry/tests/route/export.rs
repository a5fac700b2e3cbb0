//! Export by OTLP, and the variables that configure it.
use std::path::PathBuf;

use convoke_testing::servers::Certificates;

use crate::collector::Collector;

fn text(path: PathBuf) -> String {
    path.display().to_string()
}

#[tokio::test]
async fn traces_and_metrics_reach_a_collector_over_tls() {
    let certificates = Certificates::generate().expect("certificates can be made");
    let authority = text(certificates.authority());
    // The second variable stands for the system's certificate store.
    for trust in ["OTEL_EXPORTER_OTLP_CERTIFICATE", "SSL_CERT_FILE"] {
        let collector = Collector::https(&certificates, false).await;
        let headers = ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Basic%20a%2541=");
        let log = collector
            .export(&[(trust, &authority), headers, ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", "")])
            .await;
        assert!(!log.contains("WARN"), "{log}");
        for path in ["/v1/traces", "/v1/metrics"] {
            let request = collector.request(path).unwrap_or_else(|| panic!("{trust}: no {path}: {log}"));
            assert!(request.contains("authorization: Basic a%41=\r\n"), "{request}");
        }
    }
}

#[tokio::test]
async fn a_client_certificate_and_a_proxy_are_used() {
    let certificates = Certificates::generate().expect("certificates can be made");
    let (collector, proxy) = (Collector::https(&certificates, true).await, Collector::http().await);
    let log = collector
        .export(&[
            ("OTEL_EXPORTER_OTLP_CERTIFICATE", &text(certificates.authority())),
            ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_CERTIFICATE", &text(certificates.client())),
            ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY", &text(certificates.client_key())),
            ("HTTPS_PROXY", &proxy.url),
        ])
        .await;
    assert!(collector.request("/v1/traces").is_some() && proxy.request("CONNECT").is_some(), "{log}");
    assert!(collector.request("/v1/metrics").is_none(), "metrics have no client certificate");
}

#[tokio::test]
async fn an_untrusted_collector_gets_nothing_and_the_log_has_the_cause() {
    let [ours, theirs] = [(); 2].map(|()| Certificates::generate().expect("certificates can be made"));
    let collector = Collector::https(&theirs, false).await;
    let log = collector.export(&[("OTEL_EXPORTER_OTLP_CERTIFICATE", &text(ours.authority()))]).await;
    assert!(log.contains("invalid peer certificate"), "{log}");
    assert_eq!(collector.request("/v1/"), None);
    let log = collector.export(&[("SSL_CERT_FILE", &text(ours.client_key()))]).await;
    assert!(log.contains("failed to start") && log.contains("install ca-certificates"), "{log}");
}

#[tokio::test]
async fn the_service_name_comes_from_the_variable_then_the_attributes_then_the_code() {
    let attributes = ("OTEL_RESOURCE_ATTRIBUTES", "service.name=named-in-attributes,team=a%2Cb");
    let variables = [attributes, ("OTEL_SERVICE_NAME", "named-in-variable")];
    for (count, expected) in
        ["named-in-code", "named-in-attributes", "named-in-variable"].into_iter().enumerate()
    {
        let collector = Collector::http().await;
        collector.export(&variables[..count]).await;
        let traces = collector.request("/v1/traces").expect("traces are exported");
        assert!(traces.contains(expected) && traces.matches("named-in-").count() == 1, "{traces}");
        assert_eq!(traces.contains("a,b"), count > 0, "{traces}");
    }
}

#[tokio::test]
async fn compression_samplers_and_exporters_take_effect() {
    let collector = Collector::http().await;
    collector
        .export(&[("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"), ("OTEL_METRICS_EXPORTER", "prometheus")])
        .await;
    assert!(
        collector.request("/v1/traces").is_some_and(|request| request.contains("content-encoding: gzip"))
    );
    assert_eq!(collector.request("/v1/metrics"), None);
    let collector = Collector::http().await;
    collector.export(&[("OTEL_TRACES_SAMPLER", "ALWAYS_OFF")]).await;
    assert!(collector.request("/v1/metrics").is_some() && collector.request("/v1/traces").is_none());
}

#[tokio::test]
async fn a_value_that_cannot_be_used_fails_at_startup_with_the_name_of_its_variable() {
    let certificates = Certificates::generate().expect("certificates can be made");
    let collector = Collector::https(&certificates, false).await;
    let authority = text(certificates.authority());
    for (name, value) in [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "127.0.0.1:1"),
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "https://user:s3cret@127.0.0.1:1"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "authorization: s3cret"),
        ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=s3cret%0A"),
        ("OTEL_EXPORTER_OTLP_CERTIFICATE", "no/such.pem"),
        ("OTEL_EXPORTER_OTLP_CLIENT_KEY", "s3cret"),
        ("OTEL_RESOURCE_ATTRIBUTES", "blue"),
    ] {
        let log = collector.export(&[("SSL_CERT_FILE", &*authority), (name, value)]).await;
        assert!(
            log.contains(&format!("failed to start: cannot use {name}: ")) && !log.contains("s3cret"),
            "{log}"
        );
    }
}

#[tokio::test]
async fn an_unsupported_choice_or_number_is_ignored_with_one_warning() {
    for (name, value) in [
        ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
        ("OTEL_EXPORTER_OTLP_METRICS_PROTOCOL", "http/json"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "zstd"),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "10s"),
        ("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "0"),
        ("OTEL_EXPORTER_OTLP_METRICS_TEMPORALITY_PREFERENCE", "often"),
        ("OTEL_SDK_DISABLED", "yes"),
        ("OTEL_TRACES_EXPORTER", "zipkin"),
        ("OTEL_METRICS_EXPORTER", "console,otlp"),
        ("OTEL_TRACES_SAMPLER", "xray"),
        ("OTEL_TRACES_SAMPLER_ARG", "-0.5"),
        ("OTEL_BSP_SCHEDULE_DELAY", "-1"),
    ] {
        let collector = Collector::http().await;
        let log = collector.export(&[("OTEL_TRACES_SAMPLER", "traceidratio"), (name, value)]).await;
        let warnings: Vec<_> = log.lines().filter(|line| line.contains("WARN")).collect();
        let unsupported = value.trim_end_matches(",otlp");
        assert!(matches!(warnings[..], [line] if line.contains(name) && line.contains(unsupported)), "{log}");
        for path in ["/v1/traces", "/v1/metrics"] {
            let request = collector.request(path).unwrap_or_else(|| panic!("{name}: no {path}: {log}"));
            assert!(request.contains("content-type: application/x-protobuf"), "{request}");
        }
    }
}

#[tokio::test]
async fn a_variable_without_effect_is_named_in_a_warning() {
    let collector = Collector::http().await;
    let ignored =
        [("OTEL_PROPAGATORS", "b3"), ("OTEL_BSP_EXPORT_TIMEOUT", "5"), ("OTEL_LOGS_EXPORTER", "otlp")];
    let log = collector.export(&ignored).await;
    assert!(ignored.iter().all(|(name, _)| log.contains(name)), "{log}");
    assert!(collector.request("/v1/traces").is_some());
    let log = collector.export(&[("OTEL_PROPAGATORS", "tracecontext"), ("OTEL_LOGS_EXPORTER", "none")]).await;
    assert!(!log.contains("OTEL_"), "{log}");
}

#[tokio::test]
async fn the_path_of_a_signal_goes_before_the_query_of_the_endpoint() {
    let collector = Collector::http().await;
    let [general, own] = ["otlp/?key=1", "own?key=2"].map(|target| format!("{}/{target}", collector.url));
    let variables =
        [("OTEL_EXPORTER_OTLP_ENDPOINT", &*general), ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", &*own)];
    let log = collector.export(&variables).await;
    for line in ["POST /otlp/v1/traces?key=1 ", "POST /own?key=2 "] {
        assert!(collector.request(line).is_some(), "no {line}: {log}");
    }
}

#[tokio::test]
async fn a_grpc_address_turns_the_export_off_with_one_warning() {
    let collector = Collector::http().await;
    let address = ("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url.trim_start_matches("http://"));
    let log = collector.export(&[("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"), address]).await;
    let warnings: Vec<_> = log.lines().filter(|line| line.contains("WARN")).collect();
    assert!(matches!(warnings[..], [line] if line.contains("the export stays off")), "{log}");
    assert_eq!(collector.request("/v1/"), None);
}

#[tokio::test]
async fn spaces_around_an_endpoint_are_ignored() {
    let collector = Collector::http().await;
    let [general, own] = ["", "/own"].map(|path| format!(" {}{path} ", collector.url));
    let variables =
        [("OTEL_EXPORTER_OTLP_ENDPOINT", &*general), ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", &*own)];
    let log = collector.export(&variables).await;
    for line in ["POST /v1/traces ", "POST /own "] {
        assert!(collector.request(line).is_some(), "no {line}: {log}");
    }
}
