//! What it explains, and what it refuses.

use crate::{
    describe::description,
    support::{convoke, unheard, unread, with_input, with_variables},
};

#[test]
fn help_explains_the_commands_and_the_variables() {
    let help = convoke(&["--help"]).ended(0);
    help.said(&[
        "doctor",
        "describe",
        "send",
        "tail",
        "--nats",
        "NATS_URL",
        "--redis",
        "REDIS_URL",
        "--output",
        "--namespace",
    ]);
    convoke(&["doctor", "--help"]).ended(0).said(&["--fsync-confirmed", "--profile <fast|ha|strict>"]);
    convoke(&["describe", "--help"]).ended(0).said(&["--run", "asyncapi", "orders describe --output json"]);
    let version = concat!("convoke ", env!("CARGO_PKG_VERSION"), " (storage format 7)");
    assert_eq!(convoke(&["--version"]).ended(0).stdout.trim(), version);
}

#[test]
fn what_cannot_work_ends_with_two_and_is_named() {
    convoke(&[]).ended(2);
    convoke(&["doktor"]).ended(2).said(&["doktor"]);
    convoke(&["doctor", "--profile", "safe"]).ended(2).said(&["`fast`, `ha` or `strict`"]);
    convoke(&["doctor", "--output", "xml"]).ended(2).said(&["xml", "text", "json"]);
    convoke(&["doctor", "--nats", "http://x"]).ended(2).said(&["http://x", "nats://127.0.0.1:4222"]);
    convoke(&["doctor", "--redis", "http://x"]).ended(2).said(&["redis://"]);
    convoke(&["doctor", "--redis-ca", "x.pem"]).ended(2).said(&["REDIS_URL"]);
    convoke(&["doctor", "--nats-user", "ann"]).ended(2).said(&["CONVOKE_NATS_PASSWORD"]);
    convoke(&["doctor", "--nats-creds", "missing.creds"]).ended(2).said(&["missing.creds"]);
    convoke(&["doctor", "--namespace", "a.b"]).ended(2).said(&["a.b"]);
    convoke(&["doctor", "--config", "missing.toml"]).ended(2).said(&["missing.toml"]);
}

#[test]
fn blank_variables_are_unset_except_for_secrets_and_line_ends_are_trimmed() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), description()).expect("it is written");
    let describe = |variables: &[(&str, &str)]| {
        with_variables(&["describe", file.path().to_str().expect("a plain path")], variables)
    };
    let plain = describe(&[]).ended(0).stdout;
    for name in [
        "CONVOKE_CONFIG",
        "CONVOKE_PROFILE",
        "CONVOKE_NAMESPACE",
        "CONVOKE_OUTPUT",
        "CONVOKE_NATS_CA",
        "REDIS_URL",
    ] {
        assert_eq!(describe(&[(name, "")]).ended(0).stdout, plain, "{name}");
    }
    let spelled =
        [("CONVOKE_OUTPUT", "JSON\r"), ("CONVOKE_PROFILE", "HA "), ("CONVOKE_NAMESPACE", "shop\r\n")];
    assert_eq!(describe(&spelled).ended(0).json()["namespace"], "shop");
    describe(&[("CONVOKE_NATS_PASSWORD", "")]).ended(2).said(&["CONVOKE_NATS_PASSWORD is empty"]);
}

#[test]
fn a_key_of_the_file_that_nobody_knows_is_named() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "[nats]\nurlz = [\"x\"]\n").expect("it is written");
    let path = file.path().to_str().expect("a plain path");
    convoke(&["doctor", "--config", path]).ended(2).said(&[path, "urlz"]);
}

#[test]
fn a_failure_is_json_for_programs_and_a_sentence_for_people() {
    let ran = convoke(&["doctor", "--output", "json", "--nats", "http://x"]).ended(2);
    assert!(ran.json()["error"].as_str().is_some_and(|error| error.contains("http://x")), "{ran:?}");
    assert!(ran.stderr.starts_with("convoke: ") && ran.stderr.trim_end().lines().count() == 1, "{ran:?}");
}

#[test]
fn it_ends_quietly_when_nobody_reads_on() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), description()).expect("it is written");
    let path = file.path().to_str().expect("a plain path");
    for output in ["text", "json"] {
        let ran = unread(&["describe", path, "--output", output]).ended(0);
        assert_eq!(ran.stderr, "");
        unheard(&["describe", path, "--output", output]).ended(0);
        unheard(&["describe", "missing.json", "--output", output]).ended(1);
    }
    unheard(&["--help"]).ended(0);
}

#[test]
fn nothing_that_is_told_commands_a_terminal() {
    let clears = "\u{9b}2J\u{1b}[2J\u{7f}";
    let handler = serde_json::json!({
        "kind": "command", "name": "orders.place.v1", "handler": clears, "runs": "one-node", "idempotent": true,
        "message": "PlaceOrder", "reply": null, "error": null, "at": "orders.rs:1",
    });
    let description = serde_json::json!({ "format": 2, "service": "orders", "namespace": "eu", "handlers": [handler], "messages": {} });
    for output in ["text", "json"] {
        let told = with_input(&["describe", "--output", output], &description.to_string()).harmless();
        told.ended(0).said(&[r"\u009b2J\u001b[2J\u007f"]);
        let (missing, refused) = (format!("{clears}.json"), ["describe", "--output", output]);
        convoke(&[&refused[..], &[&missing]].concat()).ended(1).harmless().said(&[r"\u009b2J"]);
    }
}

#[test]
fn a_secret_without_quotes_is_named_by_its_file_line_and_key_and_not_shown() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().to_str().expect("a plain path");
    for (text, said) in [
        ("[redis]\nurl = redis://:hunter2@h\n", ["line 2", "`url`"]),
        ("[nats]\nauth = 'hunter2'\n", ["`nats.auth`", ""]),
    ] {
        std::fs::write(file.path(), text).expect("it is written");
        let refused = convoke(&["doctor", "--config", path]).ended(2).said(&[path, said[0], said[1]]);
        assert!(!refused.stderr.contains("hunter2"), "{refused:#?}");
    }
}
