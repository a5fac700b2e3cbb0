//! Where a setting comes from: the flag, else the environment, else the file, else the default.
use std::{io::Write, process::Command, time::Duration};

use clap::Parser;
use convoke::{Profile, config_file::Variables, nats::Auth};
use orders::{
    cli::{Cli, NodeFlags, Run},
    http::Guards,
    settings::{Role, Settings},
};
use tempfile::NamedTempFile;

fn file(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().expect("a temporary file");
    file.write_all(text.as_bytes()).expect("it takes the text");
    file
}

fn load_file(path: &std::path::Path) -> Result<Settings, String> {
    Settings::load(&NodeFlags { config: Some(path.into()), ..NodeFlags::default() }, &Variables::default())
}

fn load(text: &str) -> Result<Settings, String> {
    load_file(file(text).path())
}

/// The settings for a command line whose arguments are separated by spaces.
fn with_flags(arguments: &str, variables: &[(&str, &str)]) -> Settings {
    let cli = Cli::try_parse_from(["orders", "node"].into_iter().chain(arguments.split_whitespace()));
    let Some(Run::Node(flags)) = cli.expect("they are right").command else { panic!("not a node") };
    Settings::load(&flags, &Variables::new(variables.iter().copied())).expect("they can be read")
}

fn shown(settings: &Settings) -> String {
    format!("{settings:?}")
}

#[test]
fn without_anything_the_defaults_hold() {
    let Settings { service, own } = Settings::of(&[]).expect("the defaults are right");
    assert_eq!((&*service.listen, &*service.namespace, own.role), ("127.0.0.1:5001", "convoke", Role::Api));
    let nats = service.nats.expect("NATS is the default");
    assert_eq!(nats.urls, ["nats://127.0.0.1:4222"]);
    assert!(format!("{nats:?}").contains("_INBOX.convoke.orders") && !nats.tls.require, "{nats:?}");
    assert!(service.redis.is_none() && service.database.url.is_none());
    let stop =
        service.http.drain_delay + service.http.drain_timeout + service.config.expect("set").leave_timeout;
    assert!(stop < Duration::from_secs(10), "{stop:?}");
}

#[test]
fn the_file_overrides_the_defaults_and_flags_override_the_file() {
    let file = file(
        "listen = \"127.0.0.1:6001\"\nnode = \"a\"\nrole = \"worker\"\n[nats]\nurl = \"nats://file:4222\"\n",
    );
    let flags = format!("--config {} --node b --nats nats://flag:4222", file.path().display());
    let Settings { service, own } = with_flags(&flags, &[("Nats__Url", "nats://variable:4222")]);
    assert_eq!(
        (&*service.listen, service.node.as_deref(), own.role),
        ("127.0.0.1:6001", Some("b"), Role::Worker)
    );
    assert_eq!(service.nats.expect("it is set").urls, ["nats://flag:4222"]);
}

#[test]
fn every_flag_reaches_its_setting() {
    let settings = with_flags(
        "--listen 0.0.0.0:1 --node n --role worker --profile strict --accept a,b --accept c --namespace ns \
         --nats nats://n:1 --nats-user u --nats-password p --nats-ca na --nats-tls-first --nats-domain hub \
         --nats-storage-max 2GiB --nats-replicas 3 --redis redis://r --redis-ca ra --database postgres://d \
         --tls-cert tc --tls-key tk --bearer-token t --bearer-token-file tf --dashboard-token dt --rate-limit 9 \
         --trusted-proxies 10.0.0.7 --drain-delay 250ms --effects-url http://e --cluster --raft-port 7 \
         --peers n=h:1:2 --raft-state rs --cluster-preset wan --cluster-secret s --admin-listen :2",
        &[],
    );
    let Settings { service, own } = settings;
    assert_eq!(
        (&*service.listen, service.node.as_deref(), &*service.namespace),
        ("0.0.0.0:1", Some("n"), "ns")
    );
    assert_eq!(service.admin_listen.as_deref(), Some("0.0.0.0:2"));
    let (nats, redis) = (service.nats.expect("it is set"), service.redis.expect("it is set"));
    assert_eq!((nats.profile, redis.profile, own.role), (Profile::Strict, Profile::Strict, Role::Worker));
    assert_eq!((&*nats.urls[0], nats.accept.join(" ")), ("nats://n:1", "a b c".to_owned()));
    assert!(matches!(&nats.auth, Auth::UserPassword { user, password } if user == "u" && password == "p"));
    assert_eq!((nats.tls.ca, nats.tls.require, nats.tls.handshake_first), (Some("na".into()), true, true));
    assert_eq!(
        (nats.domain.as_deref(), nats.storage_max, nats.replicas),
        (Some("hub"), Some(2 << 30), Some(3))
    );
    assert_eq!((&*redis.url, redis.tls_ca, &*redis.key_prefix), ("redis://r", Some("ra".into()), "ns"));
    assert_eq!(service.database.url.as_deref(), Some("postgres://d"));
    assert_eq!(service.http.tls, Some(convoke::http::TlsConfig::new("tc", "tk")));
    assert!(service.dashboard_token.is_some() && service.http.drain_delay == Duration::from_millis(250));
    assert_eq!(own.effects_url.as_ref().map(|url| url.expose()), Some("http://e"));
    for part in [
        r#"bearer_token: Some(***), bearer_token_file: Some("tf"), rate_limit: Some(9), trusted_proxies: ["10.0.0.7"]"#,
        r#"enabled: true, raft_port: Some(7), peers: ["n=h:1:2"], state: Some("rs"), preset: Some("wan")"#,
        "secret: Some(***), nats: true",
    ] {
        assert!(format!("{own:?}").contains(part), "{part} is missing in {own:?}");
    }
    let nats = with_flags("--nats-creds c", &[]).service.nats.expect("it is set");
    assert!(matches!(nats.auth, Auth::CredentialsFile(path) if path.as_os_str() == "c"));
}

