use convoke_core::description::Contracts;
use serde_json::{Value, json};

use super::compatibility::breaking;

/// A command and an event with this payload.
fn contracts(payload: &Value) -> Contracts {
    let shared = json!({ "schemas": { "Payload": payload } });
    let payload = json!({ "$ref": "#/components/schemas/Payload" });
    let messages = json!({
        "place": { "kind": "command", "payload": payload },
        "placed": { "kind": "event", "payload": payload, "content_type": "application/json" },
    });
    serde_json::from_value(json!({ "messages": messages, "components": shared })).expect("contracts")
}

/// The changes that break those who send the payload, and those who read it.
#[track_caller]
fn check(old: &Value, new: &Value, expected: &[&str]) {
    assert_eq!(breaking(&contracts(old), &contracts(new), &[]), expected);
}

fn object(fields: &Value, required: &[&str]) -> Value {
    json!({ "type": "object", "properties": fields, "required": required })
}

#[test]
fn a_new_field_is_for_those_who_must_send_it() {
    let (text, old) = (json!({ "type": "string" }), object(&json!({}), &[]));
    check(&old, &object(&json!({ "note": text }), &[]), &[]);
    check(&old, &object(&json!({ "note": text }), &["note"]), &["`place` now requires `note`"]);
}

#[test]
fn a_field_that_is_gone_is_missed_by_those_who_read_it() {
    let line = object(&json!({ "price": { "type": "number" } }), &["price"]);
    let old = object(&json!({ "lines": { "type": "array", "items": line } }), &["lines"]);
    let new = object(&json!({ "lines": { "type": "array", "items": object(&json!({}), &[]) } }), &["lines"]);
    check(&old, &new, &["`placed` no longer has `lines[].price`"]);
    check(&old, &object(&json!({}), &[]), &["`placed` no longer has `lines`"]);
}

#[test]
fn a_type_may_become_wider_for_those_who_send_and_narrower_for_those_who_read() {
    let of = |schema: Value| object(&json!({ "n": schema }), &["n"]);
    let (whole, any) = (of(json!({ "type": "integer" })), of(json!({ "type": "number" })));
    check(&whole, &any, &["`n` of `placed` was integer and is number"]);
    check(&any, &whole, &["`n` of `place` was number and is integer"]);
    let optional = of(json!({ "type": ["integer", "null"] }));
    check(&whole, &optional, &["`n` of `placed` was integer and is integer or null"]);
    let text = of(json!({ "type": "string" }));
    let both = ["`n` of `place` was integer and is string", "`n` of `placed` was integer and is string"];
    check(&whole, &text, &both);
}

