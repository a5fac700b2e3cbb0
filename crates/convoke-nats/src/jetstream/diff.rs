//! Decides what it means if a stream or consumer differs from its declaration.
//!
//! A setting that is not in the tables is the business of the server, the operator or a newer release.

use std::{cmp::Ordering, collections::BTreeSet, fmt, time::Duration};

use serde_json::Value;

use super::format;

/// How one setting may differ. Nodes only ever raise a value, so nodes that disagree settle on the highest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// It must be as declared, or unset if it is not declared.
    Fixed,
    /// Like `Fixed`, but only where it is declared.
    FixedIfDeclared,
    /// A higher limit or none is tolerated, and a lower one is raised. There must be none where none is declared.
    Limit,
    /// Like `Limit`, but nodes size their records and pulls by it, so it cannot be removed.
    RequiredLimit,
    /// Where it is declared, a longer time is tolerated, and a shorter one is raised.
    Time,
    /// More are tolerated. Adding replicas copies the whole stream, so the operator chooses the moment.
    Replicas,
    /// Only a newer release may add subjects. An operator's could capture requests.
    Subjects,
}

const STREAM: [(&str, Rule); 26] = [
    ("max_age", Rule::RequiredLimit),
    ("max_bytes", Rule::Limit),
    ("max_msgs", Rule::Limit),
    ("max_msg_size", Rule::RequiredLimit),
    ("duplicate_window", Rule::Time),
    ("num_replicas", Rule::Replicas),
    ("subjects", Rule::Subjects),
    ("allow_msg_schedules", Rule::FixedIfDeclared),
    ("allow_msg_ttl", Rule::FixedIfDeclared),
    ("allow_rollup_hdrs", Rule::FixedIfDeclared),
    ("republish", Rule::FixedIfDeclared),
    ("subject_delete_marker_ttl", Rule::FixedIfDeclared),
    ("allow_msg_counter", Rule::Fixed),
    ("deny_delete", Rule::Fixed),
    ("deny_purge", Rule::Fixed),
    ("discard", Rule::Fixed),
    ("discard_new_per_subject", Rule::Fixed),
    // In a bucket with a history, a record that expires would uncover the one before it.
    ("max_msgs_per_subject", Rule::Fixed),
    ("mirror", Rule::Fixed),
    ("no_ack", Rule::Fixed),
    ("persist_mode", Rule::Fixed),
    ("retention", Rule::Fixed),
    ("sealed", Rule::Fixed),
    ("sources", Rule::Fixed),
    ("storage", Rule::Fixed),
    ("subject_transform", Rule::Fixed),
];

const CONSUMER: [(&str, Rule); 8] = [
    ("ack_wait", Rule::Time),
    ("ack_policy", Rule::Fixed),
    ("backoff", Rule::Fixed),
    ("deliver_subject", Rule::Fixed),
    ("headers_only", Rule::Fixed),
    ("mem_storage", Rule::Fixed),
    ("num_replicas", Rule::Fixed),
    ("priority_groups", Rule::Fixed),
];

/// What a node does about a setting that differs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It keeps every guarantee, and is left as it is.
    Tolerated,
    /// The declared value is higher. The server can change to it in place, and that drops no message.
    Raise,
    /// It breaks a guarantee, and only an operator can correct it.
    Fatal,
}

/// A setting that differs. It is displayed as `max_age is 1s, 2s is declared`.
#[derive(Debug)]
pub(crate) struct DifferentField {
    pub(crate) name: &'static str,
    pub(crate) actual: String,
    pub(crate) declared: String,
    pub(crate) verdict: Verdict,
}

/// The settings of one stream or consumer that differ. Both sides may leave defaults out.
#[derive(Debug)]
pub(crate) struct Differences(pub(crate) Vec<DifferentField>);

impl Differences {
    pub(crate) fn of_stream(declared: &Value, actual: &Value) -> Self {
        let mut differences = Self::by(&STREAM, declared, actual);
        if declared["allow_msg_schedules"] == true {
            differences.0.retain(|field| field.name != "max_bytes"); // nodes adapt to any size of this stream
        }
        differences
    }

    pub(crate) fn of_consumer(declared: &Value, actual: &Value) -> Self {
        Self::by(&CONSUMER, declared, actual)
    }

