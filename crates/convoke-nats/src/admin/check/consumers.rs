//! The consumers of a stream, against what nodes of this configuration declare.

use convoke_core::{
    backend::transport::Subscription,
    health::{Finding, Severity},
};
use serde::Deserialize;
use serde_json::Value;

use crate::{
    base::{config::Config, error::Error},
    connection::request::RequestInbox,
    consumer::declaration,
    jetstream::{
        api,
        diff::{Differences, Verdict},
        format,
    },
};

#[derive(Debug, Deserialize)]
struct KnownConsumer {
    name: String,
    config: Value,
}

/// A finding for each field of a consumer that differs. Those that no node of ours makes are left alone.
pub(super) async fn examine(
    inbox: &RequestInbox,
    stream: &str,
    config: &Config,
) -> Result<Vec<Finding>, Error> {
    let consumers = match inbox.consumers::<KnownConsumer>(stream, |_| true).await {
        Ok(consumers) => consumers,
        Err(error) if error.err_code() == api::STREAM_NOT_FOUND => return Ok(Vec::new()),
        Err(error) if error.is_temporary() => {
            let finding = Finding::warning(format!("consumers of {stream}"), format!("not checked: {error}"));
            return Ok(vec![finding.remedy("start all NATS servers, then check again")]);
        }
        Err(error) => return Err(super::unanswered(&error)),
    };
    let (mut findings, seen) = (Vec::new(), consumers.len());
    for finding in consumers.iter().flat_map(|known| compare(stream, known, config)) {
        // the consumers of a group's partitions differ in the same way
        if !findings.contains(&finding) {
            findings.push(finding);
        }
    }
    if findings.is_empty() && seen > 0 {
        let consumers = if seen == 1 { "1 consumer".to_owned() } else { format!("{seen} consumers") };
        findings.push(Finding::fine(format!("consumers of {stream}"), format!("{consumers}, as declared")));
    }
    Ok(findings)
}

fn compare(stream: &str, known: &KnownConsumer, config: &Config) -> Vec<Finding> {
    let KnownConsumer { name, config: actual } = known;
    if let Err(error) = format::check("consumer", actual) {
        return vec![super::other_format(&error)];
    }
    let Some(subscription) = subscription(name) else { return Vec::new() };
    let shown = name.split_once('=').map_or_else(|| name.clone(), |(group, _)| format!("{group}=.."));
    let declared = declaration(&subscription, name, &[], 0, config);
    let fields = Differences::of_consumer(&declared, actual).0.into_iter();
    fields
        .map(|field| {
            let remedy = match field.verdict {
                _ if name.contains('=') => {
                    "correct the configuration, or restart the nodes that read it, which recreates it".to_owned()
                }
                Verdict::Raise => "nodes tolerate this, and the next one that starts raises it".to_owned(),
                Verdict::Tolerated => {
                    format!("nodes tolerate this; update their settings, or use `nats consumer edit {stream} {name}`")
                }
                Verdict::Fatal => format!(
                    "correct the configuration, or remove it with `nats consumer rm {stream} {name}`, which loses its \
                     position"
                ),
            };
            let severity = if field.verdict == Verdict::Fatal { Severity::Error } else { Severity::Warning };
            let about = format!("consumer {shown} of {stream}");
            Finding::new(severity, about, format!("{} is {}", field.name, field.actual))
                .expected(field.declared)
                .remedy(remedy)
        })
        .collect()
}

/// The subscription of a consumer, by its name.
fn subscription(name: &str) -> Option<Subscription> {
    match *name.split("__").collect::<Vec<_>>() {
        [_, "jobs"] => Some(Subscription::Jobs),
        [_, "group", group] => Some(Subscription::Group(group.to_owned())),
        [_, _, "view", _] => Some(Subscription::View),
        [_, "node", _] => Some(Subscription::Node), // of replays
        [_, _] => Some(Subscription::Node),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_is_compared_by_what_its_name_says_it_is() {
        let config = Config::default();
        let names = [
            "orders__n1",
            "orders__jobs",
            "orders__group__billing",
            "orders__n1__view__x",
            "orders__node__n1",
            "orders__group__billing=03=7",
        ];
        for name in names {
            let subscription = subscription(name).expect("one of ours");
            let mut actual = declaration(&subscription, name, &["a.b".to_owned()], 7, &config);
            let compared = |actual: &Value| {
                let known = KnownConsumer { name: name.to_owned(), config: actual.clone() };
                compare("S", &known, &config)
            };
            assert_eq!(compared(&actual), [], "{name}");
            actual["ack_policy"] = "all".into();
            let found = compared(&actual);
            assert_eq!(found.len(), 1, "{name}: {found:?}");
            assert!(found[0].found.contains("ack_policy is"), "{}", found[0]);
        }
    }

    #[test]
    fn a_consumer_of_somebody_else_is_left_alone() {
        for name in ["dashboard", "a__b__c", "a__b__c__d__e", ""] {
            assert_eq!(subscription(name), None, "{name:?}");
        }
    }
}
