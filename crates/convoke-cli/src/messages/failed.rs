//! Why a request has no reply, in one sentence; with a word for programs.
use convoke_core::{DeliveryError, Executed};
use serde_json::Value;

use crate::CommandFailure;

/// The handler refused.
pub(super) fn rejected(name: &str, rejection: Value) -> CommandFailure {
    let failure = CommandFailure::failed(format!("{name} was rejected: {rejection}"));
    failure.with("code", "rejected").with("rejection", rejection)
}

/// Nobody answered, or something went wrong.
pub(super) fn failed(name: &str, json: &str, failed: &DeliveryError) -> CommandFailure {
    let failure = match failed {
        DeliveryError::Undecodable(why) => {
            CommandFailure::usage(format!("failed to decode {name}: {}", with_field(json, why)))
        }
        DeliveryError::Invalid(_) | DeliveryError::KeyReused => {
            CommandFailure::usage(format!("{name}: {failed}"))
        }
        DeliveryError::NoHandler => CommandFailure::failed(format!(
            "no node handles {name}; check the name, --namespace, and whether it is a command or a query"
        )),
        _ => CommandFailure::failed(format!("{name}: {failed}{}", whether_it_ran(failed.executed()))),
    };
    failure.with("code", failed.to_wire().code)
}

fn whether_it_ran(executed: Executed) -> &'static str {
    match executed {
        Executed::No => "; nothing ran",
        Executed::Unknown => "; it may have run",
        Executed::Yes | Executed::Running => "", // the sentence says so
    }
}

/// What a node said about JSON that it could not read, with the field in place of line and column.
fn with_field(json: &str, why: &str) -> String {
    let Some((problem, field)) = located(json, why) else { return why.to_owned() };
    let problem = problem.strip_prefix("malformed JSON: ").unwrap_or(problem);
    if field.is_empty() { problem.to_owned() } else { format!("{field}: {problem}") }
}

fn located<'a>(json: &str, why: &'a str) -> Option<(&'a str, String)> {
    let (problem, place) = why.rsplit_once(" at line ")?;
    let (line, column) = place.split_once(" column ")?;
    let (line, column): (usize, usize) = (line.parse().ok()?, column.parse().ok()?);
    let before: usize = json.split_inclusive('\n').take(line.checked_sub(1)?).map(str::len).sum();
    // JSON that ends within the value is wrong at that value's field, whatever its type
    let end = (before + column).checked_sub(1)?;
    let cut = json.get(..end)?.trim_end_matches(|c: char| c.is_ascii_alphanumeric() || "+-.".contains(c));
    let mut reader = serde_json::Deserializer::from_str(cut);
    let error = serde_path_to_error::deserialize::<_, Value>(&mut reader).err()?;
    let path = error.path().to_string();
    // of the message itself, and behind the last of its fields
    let field = path.strip_suffix('?').unwrap_or(&path).trim_end_matches('.');
    Some((problem, field.to_owned()))
}

#[cfg(test)]
mod tests {
    use convoke_core::codec::Limits;
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Order {
        #[serde(rename = "customer")]
        _customer: String,
        #[serde(rename = "items")]
        _items: Vec<Item>,
    }

    #[derive(Debug, Deserialize)]
    struct Item {
        #[serde(rename = "quantity")]
        _quantity: u32,
    }

    #[track_caller]
    fn check(json: &str, expected: &str) {
        let read = convoke_core::codec::Codec::Json.decode::<Order>(json.as_bytes(), &Limits::default());
        assert_eq!(with_field(json, &read.expect_err("it is wrong").to_string()), expected, "{json}");
    }

    #[test]
    fn the_wrong_field_is_named_with_its_path() {
        check(r#"{"items": []}"#, "missing field `customer`");
        check(r#"{"customer": "a", "itmes": []}"#, "unknown field `itmes`, expected `customer` or `items`");
        let wrong = "invalid type: string \"two\", expected u32";
        check(
            r#"{"customer":"a","items":[{"quantity":1},{"quantity":"two"}]}"#,
            &format!("items[1].quantity: {wrong}"),
        );
        check(
            "{\"customer\": \"a\",\n \"items\": [\n  {\"quantity\": \"two\"}]}",
            &format!("items[0].quantity: {wrong}"),
        );
        check(r#"{"customer": 17, "items": []}"#, "customer: invalid type: integer `17`, expected a string");
        check(r#"{"customer": "a", "items": {}}"#, "items: invalid type: map, expected a sequence");
        check(
            r#"{"customer": "a", "items": [{"quantity": -10}]}"#,
            "items[0].quantity: invalid value: integer `-10`, expected u32",
        );
        check(r#"{"customer": "a", "items": [{}]}"#, "items[0]: missing field `quantity`");
        check("null", "invalid type: null, expected struct Order");
    }

    #[test]
    fn a_failure_says_whether_the_message_ran() {
        let check = |error: DeliveryError, code: &str, sentence: &str| {
            let failure = failed("a.v1", "1", &error);
            assert_eq!((failure.to_string().as_str(), &failure.to_json()["code"]), (sentence, &code.into()));
            assert_eq!(failure.exit(), crate::Exit::Failed);
        };
        check(DeliveryError::Overloaded, "overloaded", "a.v1: overloaded; nothing ran");
        check(DeliveryError::InProgress, "in-progress", "a.v1: still in progress");
        let lost = "a.v1: connection lost while waiting for the reply; it may have run";
        check(DeliveryError::Disconnected, "disconnected", lost);
    }

    #[test]
    fn what_names_no_place_is_told_as_it_is() {
        for why in
            ["payload is truncated", "a at line 0 column 0", "a at line 9 column 9", "a at line x column y"]
        {
            assert_eq!(with_field("{}", why), why);
        }
    }
}
