//! `convoke describe`.

use std::os::unix::fs::PermissionsExt;

use serde_json::{Value, json};

use crate::support::{convoke, with_input};

pub(crate) fn description() -> String {
    let handler = |kind: &str, name: &str, handler: &str, runs: Value, reply: Value| {
        json!({"kind": kind, "name": name, "handler": handler, "runs": runs, "idempotent": kind == "command",
               "message": "orders::PlaceOrder", "reply": reply, "error": reply, "at": "service.rs:1"})
    };
    let schema = |name: &str| json!({"$ref": format!("#/components/schemas/{name}")});
    let messages = json!({
        "orders.place.v1": {"kind": "command", "payload": schema("PlaceOrder")},
        "orders.placed.v1": {"kind": "event", "content_type": "application/json", "payload": schema("OrderPlaced")},
        "orders.shipped.v1": {"kind": "event", "content_type": "application/msgpack"},
    });
    let schemas = json!({"PlaceOrder": {"type": "object"}, "OrderPlaced": {"type": "object"}});
    json!({"format": 2, "service": "orders", "namespace": "convoke", "messages": messages,
           "components": {"schemas": schemas}, "handlers": [
        handler("command", "orders.place.v1", "Orders::place", json!("one-node"), json!("orders::Placed")),
        handler("event", "orders.placed.v1", "Receiver::placed", json!("every-node"), Value::Null),
        handler("event", "orders.placed.v1", "Billing::bill", json!({"group": "billing"}), Value::Null),
    ]})
    .to_string()
}

/// A program that prints this when it is called with these arguments.
fn program(directory: &std::path::Path, arguments: &str, text: &str) -> String {
    let path = directory.join("service");
    let script = format!("#!/bin/sh\n[ \"$*\" = \"{arguments}\" ] || exit 9\ncat <<'END'\n{text}\nEND\n");
    std::fs::write(&path, script).expect("it is written");
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).expect("it can be run");
    path.display().to_string()
}

#[test]
fn a_description_is_read_from_the_input_a_file_or_a_program() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("orders.json");
    std::fs::write(&file, description()).expect("it is written");
    let file = file.display().to_string();
    let piped = with_input(&["describe"], &description()).ended(0);
    let expected = [
        "service orders in namespace convoke",
        "orders.place.v1   Orders::place     one node, once per key",
        "convoke.cmd.orders.place.v1",
        "queue group orders",
        "convoke.evt.*.orders.placed.v1",
        "CONVOKE_EVENTS",
        "orders__group__billing",
        "7 days, 1 GiB",
    ];
    let piped = piped.said(&expected);
    assert!(piped.stdout.lines().all(|line| line.chars().count() <= 80), "{}", piped.stdout);
    assert_eq!(with_input(&["describe", "-"], &description()).ended(0).stdout, piped.stdout);
    assert_eq!(convoke(&["describe", &file]).ended(0).stdout, piped.stdout);
    let asked = program(directory.path(), "describe --output json", &description());
    assert_eq!(convoke(&["describe", "--run", &asked]).ended(0).stdout, piped.stdout);
    let asked = program(directory.path(), "tell --all", &description());
    assert_eq!(convoke(&["describe", "--run", &asked, "--", "tell", "--all"]).ended(0).stdout, piped.stdout);
}

#[test]
fn programs_get_json_in_another_namespace() {
    let ran = with_input(&["describe", "--output", "json", "--namespace", "eu"], &description()).ended(0);
    let json = ran.json();
    assert_eq!(json["handlers"][0]["name"], "orders.place.v1");
    assert_eq!(json["nats"]["subjects"][0]["subject"], "eu.cmd.orders.place.v1");
    assert_eq!(json["nats"]["streams"][0]["name"], "EU_EVENTS");
    // what comes out goes in again
    assert_eq!(with_input(&["describe", "--output", "json"], &ran.stdout).ended(0).json(), json);
}