#[test]
fn ordinary_input_gives_the_same_settings_as_clean_flags() {
    for (flags, variables, clean) in [
        ("--listen :80", &[][..], "--listen 0.0.0.0:80"),
        ("--listen [::]", &[], "--listen [::]:5001"),
        ("", &[("PORT", "80\r")], "--listen 0.0.0.0:80"),
        ("--listen 81", &[("PORT", "80")], "--listen 127.0.0.1:81"),
        ("--drain-delay 1.5s", &[], "--drain-delay 1500ms"),
        ("", &[("ORDERS_NATS__STORAGE_MAX", "64 MiB")], "--nats-storage-max 67108864"),
        ("", &[("ORDERS_HTTP__RATE_LIMIT", "9\r\n")], "--rate-limit 9"),
        ("", &[("ORDERS_CLUSTER__ENABLED", "yes")], "--cluster"),
        ("--cluster", &[("Nats__Url", "nats://a:4222")], "--cluster --nats nats://a:4222"),
        ("", &[("Redis__Connection", "a:6379")], "--redis a:6379"),
    ] {
        assert_eq!(
            shown(&with_flags(flags, variables)),
            shown(&with_flags(clean, &[])),
            "{flags} {variables:?}"
        );
        assert_ne!(shown(&with_flags(clean, &[])), shown(&with_flags("", &[])), "{clean} has no effect");
    }
}

#[test]
fn a_mistake_is_named_with_its_key() {
    for (text, expected) in [
        ("lisen = \"x\"", "`lisen`"),
        ("[nats]\nurll = \"x\"", "`nats.urll`"),
        ("[http]\ntls = true", "`http.tls`"),
        ("[kafka]\nurl = \"x\"", "`kafka`"),
        ("[cluster]\npeer = \"x\"", "`cluster.peer`"),
        ("listen = \"a b\"", "`listen`"),
        ("role = \"boss\"", "`role`"),
        ("profile = \"safe\"", "`profile`"),
        ("namespace = \"my team\"", "namespace"),
        ("[nats]\nreplicas = \"three\"", "`nats.replicas`"),
        ("[nats]\ncreds = \"C:\\Users\\me\\a.creds\"", "backslash"),
        ("[nats]\ncreds = \"c\"\nuser = \"u\"\npassword = \"p\"", "set only one"),
        ("[http]\nrate_limit = -1", "`http.rate_limit`"),
        ("[http]\ndrain_delay = \"soon\"", "`http.drain_delay`"),
    ] {
        let refused = load(text).expect_err(text);
        assert!(refused.contains(expected), "{text}: {refused}");
    }
}

#[test]
fn a_file_that_is_missing_or_no_toml_is_named() {
    let refused = load_file("missing/orders.toml".as_ref()).expect_err("there is no file");
    assert!(refused.contains("missing/orders.toml"), "{refused}");
    let broken = file("listen = ");
    let refused = load_file(broken.path()).expect_err("it is no TOML");
    assert!(refused.contains(&broken.path().display().to_string()), "{refused}");
}

#[test]
fn the_sample_file_shows_every_key_with_its_default() {
    let sample = include_str!("../../orders.toml");
    let defaults = Settings::of(&[
        ("namespace", "convoke"),
        ("cluster.state", "raft-state"),
        ("cluster.preset", "default"),
    ]);
    assert_eq!(shown(&load(sample).expect("the sample is right")), shown(&defaults.expect("they are right")));
    let lines = sample.lines().map(|line| line.strip_prefix("# ").unwrap_or(line));
    let set: Vec<_> = lines.filter(|line| line.starts_with('[') || line.contains(" = ")).collect();
    for left_out in [&["creds"][..], &["user", "password"]] {
        let lines = set.iter().copied().filter(|line| !left_out.iter().any(|key| line.starts_with(key)));
        load(&lines.collect::<Vec<_>>().join("\n")).expect("every key in it is known");
    }
}

