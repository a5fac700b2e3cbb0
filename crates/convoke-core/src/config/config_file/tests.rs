use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use proptest::{prelude::*, test_runner::RngSeed};
use serde::Deserialize;

use super::{Reader, SecretText, Variables, check_namespace};
use crate::config::profile::Profile;

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Settings {
    name: String,
    profile: Profile,
    data_dir: PathBuf,
    auth_token: Option<SecretText>,
    server: Server,
    labels: BTreeMap<String, String>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Server {
    urls: Vec<String>,
    tls: bool,
    port: u16,
    body_bytes_max: u64,
    #[serde(with = "crate::base::duration")]
    drain_delay: Duration,
    login: Option<Login>,
}

#[derive(Debug, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Login {
    Token(SecretText),
    User { name: String, password: SecretText },
}

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn reader(file: &str, content: impl AsRef<[u8]>, variables: Pairs<'_>) -> Reader<Settings> {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join(file);
    std::fs::write(&path, content).expect("it is written");
    let reader = Reader::new(&Variables::new(variables.iter().copied())).file(Some(path)).prefix("APP_");
    reader
        .variable("AUTH_TOKEN", "auth_token")
        .variable("URL", "server.urls")
        .alias("server.url", "server.urls")
}

fn clean() -> Result<Settings, String> {
    let server = Server {
        urls: vec!["a:1".into(), "b:2".into()],
        tls: true,
        port: 80,
        body_bytes_max: 64 << 20,
        drain_delay: Duration::from_millis(1500),
        login: None,
    };
    Ok(Settings { name: "2026".into(), profile: Profile::Ha, server, ..Settings::default() })
}

const TOML: &str = "name = 2026\nprofile = 'HA'\n[server]\nurls = ['a:1', 'b:2']\ntls = 'yes'\nport = '80'\n\
                    body_bytes_max = '64 MiB'\ndrain_delay = 1.5\n";
const YAML: &str = "# A comment\nname: 2026\nprofile: ha\nauth_token:\ndata_dir: ~\nlabels:\nserver:\n  urls: a:1, b:2\n  \
                    tls: yes\n  port: 80\n  body-bytes-max: 64MiB\n  drain_delay: 1.5s\n";
const JSON: &str = "// \"A\n{ /* a\n comment */\n\t\"Name\": \"2026\", \"Profile\": \"Ha\", \"AuthToken\": null,\n\t\"Server\": {\"Url\": [\"a:1\", \"b:2\"], \
                    \"Tls\": true, \"Port\": 80, \"BodyBytesMax\": 67108864, \"DrainDelay\": \"00:00:01.500\"}\n}";

#[test]
fn every_format_name_encoding_and_line_end_gives_the_same_settings() {
    for (files, text) in [
        (["a.toml", "A.TOML", "a"], TOML),
        (["a.yml", "A.YAML", "a.conf"], YAML),
        (["a.json", "A.JSON", "a"], JSON),
    ] {
        for file in files {
            for text in
                [text.to_owned(), format!("\u{feff}{}", text.replace('\n', "\r\n")), text.replace('\n', "\r")]
            {
                let wide: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
                assert_eq!(reader(file, &text, &[]).read(), clean(), "{file}: {text:?}");
                assert_eq!(reader(file, wide, &[]).read(), clean(), "{file} in UTF-16: {text:?}");
            }
        }
    }
}

#[test]
fn a_file_without_settings_gives_the_defaults() {
    for (file, text) in [
        ("a.toml", ""),
        ("a.yaml", ""),
        ("a.yaml", "---\n# nothing\n"),
        ("a.yaml", "server:\n"),
        ("a.json", "{}"),
    ] {
        assert_eq!(reader(file, text, &[]).read(), Ok(Settings::default()), "{file}: {text:?}");
    }
}

