//! One stream: as it was declared, on all its servers, and not full.

use convoke_core::health::{Finding, Severity};
use serde_json::Value;

use crate::base::config::Config;
use crate::jetstream::{
    declare::{StreamInfo, StreamReplica},
    diff::{Differences, Verdict},
    format,
};

/// Behind by more, a copy is told of.
const LAG_MAX: u64 = 1000;
const ITS_LIMIT: &str = "its limit in the configuration";
const WAITING_MAX: &str = "`nats.jobs.waiting_max`";

/// Compares it with its declaration, a finding for each field that differs, and looks at its copies and its size.
pub(super) fn examine(declared: &Value, stream: &StreamInfo, config: &Config) -> Vec<Finding> {
    let name = declared["name"].as_str().unwrap_or_default();
    if let Err(error) = format::check("stream", &stream.config) {
        return vec![super::other_format(&error)];
    }
    let edit = format!("`nats stream edit {name}`");
    let fields = Differences::of_stream(declared, &stream.config).0.into_iter();
    let mut findings: Vec<_> = fields
        .map(|field| {
            let (severity, remedy) = match field.verdict {
                Verdict::Tolerated => {
                    (Severity::Warning, format!("nodes tolerate this; update their settings, or use {edit}"))
                }
                Verdict::Raise => (
                    Severity::Warning,
                    format!(
                        "a node with these settings raises it, unless its NATS user may not or an older release is \
                         running; or use {edit}"
                    ),
                ),
                Verdict::Fatal => {
                    (Severity::Error, format!("correct the configuration, or change the stream with {edit}"))
                }
            };
            Finding::new(severity, about(name), format!("{} is {}", field.name, field.actual))
                .expected(field.declared)
                .remedy(remedy)
        })
        .collect();
    findings.extend(of_stream(declared, stream));
    if declared["allow_msg_schedules"] == true {
        findings.extend(fill_of_schedule(name, stream, config));
    }
    if findings.is_empty() {
        let (messages, bytes) = (stream.state.messages, stream.state.bytes);
        let copies = stream.config["num_replicas"].as_u64().unwrap_or(1);
        let copies = if copies == 1 { "1 replica".to_owned() } else { format!("{copies} replicas") };
        findings.push(Finding::fine(
            about(name),
            format!("as declared, {copies}, {messages} messages, {bytes} bytes"),
        ));
    }
    findings
}

/// The findings about a stream besides its declaration.
pub(crate) fn of_stream(declared: &Value, stream: &StreamInfo) -> Vec<Finding> {
    let name = declared["name"].as_str().unwrap_or_default();
    copies(name, stream).into_iter().chain(fill(name, declared, stream)).collect()
}

/// The finding about a stream that is not there: that is how a namespace begins.
pub(super) fn missing(name: &str) -> Finding {
    Finding::fine(about(name), "not created yet: the first node that needs it creates it")
}

/// The finding about a server that did not say.
pub(super) fn silent(name: &str, why: &str) -> Finding {
    Finding::error(about(name), format!("it is not responding ({why})"))
        .expected("a response from its leader")
        .remedy("start the servers that are down; without a majority nothing is stored")
}

fn about(name: &str) -> String {
    format!("stream {name}")
}

fn copies(name: &str, stream: &StreamInfo) -> Option<Finding> {
    let cluster = stream.cluster.as_ref()?;
    let leaderless = cluster.leader.is_empty();
    if leaderless {
        return Some(
            Finding::error(about(name), "it has no leader")
                .expected("an elected leader")
                .remedy("start the servers that are down; without a majority nothing is stored"),
        );
    }
    let behind = |replica: &&StreamReplica| replica.offline || !replica.current || replica.lag > LAG_MAX;
    let behind: Vec<_> = cluster.replicas.iter().filter(behind).map(|replica| &*replica.name).collect();
    (!behind.is_empty()).then(|| {
        Finding::warning(about(name), format!("replicas offline or lagging: {}", behind.join(", ")))
            .expected("all replicas current")
            .remedy("check those servers; another failure may stop the stream")
    })
}

/// The finding about a limit of the stream that is near.
fn fill(name: &str, declared: &Value, stream: &StreamInfo) -> Option<Finding> {
    let is_jobs = declared["max_msgs"].as_u64().is_some(); // no other stream declares this limit
    let limits = [
        (stream.state.bytes, "max_bytes", "bytes", ITS_LIMIT),
        (stream.state.messages, "max_msgs", "messages", if is_jobs { WAITING_MAX } else { ITS_LIMIT }),
    ];
    limits.into_iter().find_map(|(used, limit, unit, setting)| {
        let most = stream.config[limit].as_u64().filter(|most| *most > 0)?;
        near(name, (used, most, unit, setting), declared["discard"] == "new")
    })
}