#[test]
fn a_new_variant_is_unknown_to_those_who_read_it() {
    let variant = |name: &str| json!({ "type": "string", "const": name });
    let old = json!({ "oneOf": [variant("Created")] });
    let new = json!({ "oneOf": [variant("Created"), variant("Shipped")] });
    check(&old, &new, &[r#"`placed` was "Created" and is "Created" or "Shipped""#]);
    let tagged = |name: &str| {
        let fields = json!({ name: { "type": "string" } });
        json!({ "type": "object", "properties": fields, "required": [name], "additionalProperties": false })
    };
    let (old, new) = (json!({ "oneOf": [tagged("A"), tagged("B")] }), json!({ "oneOf": [tagged("B")] }));
    check(&old, &new, &["`place` was {A} or {B} and is {B}"]);
}

#[test]
fn a_closed_type_takes_no_field_that_is_gone_and_may_get_another_one() {
    let closed = |fields: Value| {
        let mut closed = object(&fields, &[]);
        closed["additionalProperties"] = false.into();
        closed
    };
    let text = json!({ "type": "string" });
    let (one, two) = (closed(json!({ "id": text })), closed(json!({ "id": text, "note": text })));
    check(&one, &two, &[]);
    check(&two, &one, &["`place` no longer accepts `note`", "`placed` no longer has `note`"]);
}

#[test]
fn a_type_that_holds_itself_is_compared_once() {
    let itself = json!({ "anyOf": [{ "$ref": "#/components/schemas/Payload" }, { "type": "null" }] });
    let tree = |value: &str| object(&json!({ "next": itself, "value": { "type": value } }), &["value"]);
    check(&tree("string"), &tree("string"), &[]);
    check(
        &tree("string"),
        &tree("integer"),
        &["`value` of `place` was string and is integer", "`value` of `placed` was string and is integer"],
    );
    let circle = json!({ "$ref": "#/components/schemas/Payload" });
    check(&circle, &circle, &[]);
}

#[test]
fn a_message_may_not_go_nor_change_its_kind_or_format() {
    let old = contracts(&json!({ "type": "null" }));
    let mut new = old.clone();
    let (mut once, again) = (old.clone(), old.clone());
    once.messages.get_mut("place").expect("it is there").idempotent = true;
    assert_eq!(
        breaking(&once, &again, &[]),
        ["`place` is no longer idempotent: each retry would run it again"]
    );
    assert_eq!(breaking(&again, &once, &[]), [""; 0]);
    new.messages.remove("place");
    new.messages.get_mut("placed").expect("it is there").content_type =
        Some("application/msgpack".to_owned());
    let expected = ["`place` was removed", "`placed` was application/json and is application/msgpack"];
    assert_eq!(breaking(&old, &new, &[]), expected);
}

#[test]
fn of_variants_that_look_alike_one_must_fit() {
    let text = json!({ "type": "string" });
    let variant = |name: &str| object(&json!({ name: text }), &[name]);
    let (a, b, c) = (variant("a"), variant("b"), variant("c"));
    let untagged = |variants: &[&Value]| json!({ "anyOf": variants });
    check(&untagged(&[&a, &b]), &untagged(&[&a, &b]), &[]);
    let gone = "`place` now requires `a`";
    check(&untagged(&[&a, &b]), &untagged(&[&a]), &[gone]);
    let flattened =
        |variants: &[&Value]| json!({ "type": "object", "properties": { "id": text }, "oneOf": variants });
    check(&flattened(&[&a, &b]), &flattened(&[&a, &b]), &[]);
    let gone = "`place` now requires `c`";
    check(&flattened(&[&a]), &flattened(&[&c]), &[gone, "`placed` no longer has `a`"]);
}

#[test]
fn places_and_lengths_of_tuples_are_compared() {
    let (text, number) = (json!({ "type": "string" }), json!({ "type": "integer" }));
    let tuple = |items: &[&Value]| json!({ "type": "array", "prefixItems": items, "minItems": items.len(), "maxItems": items.len() });
    check(&tuple(&[&text, &number]), &tuple(&[&text, &number]), &[]);
    let both = |what: &str| [format!("{what} of `place` was "), format!("{what} of `placed` was ")];
    let changed = both("`[1]`").map(|what| what + "integer and is string");
    check(&tuple(&[&text, &number]), &tuple(&[&text, &text]), &changed.each_ref().map(|text| &**text));
    let shorter = ["`place` was array of 2 and is array of 1", "`placed` was array of 2 and is array of 1"];
    check(&tuple(&[&text, &number]), &tuple(&[&text]), &shorter);
}

#[test]
fn numbers_and_texts_that_were_taken_are_taken_on() {
    let of = |schema: Value| object(&json!({ "n": schema }), &["n"]);
    let large = of(json!({ "type": "integer", "format": "uint64", "minimum": 0 }));
    let small = of(json!({ "type": "integer", "format": "uint8", "minimum": 0, "maximum": 255 }));
    check(&large, &small, &["`n` of `place` was uint64 and is uint8"]);
    check(&small, &large, &["`n` of `placed` was uint8 and is uint64"]);
    let text = |most: u32| of(json!({ "type": "string", "maxLength": most }));
    check(&text(200), &text(100), &["`n` of `place` now has the maxLength 100"]);
    check(&text(100), &text(200), &[]);
}

#[test]
fn a_change_that_stored_events_or_outcomes_do_not_fit_is_breaking() {
    let contracts = |schema: Value| -> Contracts {
        let messages = json!({
            "get": { "kind": "query", "reply": schema },
            "place": { "kind": "command", "reply": schema },
            "placed": { "kind": "event", "payload": schema },
        });
        serde_json::from_value(json!({ "messages": messages })).expect("contracts")
    };
    let of = |kind: &str, required: &[&str]| contracts(object(&json!({ "n": { "type": kind } }), required));
    let changes = |old: &Contracts, new: &Contracts| breaking(old, new, &["get", "place", "placed"]);
    let empty = contracts(object(&json!({}), &[]));
    assert_eq!(changes(&empty, &of("number", &[])), [""; 0]);
    let required = [
        "the reply to `place` now requires `n`, but the service must read the stored ones",
        "`placed` now requires `n`, but the service must read the stored ones",
    ];
    assert_eq!(changes(&empty, &of("number", &["n"])), required);
    assert_eq!(changes(&of("number", &[]), &of("integer", &[])).len(), 2, "a narrower type");
    assert_eq!(changes(&of("number", &[]), &of("string", &[])).len(), 3, "each change is listed once");
}

#[test]
fn changes_to_tags_map_values_patterns_and_flattened_enums_are_breaking() {
    let contracts = |payload: &Value| -> Contracts {
        let shared = json!({ "Card": object(&json!({}), &[]), "Name": { "type": "string" } });
        let messages = json!({ "place": { "kind": "command", "payload": payload } });
        serde_json::from_value(json!({ "messages": messages, "components": { "schemas": shared } }))
            .expect("contracts")
    };
    let tagged = |tag: &str| {
        let mut variant = object(&json!({ "type": { "type": "string", "const": tag } }), &["type"]);
        variant["$ref"] = json!("#/components/schemas/Card");
        variant
    };
    let map = |kind: &str| json!({ "type": "object", "additionalProperties": false, "patternProperties": { r"^\d+$": { "type": kind } } });
    let flattened =
        |keyword: &str, schemas: Value| json!({ "type": "object", "properties": {}, keyword: schemas });
    let (text, name) = (json!({ "type": "string" }), "#/components/schemas/Name");
    let (one, two) = (json!({ "oneOf": [tagged("A")] }), json!({ "oneOf": [tagged("A"), tagged("B")] }));
    let number = |format: &str| json!({ "type": "integer", "format": format });
    let changes = [
        (one.clone(), json!({ "oneOf": [tagged("B")] }), r#"is {type: "B"} with object"#),
        (two.clone(), one.clone(), r#"is {type: "A"} with object"#),
        (map("string"), map("integer"), "was string and is integer"),
        (json!({ "type": "object", "additionalProperties": text }), map("string"), "keys of another type"),
        (text, json!({ "type": "string", "pattern": "^A" }), r#"the pattern "^A""#),
        (json!({ "$ref": name }), json!({ "$ref": name, "maxLength": 3 }), "the maxLength 3"),
        (object(&json!({}), &[]), flattened("oneOf", json!([tagged("A")])), r#"is {type: "A"} with object"#),
        (flattened("allOf", json!([two])), flattened("allOf", json!([one])), r#"is {type: "A"} with object"#),
        (number("uint128"), number("uint8"), "was uint128 and is uint8"),
    ];
    for (old, new, end) in changes {
        let found = breaking(&contracts(&old), &contracts(&new), &[]);
        assert!(found.len() == 1 && found[0].ends_with(end), "{end}: {found:?}");
        assert_eq!(breaking(&contracts(&new), &contracts(&new), &[]), [""; 0]);
    }
}