    fn by(rules: &[(&'static str, Rule)], declared: &Value, actual: &Value) -> Self {
        let by_newer = format::is_newer(actual);
        let fields = rules.iter().filter_map(|&(name, rule)| {
            let (declared, actual) = (setting(declared, name), setting(actual, name));
            let verdict = rule.judge(declared, actual, by_newer)?;
            Some(DifferentField { name, actual: show(name, actual), declared: show(name, declared), verdict })
        });
        Self(fields.collect())
    }

    /// Lists the fields with this verdict for a message, if there are any.
    pub(crate) fn listed(&self, verdict: Verdict) -> Option<String> {
        let fields: Vec<_> = self.with(verdict).map(DifferentField::to_string).collect();
        (!fields.is_empty()).then(|| fields.join("; "))
    }

    /// Copies the declared values that are to be raised into a configuration.
    pub(crate) fn raise(&self, declared: &Value, config: &mut Value) {
        self.with(Verdict::Raise).for_each(|field| config[field.name] = declared[field.name].clone());
    }

    fn with(&self, verdict: Verdict) -> impl Iterator<Item = &DifferentField> {
        self.0.iter().filter(move |field| field.verdict == verdict)
    }
}

impl Rule {
    /// `None` if there is no difference that matters.
    fn judge(self, declared: Option<&Value>, actual: Option<&Value>, by_newer: bool) -> Option<Verdict> {
        if declared == actual || declared.is_none() && matches!(self, Self::FixedIfDeclared | Self::Time) {
            return None;
        }
        let numbers = actual.and_then(Value::as_u64).zip(declared.and_then(Value::as_u64));
        Some(match (self, numbers.map(|(actual, declared)| actual.cmp(&declared))) {
            (Self::Limit | Self::RequiredLimit | Self::Time, Some(Ordering::Less)) => Verdict::Raise,
            (Self::Limit | Self::RequiredLimit | Self::Time | Self::Replicas, Some(Ordering::Greater)) => {
                Verdict::Tolerated
            }
            (Self::Limit, None) if actual.is_none() => Verdict::Tolerated,
            (Self::Subjects, _) if strings(actual) == strings(declared) => return None,
            (Self::Subjects, _) if by_newer && strings(actual).is_superset(&strings(declared)) => {
                Verdict::Tolerated
            }
            _ => Verdict::Fatal,
        })
    }
}

impl fmt::Display for DifferentField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} is {}, {} is declared", self.name, self.actual, self.declared)
    }
}

/// A setting, unless it has one of the values that mean "unset".
fn setting<'a>(config: &'a Value, name: &str) -> Option<&'a Value> {
    config.get(name).filter(|value| match value {
        Value::Null => false,
        Value::Bool(is_on) => *is_on,
        Value::Number(number) => !matches!(number.as_i64(), Some(0 | -1)),
        Value::String(text) => !text.is_empty() && text != "none",
        Value::Array(items) => !items.is_empty(),
        Value::Object(fields) => !fields.is_empty(),
    })
}

fn strings(list: Option<&Value>) -> BTreeSet<&str> {
    list.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str).collect()
}

fn show(name: &str, value: Option<&Value>) -> String {
    const DURATIONS: [&str; 3] = ["max_age", "duplicate_window", "ack_wait"];
    match value.and_then(Value::as_u64) {
        Some(nanos) if DURATIONS.contains(&name) => format!("{:?}", Duration::from_nanos(nanos)),
        _ => value.map_or_else(|| "unset".to_owned(), Value::to_string),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Verdict::*, *};

    #[test]
    fn defaults_are_no_difference_and_others_are_named() {
        let declared = json!({"max_age": 2_000_000_000_u64, "subjects": ["a.>", "b"], "max_msgs": -1});
        let actual = json!({
            "max_age": 1_000_000_000_u64, "subjects": ["b", "a.>"], "sealed": false, "invented": 5,
            "duplicate_window": 9, "mirror": {"name": "M"},
        });
        let found = Differences::of_stream(&declared, &actual);
        assert_eq!(found.listed(Raise).as_deref(), Some("max_age is 1s, 2s is declared"));
        assert_eq!(found.listed(Fatal).as_deref(), Some(r#"mirror is {"name":"M"}, unset is declared"#));
        assert_eq!(found.listed(Tolerated), None);
    }

    #[test]
    fn only_a_declared_limit_is_raised_and_none_is_lowered() {
        for (name, declared, actual, expected) in [
            ("max_bytes", 5, 4, Raise),
            ("max_bytes", 5, 6, Tolerated),
            ("max_bytes", 5, -1, Tolerated),
            ("max_bytes", -1, 5, Fatal),
            ("max_age", 5, 6, Tolerated),
            ("max_age", 5, 0, Fatal),
            ("max_age", 0, 5, Fatal),
            ("duplicate_window", 5, 4, Raise),
            ("num_replicas", 1, 3, Tolerated),
            ("num_replicas", 3, 1, Fatal),
            ("max_msgs_per_subject", 1, 2, Fatal),
        ] {
            let found = Differences::of_stream(&json!({name: declared}), &json!({name: actual}));
            let verdicts: Vec<_> = found.0.iter().map(|field| field.verdict).collect();
            assert_eq!(verdicts, [expected], "{name} is {actual}, {declared} is declared");
        }
    }

    #[test]
    fn only_a_newer_release_may_add_subjects() {
        let verdict = |subjects, format| {
            let actual = json!({"subjects": subjects, "metadata": {"convoke-format": format}});
            Differences::of_stream(&json!({"subjects": ["a"]}), &actual).0[0].verdict
        };
        assert_eq!(verdict(["a", "b"], "99"), Tolerated);
        assert_eq!(verdict(["a", "b"], "5"), Fatal);
        assert_eq!(verdict(["b", "c"], "99"), Fatal);
    }
}
