//! `convoke contracts check`.
use serde_json::{Value, json};

use crate::support::{convoke, windows_encodings, with_input};

/// A service that publishes an event with these fields.
fn service(fields: &[&str]) -> String {
    let properties: Value =
        fields.iter().map(|name| ((*name).to_owned(), json!({ "type": "string" }))).collect();
    let placed =
        json!({ "type": "object", "description": "An order.", "properties": properties, "required": fields });
    let payload = json!({ "$ref": "#/components/schemas/OrderPlaced" });
    json!({
        "format": 2, "service": "orders", "namespace": "convoke", "handlers": [],
        "messages": { "orders.placed.v1": { "kind": "event", "content_type": "application/json", "payload": payload } },
        "components": { "schemas": { "OrderPlaced": placed } },
    })
    .to_string()
}

#[test]
fn a_field_taken_out_of_an_event_fails_the_check_until_it_is_accepted() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("contracts.json").display().to_string();
    let check = ["contracts", "check", "--contracts", &file];
    let (before, after) = (service(&["orderId", "customerId"]), service(&["orderId"]));
    with_input(&check, &before).ended(1).said(&["does not exist", "--write"]);

    with_input(&[&check[..], &["--write"]].concat(), &before).ended(0);
    assert_eq!(with_input(&check, &before).ended(0).stdout, "");
    let kept = std::fs::read_to_string(&file).expect("it was written");
    assert!(!kept.contains("An order.") && !kept.contains("convoke"), "{kept}");

    with_input(&check, &after).ended(1).said(&["`orders.placed.v1` no longer has `customerId`", ".v2"]);
    let json = with_input(&[&check[..], &["--output", "json"]].concat(), &after).ended(1).json();
    assert_eq!(json["breaking"].as_array().map(Vec::len), Some(1));

    with_input(&[&check[..], &["--write"]].concat(), &after).ended(0);
    with_input(&check, &before).ended(0).said(&["no breaking changes found", "--write"]);
}

#[test]
fn a_file_that_keeps_no_contracts_is_named() {
    convoke(&["contracts", "check", "--run", "false"])
        .ended(1)
        .said(&["failed to get a description from false"]);
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("a plain path");
    for (content, cause) in
        [(&b""[..], "not a contracts file"), (b"<<<<<<< HEAD", "line 1"), (b"{\"\xE4\"}", "UTF-8")]
    {
        std::fs::write(path, content).expect("it is written");
        let ran = with_input(&["contracts", "check", "--contracts", path], &service(&[]))
            .ended(1)
            .said(&[path, cause]);
        assert!(!ran.stderr.contains("--write"), "that would discard the contracts: {ran:?}");
    }
}

#[test]
fn descriptions_and_contracts_are_read_as_windows_saves_them() {
    let directory = tempfile::tempdir().expect("a directory");
    let [kept, described] =
        ["contracts.json", "service.json"].map(|name| directory.path().join(name).display().to_string());
    let check = ["contracts", "check", "--contracts", &kept];
    with_input(&[&check[..], &["--write"]].concat(), &service(&["größe"])).ended(0);
    let contracts = windows_encodings(&std::fs::read_to_string(&kept).expect("it was written"));
    for (contracts, description) in contracts.iter().zip(windows_encodings(&service(&["größe"]))) {
        std::fs::write(&kept, contracts).expect("it is written");
        std::fs::write(&described, &description).expect("it is written");
        assert_eq!(with_input(&check, &description).ended(0).stdout, "");
        convoke(&["describe", &described]).ended(0).said(&["orders"]);
    }
}

#[test]
fn a_new_required_field_fails_the_check_if_the_service_handles_or_keeps_the_event() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("contracts.json").display().to_string();
    let check = ["contracts", "check", "--contracts", &file];
    with_input(&[&check[..], &["--write"]].concat(), &service(&["orderId"])).ended(0);
    let after = service(&["orderId", "note"]);
    with_input(&check, &after).ended(0);

    let handler = json!({
        "kind": "event", "name": "orders.placed.v1", "handler": "list", "runs": convoke::description::Runs::View,
        "idempotent": false, "message": "OrderPlaced", "at": "main.rs:1",
    });
    for (key, entry) in [("handlers", handler), ("keeps", json!("orders.placed.v1"))] {
        let mut reading: Value = serde_json::from_str(&after).expect("JSON");
        reading[key] = json!([entry]);
        with_input(&check, &reading.to_string()).ended(1).said(&["now requires `note`", "stored"]);
    }
}