#[test]
fn secrets_are_not_shown() {
    let text = "effects_url = \"http://u:hunter2@h\"\n[nats]\nurl = \"nats://u:hunter2,x@h\"\nuser = \"u\"\npassword = \"hunter2\"\n\
        [redis]\nurl = \"redis://:hunter2@h\"\n[database]\nurl = \"postgres://u:hunter2@h\"\n\
        [http]\nbearer_token = \"hunter2\"\ndashboard_token = \"hunter2\"\n[cluster]\nsecret = \"hunter2\"";
    let shown = format!(
        "{:?} {:?}",
        load(text).expect("it is right"),
        NodeFlags::of(&[("nats.password", "hunter2")])
    );
    assert!(!shown.contains("hunter2"), "{shown}");
}

#[test]
fn a_secret_without_quotes_is_named_by_its_file_line_and_key_and_not_shown() {
    for (text, line, key) in [
        ("[nats]\npassword = hunter2", "line 2", "`password`"),
        ("[http]\n\nbearer_token = 8hunter2", "line 3", "`bearer_token`"),
        ("[redis]\nurl = redis://:hunter2@h", "line 2", "`url`"),
        ("[database]\nurl = postgres://u:hunter2@h", "line 2", "`url`"),
        ("[nats]\npassword = \"hunter2", "line 2", "`password`"),
        ("hunter2=", "line 1", ""),
        ("[http]\nbearer_token = { hunter2 = 1 }", "", "`http.bearer_token`"),
        ("[redis]\nfsync_confirmed = \"hunter2\"", "", "`redis.fsync_confirmed`"),
    ] {
        let file = file(text);
        let refused = load_file(file.path()).expect_err("it is wrong");
        for part in [&*file.path().display().to_string(), line, key] {
            assert!(refused.contains(part), "{text}: {refused}");
        }
        assert!(!refused.contains("hunter2"), "{text}: {refused}");
    }
}

#[test]
fn the_tokens_of_the_file_and_the_flag_are_all_valid() {
    let bearer = |text: &str| {
        let tokens = file(text);
        let flags = format!("--bearer-token zero --bearer-token-file {}", tokens.path().display());
        Guards::of(&with_flags(&flags, &[]).own).map(|guards| format!("{:?}", guards.bearer))
    };
    assert!(bearer("\u{feff}one\r\n\n two \n").expect("they are tokens").contains("tokens: 3"));
    let refused = bearer("\n").expect_err("a file without tokens protects nothing");
    assert!(refused.to_string().contains("no token"), "{refused}");
}

#[test]
fn variables_are_read_as_deployment_tools_write_them() {
    let complaint = |name: &str, value: &str| {
        let mut program = Command::new(env!("CARGO_BIN_EXE_orders"));
        // The token file is read after all settings, and ends the start before anything is connected.
        program.args(["node", "--bearer-token-file", "missing.txt"]).env_clear().env(name, value);
        String::from_utf8(program.output().expect("it runs").stderr).expect("text")
    };
    for (name, value, expected) in [
        ("REDIS_URL", "", "missing.txt"),
        ("ORDERS_CONFIG", "", "missing.txt"),
        ("ORDERS_PROFILE", "", "missing.txt"),
        ("ORDERS_RATE_LIMIT", "9\r", "missing.txt"),
        ("ORDERS_NAMESPACE", "shop\r\n", "missing.txt"),
        ("ORDERS_ROLE", "Worker", "missing.txt"),
        ("ORDERS_LOG_FORMAT", "JSON", "missing.txt"),
        ("ORDERS_NATS_TLS_FIRST", "yes", "missing.txt"),
        ("ORDERS_BEARER_TOKEN", "", "ORDERS_BEARER_TOKEN is empty"),
        ("ORDERS_CLUSTER_SECRET", "\r", "ORDERS_CLUSTER_SECRET is empty"),
        ("ORDERS_EFFECTS_URL", "ftp://u:hunter2@x", "effects URL"),
    ] {
        let said = complaint(name, value);
        assert!(said.contains(expected) && !said.contains("hunter2"), "{name}={value:?}: {said}");
    }
}

/// The program's complaint about the NATS address it was given last.
fn complaint(file: Option<&str>, environment: Option<&str>, flag: Option<&str>) -> String {
    let file = file.map(|url| self::file(&format!("[nats]\nurl = \"{url}\"\n")));
    let mut program = Command::new(env!("CARGO_BIN_EXE_orders"));
    program
        .args(["node", "--listen", "127.0.0.1:0"])
        .env_remove("NATS_URL")
        .env_remove("REDIS_URL")
        .env_remove("DATABASE_URL");
    if let Some(file) = &file {
        program.arg("--config").arg(file.path());
    }
    if let Some(url) = environment {
        program.env("NATS_URL", url);
    }
    if let Some(url) = flag {
        program.args(["--nats", url]);
    }
    let output = program.output().expect("it runs");
    assert_eq!(output.status.code(), Some(1));
    String::from_utf8(output.stderr).expect("text")
}

#[test]
fn the_environment_overrides_the_file_and_flags_override_both() {
    let (file, environment, flag) = ("bad://file", "bad://environment", "bad://flag");
    assert!(complaint(Some(file), None, None).contains(file));
    assert!(complaint(Some(file), Some(environment), None).contains(environment));
    assert!(complaint(Some(file), Some(environment), Some(flag)).contains(flag));
}