/// The same for the stream of delayed jobs, whose limits the nodes enforce. Each delayed job has its own subject.
fn fill_of_schedule(name: &str, stream: &StreamInfo, config: &Config) -> Option<Finding> {
    let (state, jobs) = (&stream.state, &config.jobs);
    let limits = [
        (state.num_subjects, jobs.scheduled_max, "messages", "`nats.jobs.scheduled_max`"),
        (state.messages.saturating_sub(state.num_subjects), jobs.waiting_max, "due messages", WAITING_MAX),
        (state.bytes, config.jobs_size(), "bytes", "`nats.jobs.stream_bytes_max`"),
    ];
    limits.into_iter().find_map(|limit| near(name, limit, true))
}

/// Warns at nine tenths of a limit, or at eight if nothing more is stored at its end.
fn near(name: &str, (used, most, unit, setting): (u64, u64, &str, &str), rejects: bool) -> Option<Finding> {
    let (tenths, then) =
        if rejects { (8, "new messages are rejected") } else { (9, "the oldest messages are dropped early") };
    (used.saturating_mul(10) >= most.saturating_mul(tenths)).then(|| {
        Finding::warning(about(name), format!("{used} of {most} {unit} are used"))
            .expected(format!("below {tenths}0 %"))
            .remedy(format!("raise {setting}; at the limit, {then}"))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn stream(config: Value, state: Value, cluster: Value) -> StreamInfo {
        let whole =
            json!({"created": "2026-11-21T14:59:26Z", "config": config, "state": state, "cluster": cluster});
        serde_json::from_value(whole).expect("a stream")
    }

    #[track_caller]
    fn check(stream: &StreamInfo, expected: &[(Severity, &str)]) {
        let declared = json!({"name": "S", "max_bytes": 1000, "max_age": 7, "discard": "new"});
        let findings = examine(&declared, stream, &Config::new("nats://127.0.0.1:1"));
        assert_eq!(findings.len(), expected.len(), "{findings:?}");
        for (finding, (severity, text)) in findings.iter().zip(expected) {
            assert_eq!(finding.severity, *severity, "{finding}");
            assert!(finding.to_string().contains(text), "{finding}");
        }
    }

    fn declared() -> Value {
        json!({"name": "S", "max_bytes": 1000, "max_age": 7, "discard": "new"})
    }

    #[test]
    fn each_field_that_differs_is_a_finding() {
        let mut config = declared();
        config["max_age"] = 8.into();
        config["max_bytes"] = 900.into();
        config["discard"] = "old".into();
        let state = json!({"last_seq": 0, "messages": 0, "bytes": 0});
        check(
            &stream(config, state.clone(), Value::Null),
            &[
                (Severity::Warning, "max_age is 8ns, expected 7ns"),
                (Severity::Warning, "max_bytes is 900"),
                (Severity::Error, "discard is"),
            ],
        );
        check(&stream(declared(), state, Value::Null), &[(Severity::Fine, "as declared")]);
    }

    #[test]
    fn copies_that_are_away_or_behind_are_named() {
        let state = json!({"last_seq": 0, "messages": 0, "bytes": 0});
        let with = |cluster| stream(declared(), state.clone(), cluster);
        check(
            &with(json!({"leader": "a", "replicas": [{"name": "b", "current": true}]})),
            &[(Severity::Fine, "")],
        );
        let away = json!({"leader": "a", "replicas": [{"name": "b", "current": false, "offline": true}]});
        check(&with(away), &[(Severity::Warning, "replicas offline or lagging: b")]);
        let slow = json!({"leader": "a", "replicas": [{"name": "b", "current": true, "lag": 5000}]});
        check(&with(slow), &[(Severity::Warning, "lagging: b")]);
        check(&with(json!({"replicas": []})), &[(Severity::Error, "no leader")]);
    }

    #[test]
    fn a_stream_that_is_nearly_full_is_told() {
        let full =
            |bytes| stream(declared(), json!({"last_seq": 9, "messages": 9, "bytes": bytes}), Value::Null);
        check(&full(799), &[(Severity::Fine, "")]);
        check(&full(800), &[(Severity::Warning, "800 of 1000 bytes are used, expected below 80 %")]);
    }
}