#[test]
fn names_keep_their_spelling() {
    for name in [
        "007",
        "1.10",
        "1e5",
        "123e4567",
        "0x1F",
        "no",
        "True",
        "1_000",
        "2026-01-02",
        "99999999999999999999999",
    ] {
        for reader in
            [reader("a.yaml", format!("name: {name}"), &[]), reader("a.toml", "", &[("APP_NAME", name)])]
        {
            assert_eq!(reader.read().map(|settings| settings.name).as_deref(), Ok(name));
        }
    }
    for (file, text) in [("a.json", r#"{"name": "a://b\"//c"} // d"#), ("a.yaml", "{name: 'a://b\"//c'}")] {
        assert_eq!(reader(file, text, &[]).get("name").as_deref(), Some("a://b\"//c"));
    }
    let anchored =
        reader("a.yaml", "labels: {<<: {A: &n 007}, a: '~'}\nname: *n", &[]).read().expect("it is valid");
    assert_eq!((&*anchored.name, &*anchored.labels["A"], &*anchored.labels["a"]), ("007", "007", "~"));
}

#[test]
fn variables_override_any_key() {
    let common = [
        ("APP_NAME", "\"2026\""),
        ("APP_PROFILE", "Ha \r\n"),
        ("APP_DATA_DIR", ""),
        ("APP_SERVER__TLS", "on"),
        ("Server__Port", "1"),
        ("APP_SERVER__PORT", "80\r"),
        ("Server__BodyBytesMax", "64 MiB"),
        ("SERVER__DRAIN_DELAY", "1s500ms"),
        ("NAME", "not ours"),
        ("Other__Token", ""),
    ];
    for urls in [
        &[("URL", "a:1, b:2,\n")][..],
        &[("Server__Url", "a:1,b:2"), ("URL", "")],
        &[("APP_SERVER__URLS", "[\"a:1\", \"b:2\"]")],
        &[("Server__Urls__10", "b:2"), ("Server__Urls__2", "a:1")],
    ] {
        let file = "name = 'file'\n[Server]\nPort = 2\nurls = ['file']";
        assert_eq!(reader("a.toml", file, &[&common, urls].concat()).read(), clean(), "{urls:?}");
    }
}

#[test]
fn each_source_overrides_the_previous_one() {
    let name = |file: &str, variables: Pairs<'_>, flag: Option<&str>| {
        let reader = reader("a.yaml", file, variables).set("name", flag).variable("OWN", "name");
        reader
            .fallback("name", Some("first"))
            .fallback("name", Some("second"))
            .get("name")
            .expect("it is set")
    };
    let both = [("APP_NAME", "rule"), ("OWN", "named")];
    assert_eq!(name("name:", &[], None), "first");
    assert_eq!(name("name: file", &[("OWN", "\r")], None), "file");
    assert_eq!(name("name: file", &both[..1], None), "rule");
    assert_eq!(name("name: file", &both, None), "named");
    assert_eq!(name("name: file", &both, Some("flag")), "flag");

    let variables = [("Server__Login__Token", "t"), ("APP_NAEM", "x")];
    let reader = reader("a.toml", "server.login.user = { name = 'a', password = 'b' }", &variables);
    assert_eq!(reader.read().expect("it is valid").server.login, Some(Login::Token("t".to_owned().into())));
    assert_eq!(reader.unused(), ["APP_NAEM"]);
    assert!(reader.contains("server") && !reader.contains("labels"));
}