#[test]
fn asyncapi_tells_a_stranger_where_messages_go_and_what_is_in_them() {
    let api = with_input(&["describe", "--format", "asyncapi", "--namespace", "eu"], &description())
        .ended(0)
        .json();
    assert_eq!(api["asyncapi"], "3.1.0");
    assert_eq!(api["channels"]["orders.place.v1"]["address"], "eu.cmd.orders.place.v1");
    assert_eq!(api["channels"]["orders.placed.v1"]["address"], "eu.evt.{partition}.orders.placed.v1");
    let operations: Vec<_> = api["operations"].as_object().expect("operations").keys().collect();
    let heard = [
        "receive.orders.place.v1",
        "receive.orders.placed.v1",
        "send.orders.placed.v1",
        "send.orders.shipped.v1",
    ];
    assert_eq!(operations, heard);
    let messages = &api["components"]["messages"];
    assert_eq!(messages["orders.placed.v1"]["contentType"], "application/json");
    assert_eq!(messages["orders.place.v1"]["payload"]["$ref"], "#/components/schemas/PlaceOrder");
    assert_eq!(messages["orders.place.v1.reply"]["title"], "Placed");
    check_references(&api, &api);
}

#[test]
fn asyncapi_names_the_headers_of_keys_and_tenants_and_the_subject_of_jobs() {
    let mut described: Value = serde_json::from_str(&description()).expect("it is JSON");
    described["tenant_header"] = "org".into();
    let api = with_input(&["describe", "--format", "asyncapi"], &described.to_string()).ended(0).json();
    let [command, event] =
        ["orders.place.v1", "orders.placed.v1"].map(|name| &api["components"]["messages"][name]["headers"]);
    assert_eq!(command["properties"]["Idempotency-Key"]["type"], "string");
    assert_eq!((&command["required"], &event["required"]), (&json!(["x-org"]), &Value::Null));
    assert_eq!(event["properties"]["x-org"]["type"], "string");
    assert_eq!(api["channels"]["orders.place.v1"]["x-job-address"], "convoke.job.64.orders.place.v1");
}

#[test]
fn the_permissions_of_a_service_follow_its_handlers_and_are_ready_for_the_servers_configuration() {
    let asked = ["describe", "--format", "nats-permissions"];
    let ran = with_input(&asked, &description()).ended(0);
    let expected = [
        "inbox_prefix = \"_INBOX.convoke.orders\"",
        "permissions: {\n  publish: { allow: [\n    \"convoke.>\"\n",
        "\n    \"$JS.API.STREAM.MSG.DELETE.CONVOKE_JOBS\"\n",
        "\n    \"convoke.cmd.orders.place.v1\"\n",
    ];
    let text = ran.said(&expected).stdout;
    for nobodys in ["ADVISORY", "STREAM.DELETE", "STREAM.UPDATE", "orders.placed.v1", "\"convoke.cmd.>\""] {
        assert!(!text.contains(nobodys), "{nobodys}: {text}");
    }
    let json = with_input(&[&asked[..], &["--output", "json"]].concat(), &description()).ended(0).json();
    let subjects = ["publish", "subscribe"].map(|verb| json[verb].as_array().expect("a list").clone());
    assert!(subjects.iter().flatten().all(|subject| text.contains(&subject.to_string())), "{json}");
}

/// Each `$ref` leads somewhere.
fn check_references(whole: &Value, part: &Value) {
    match part {
        Value::Object(fields) => {
            if let Some(reference) = fields.get("$ref") {
                let path = reference.as_str().expect("text").trim_start_matches('#');
                assert!(whole.pointer(path).is_some(), "{reference} leads nowhere");
            }
            fields.values().for_each(|field| check_references(whole, field));
        }
        Value::Array(items) => items.iter().for_each(|item| check_references(whole, item)),
        _ => {}
    }
}

#[test]
fn what_is_no_description_is_told_with_its_source() {
    with_input(&["describe"], "").ended(2).said(&["--run PROGRAM"]);
    with_input(&["describe"], "{}")
        .ended(1)
        .said(&["the standard input is not a service description", "App::describe"]);
    convoke(&["describe", "missing.json"]).ended(1).said(&["missing.json"]);
    convoke(&["describe", "--run", "./no-such-program"])
        .ended(1)
        .said(&["./no-such-program", "cannot be run"]);
    convoke(&["describe", "--run", "false"]).ended(1).said(&["failed to get a description from false"]);
    let endless = convoke(&["describe", "--run", "cat", "--", "/dev/zero"]).ended(1);
    endless.said(&["more than 16777216 bytes"]);
}