#[test]
fn two_structs_can_share_one_file() {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Extra {
        role: String,
        server: BTreeMap<String, u8>,
    }
    let mut reader = reader("a.toml", format!("role = 'file'\n{TOML}weight = 3"), &[("APP_ROLE", "worker")]);
    let extra: Extra = reader.split(&["role", "server.weight"]).read().expect("it is valid");
    assert_eq!((&*extra.role, extra.server["weight"], reader.read()), ("worker", 3, clean()));
    let variables = Variables::new([("A", "1"), ("B", "2")]).only(|name| name == "B");
    assert_eq!(format!("{variables:?}"), r#"{"B"}"#);
}

#[test]
fn invalid_files_are_rejected_with_the_cause() {
    let large = "#".repeat(1024 * 1024 + 1);
    for (file, text, expected) in [
        ("a.toml", "data_dir = \"C:\\Users\\me\"", "line 1: the value of `data_dir` has a backslash"),
        ("a.yaml", "name: a\ndata_dir: \"C:\\Users\\me\"", "line 2: the value of `data_dir` has a backslash"),
        ("a.toml", "data_dir = \"C:\\temp\\new\"", "a backslash starts an escape"),
        ("a.toml", "name = “a”", "typographic quotes"),
        ("a.toml", "name = 1.10", "`name`: expected a string; put the value in quotes"),
        ("a.toml", "name = 'a'\nName = 'b'", "duplicate field `name`"),
        ("a.toml", "server = { url = 'a', urls = ['b'] }", "set only one"),
        ("a.toml", "server.port = 70000", "`server.port`: expected a number from 0 to 65535"),
        ("a.toml", "server.port = '1k'", "`server.port`: expected a whole number"),
        ("a.toml", "server.body_bytes_max = 'lots'", "a size such as"),
        ("a.toml", "server.drain_delay = 'soon'", "a duration such as"),
        ("a.toml", "server = 'a'", "`server`: expected a table"),
        ("a.toml", "profile = 'safe'", "expected one of fast, ha, strict"),
        ("a.toml", "\"\\u001b[2J\" = 1", "unknown key `\\u{1b}"),
        ("a.yaml", "server:\n  prot:", "unknown key `server.prot`"),
        ("a.yaml", "name: a\nname: b", "line 2: duplicate key"),
        ("a.yaml", "server:\n\tport: 1", "line 2 is indented with a tab"),
        ("a.yaml", "name:\u{a0}a\nprofile: ha", "line 1: the value of `name` has a no-break space"),
        ("a.toml", "```toml\nname = 'a'\n```", "line 1 is a Markdown code fence"),
        ("a.json", "// A comment\n{\n\"name\": \"a\",\n}", "line 4 is not valid JSON"),
        ("a.yaml", "server:\n  urls:\n    - a\n\ttls: true", "line 4 is indented with a tab"),
        ("a.yaml", "name:a", "a space after the colon"),
        ("a.yaml", "name: a\n---\nname: b", "a second document"),
        ("a.yaml", &large, "larger than the limit of 1048576 bytes"),
    ] {
        let error = reader(file, text, &[]).read().expect_err(expected);
        assert!(error.contains(expected) && error.contains(file), "{error}\nlacks {expected}");
    }
}

#[test]
fn a_secret_that_yaml_would_drop_is_rejected() {
    for secret in ["!QZX", "!!QZX", "&QZX", "#QZX", "!", "\n    !QZX"] {
        for place in ["auth_token: $", "auth_token: $\nname: a", "server:\n login:\n  'Token': $\n"] {
            let error = reader("a.yaml", place.replace('$', secret), &[]).read().expect_err(secret);
            assert!(error.contains("quotes") && !error.contains("QZX"), "{error}");
        }
    }
    for (text, token) in [
        ("auth_token: '#QZX'", Some("#QZX")),
        ("auth_token: &t QZX", Some("QZX")),
        ("auth_token: \"\" # optional", Some("")),
        ("auth_token: # optional\n#name: a", None),
        ("# auth_token: !old\nauth_token:", None),
    ] {
        let settings = reader("a.yaml", text, &[]).read().expect(text);
        assert_eq!(settings.auth_token.as_ref().map(SecretText::expose), token);
    }
}

#[test]
fn invalid_variables_are_rejected_by_name() {
    for (name, value, expected) in [
        ("AUTH_TOKEN", "", "AUTH_TOKEN is empty"),
        ("Server__Login__Token", "\r\n", "Server__Login__Token is empty"),
        ("APP_SERVER__TLS", "maybe", "`server.tls` (set by APP_SERVER__TLS): expected `true` or `false`"),
        ("APP_SERVER__PROT", "1", "unknown key `server.prot` (set by APP_SERVER__PROT)"),
    ] {
        let error = reader("a.toml", "", &[(name, value)]).read().expect_err(expected);
        assert!(error.contains(expected), "{error}");
    }
    let error = check_namespace("my team\r").expect_err("it has a space");
    assert!(error.contains(r#"the namespace "my team\r""#), "{error}");
}

#[cfg(feature = "clap")]
#[test]
fn command_lines_follow_the_rules_for_variables() {
    #[derive(Debug, Clone, PartialEq, clap::ValueEnum)]
    enum Output {
        Json,
    }
    #[derive(Debug, PartialEq, clap::Parser)]
    enum Cli {
        Node {
            #[arg(long, env = "READER_TEST_DIR")]
            dir: PathBuf,
            #[arg(long, env = "READER_TEST_PORT", default_value_t = 80)]
            port: u16,
            #[arg(long, env = "READER_TEST_TLS")]
            tls: bool,
            #[arg(long, env = "READER_TEST_TOKEN")]
            token: Option<String>,
            #[arg(long, value_enum)]
            output: Output,
        },
    }
    let parse = |token: &str, flags: &[&str]| {
        let variables = [("DIR", "data\r"), ("PORT", ""), ("TLS", "yes"), ("TOKEN", token)];
        let variables = Variables::new(variables.map(|(name, value)| (format!("READER_TEST_{name}"), value)));
        variables
            .parse::<Cli>([&["app", "node", "--output", "JSON"], flags].concat())
            .map_err(|error| error.to_string())
    };
    let node = |dir: &str| Cli::Node {
        dir: dir.into(),
        port: 80,
        tls: true,
        token: Some("hunter2".into()),
        output: Output::Json,
    };
    assert_eq!(parse("hunter2\n", &[]), Ok(node("data")));
    assert_eq!(parse("hunter2\n", &["--dir", "flag", "--tls"]), Ok(node("flag")));
    assert!(parse("", &[]).is_err_and(|error| error.contains("READER_TEST_TOKEN is empty")));
    assert!(
        parse("hunter2\n", &["--help"])
            .is_err_and(|help| help.contains("--token") && !help.contains("hunter2"))
    );
}

/// Files in which `$` stands for a secret, with and without mistakes around it.
const SECRET_PLACES: [(&str, &str); 14] = [
    ("a.toml", "auth_token = \"$\"\nnaem = 1"),
    ("a.toml", "auth_token = '$'"),
    ("a.toml", "auth_token = $"),
    ("a.toml", "auth_token = \"$\nname = 'a'"),
    ("a.toml", "server.login = '$'"),
    ("a.toml", "server.port = '$'"),
    ("a.yaml", "auth_token: $\nnaem: a"),
    ("a.yaml", "name: a\nauth_token:$"),
    ("a.yaml", "auth_token: $\n  name: a"),
    ("a.yaml", "auth_token: $\nauth_token: $"),
    ("a.yaml", "server: {login: {user: {name: a, password: $}}}"),
    ("a.yaml", "server: {drain_delay: '$'}"),
    ("a.json", "{\"AuthToken\": \"$\" \"Name\": 1}"),
    ("a.json", "{\"AuthTokn\": \"$\"}"),
];

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_error_or_debug_output_shows_a_part_of_a_secret(marks in prop::array::uniform3("[!-/:-@\\[-`{-~]?")) {
        // The marker is longer than the random part of a temporary folder's name.
        let secret = format!("{}QZXQZXQ1{}QZXQZXQ2{}", marks[0], marks[1], marks[2]);
        let files = SECRET_PLACES.map(|(file, text)| reader(file, text.replace('$', &secret), &[]));
        let names = ["AUTH_TOKEN", "Server__Login", "Server__Login__Tokn", "APP_SERVER__TLS", "APP_PROFILE"];
        for reader in files.into_iter().chain(names.map(|name| reader("a.toml", "", &[(name, &secret)]))) {
            let shown = format!("{reader:?} {:?} {:?}", reader.read(), Variables::new([("URL", &secret)]));
            prop_assert!(!shown.contains("QZXQZXQ"), "{secret}: {shown}");
        }
    }
}
