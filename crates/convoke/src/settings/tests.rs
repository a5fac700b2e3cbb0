use std::time::Duration;

use super::*;

/// What is read from a file, with variables, of a program that names NATS itself.
fn load(file: &str, variables: &[(&str, &str)]) -> Result<Settings, String> {
    let written = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(written.path(), file).expect("it is written");
    let path = written.path().to_str().expect("a path in UTF-8");
    let variables = Variables::new([("CONVOKE_CONFIG", path)].into_iter().chain(variables.iter().copied()));
    Settings::read(&variables, &[("namespace", "program"), ("nats.urls", "nats://program")])
}

fn loaded(file: &str, variables: &[(&str, &str)]) -> Settings {
    load(file, variables).expect("it can be read")
}

#[test]
fn the_program_speaks_before_the_file_and_the_file_before_the_variables() {
    let urls = |settings: Settings| settings.nats.expect("the program names it").urls;
    assert_eq!(urls(loaded("", &[])), ["nats://program"]);
    assert_eq!(urls(loaded("[nats]\nack_wait = \"3s\"", &[])), ["nats://program"]);
    assert_eq!(urls(loaded("nats.urls = [\"nats://file\"]", &[])), ["nats://file"]);
    let variables = [("NATS_URL", "nats://a,nats://b"), ("CONVOKE_NAMESPACE", "")];
    let settings = loaded("namespace = \"file\"\nnats.urls = [\"nats://file\"]", &variables);
    assert_eq!(settings.namespace, "file", "an empty variable is none");
    assert_eq!(loaded("config.namespace = \"table\"", &[]).namespace, "table");
    assert_eq!(urls(settings), ["nats://a", "nats://b"]);
}

#[test]
fn what_a_table_leaves_out_has_its_default() {
    let settings = loaded("[http]\nconnections_max = 7\n[redis]\ncommand_timeout = \"2s\"", &[]);
    assert_eq!((settings.http.connections_max, settings.http.drain_delay), (7, Duration::from_secs(1)));
    let redis = settings.redis.expect("the file speaks of it");
    assert_eq!((&*redis.key_prefix, &*redis.url), ("program", "redis://127.0.0.1:6379"));
    let of_variable = loaded("", &[("REDIS_URL", "redis://x")]).redis.expect("a variable names it");
    assert_eq!((&*of_variable.key_prefix, &*of_variable.url), ("program", "redis://x"));
}

#[test]
fn one_profile_holds_for_all_servers_unless_their_tables_have_their_own() {
    let profiles = |file: &str, variables: &[(&str, &str)]| {
        let settings = loaded(&format!("{file}\nredis.url = \"redis://x\""), variables);
        (settings.profile, settings.nats.map(|nats| nats.profile), settings.redis.map(|redis| redis.profile))
    };
    let all = |profile| (profile, Some(profile), Some(profile));
    assert_eq!(profiles("profile = \"ha\"", &[]), all(Profile::Ha));
    assert_eq!(profiles("profile = \"ha\"", &[("CONVOKE_PROFILE", "strict")]), all(Profile::Strict));
    let own = (Profile::Fast, Some(Profile::Fast), Some(Profile::Strict));
    assert_eq!(profiles("redis.profile = \"strict\"", &[]), own);
}

#[test]
fn variables_add_to_the_nats_table_and_accepted_findings_reach_every_server() {
    let variables = [
        ("CONVOKE_ACCEPT", "a, b"),
        ("CONVOKE_NATS_CA", "ca.pem"),
        ("CONVOKE_NATS_DOMAIN", "hub"),
        ("CONVOKE_NATS_STORAGE_MAX", "2GiB"),
        ("CONVOKE_NATS_TLS_FIRST", "true"),
        ("REDIS_URL", "redis://x"),
    ];
    let settings = loaded("nats.accept = [\"own\"]\nnats.tls.cert = \"node.pem\"", &variables);
    let nats = settings.nats.expect("the file speaks of it");
    assert_eq!(nats.accept, ["own", "a", "b"]);
    assert_eq!(settings.redis.expect("a variable names it").accept, ["a", "b"]);
    assert_eq!((nats.domain.as_deref(), nats.storage_max), (Some("hub"), Some(2 << 30)));
    assert!(nats.tls.handshake_first && nats.tls.require && nats.tls.cert.is_some(), "{:?}", nats.tls);
}

#[test]
fn what_cannot_be_used_is_named() {
    for (file, variables, expected) in [
        ("nats.urlz = 1", &[][..], "unknown key `nats.urlz`"),
        ("", &[("CONVOKE_REDIS_CA", "ca.pem")], "set REDIS_URL as well"),
        ("", &[("CONVOKE_NATS_TLS_FIRST", "maybe")], "`true` or `false`"),
        ("", &[("CONVOKE_DASHBOARD_TOKEN", "")], "CONVOKE_DASHBOARD_TOKEN is empty"),
        ("", &[("CONVOKE_HTTP__DRAIN_DELAI", "1s")], "CONVOKE_HTTP__DRAIN_DELAI"),
        ("", &[("CONVOKE_NAMESPACE", "my team")], "namespace"),
        ("", &[("CONVOKE_DATABASE__POOL_SIZE", "0")], "database.pool_size"),
        ("", &[("PORT", "http")], "PORT is invalid"),
        ("", &[("CONVOKE_NATS_STORAGE_MAX", "lots")], "nats.storage_max"),
        ("", &[("CONVOKE_NATS_USER", "me")], "CONVOKE_NATS_PASSWORD"),
        ("", &[("CONVOKE_DASHBOARD_TOKEN", "two words")], "without spaces"),
    ] {
        let error = load(file, variables).expect_err("it cannot be used");
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn ordinary_variables_give_the_same_settings_as_clean_ones() {
    let clean = |name: &str, value: &str| format!("{:?}", loaded("", &[(name, value)]));
    for ((name, value), (clean_name, clean_value)) in [
        (("CONVOKE_NODE", "n1\r\n"), ("CONVOKE_NODE", "n1")),
        (("CONVOKE_NAMESPACE", "2026\r"), ("CONVOKE_NAMESPACE", "2026")),
        (("CONVOKE_PROFILE", "HA "), ("CONVOKE_PROFILE", "ha")),
        (("CONVOKE_LISTEN", ":9000"), ("CONVOKE_LISTEN", "0.0.0.0:9000")),
        (("CONVOKE_LISTEN", "9000"), ("CONVOKE_LISTEN", "127.0.0.1:9000")),
        (("CONVOKE_LISTEN", "[::]"), ("CONVOKE_LISTEN", "[::]:8080")),
        (("PORT", "9000\r"), ("CONVOKE_LISTEN", "0.0.0.0:9000")),
        (("CONVOKE_NATS_TLS_FIRST", "yes"), ("CONVOKE_NATS__TLS__HANDSHAKE_FIRST", "true")),
        (("CONVOKE_HTTP__DRAIN_DELAY", "1m30s"), ("CONVOKE_HTTP__DRAIN_DELAY", "90s")),
        (("CONVOKE_HTTP__BODY_BYTES_MAX", "2 MiB"), ("CONVOKE_HTTP__BODY_BYTES_MAX", "2097152")),
        (("Nats__Url", "nats://a:4222"), ("NATS_URL", "nats://a:4222")),
        (("CONVOKE_NATS__URLS__0", "nats://a:4222"), ("NATS_URL", "nats://a:4222")),
        (("Redis__Connection", "a:6379"), ("REDIS_URL", "a:6379")),
    ] {
        assert_eq!(clean(name, value), clean(clean_name, clean_value), "{name}={value:?}");
        assert_ne!(clean(name, value), format!("{:?}", loaded("", &[])), "{name}={value:?} has no effect");
    }
}

#[test]
fn empty_variables_and_those_of_other_programs_change_nothing() {
    let unset = format!("{:?}", loaded("", &[]));
    let ours = NAMED
        .iter()
        .map(|(name, _)| *name)
        .chain(APART)
        .chain(UNPREFIXED)
        .chain(["PORT", "CONVOKE_HTTP__TLS"]);
    for name in ours.filter(|name| !name.ends_with("TOKEN") && !name.ends_with("PASSWORD")) {
        assert_eq!(format!("{:?}", loaded("", &[(name, "\r")])), unset, "{name}");
    }
    for name in [
        "REDIS__HOST",
        "REDIS__URL",
        "DATABASE__HOST",
        "HTTP__PORT",
        "CONVOKE_DATABASE",
        "CONVOKE_CLUSTER__NAME",
    ] {
        assert_eq!(format!("{:?}", loaded("", &[(name, "x")])), unset, "{name}");
    }
}

#[test]
fn port_is_used_only_if_nothing_else_names_an_address() {
    let listen = |variables: &[(&str, &str)], program: &[(&str, &str)]| {
        Settings::read(&Variables::new(variables.iter().copied()), program).expect("it can be read").listen
    };
    assert_eq!(listen(&[("PORT", "1"), ("CONVOKE_LISTEN", "[::1]:2")], &[]), "[::1]:2");
    assert_eq!(listen(&[("PORT", "tcp://x")], &[("listen", "0.0.0.0:3")]), "0.0.0.0:3");
    assert_eq!(listen(&[("CONVOKE_LISTEN", "4")], &[("listen", "0.0.0.0:3")]), "0.0.0.0:4");
    assert_eq!(loaded("listen = 5", &[("PORT", "1")]).listen, "127.0.0.1:5");
}

#[test]
fn files_in_each_format_give_the_same_settings() {
    let folder = tempfile::tempdir().expect("a folder");
    let read = |name: &str, text: &str| {
        let file = folder.path().join(name);
        std::fs::write(&file, text).expect("it is written");
        format!("{:?}", Settings::read(&Variables::new([("CONVOKE_CONFIG", file)]), &[]).expect(name))
    };
    let clean = read("a.toml", "nats.urls = [\"nats://a:4222\"]\nredis.url = \"localhost:6379\"");
    for (name, text) in [
        (
            "appsettings.json",
            r#"{"Nats": {"Url": "nats://a:4222"}, "Redis": {"Connection": "localhost:6379"}}"#,
        ),
        ("a.YAML", "node:\r\nnats:\r\n  url: nats://a:4222\r\nredis:\r\n  url: localhost:6379\r\n"),
        ("b.toml", "\u{feff}[nats]\r\nurls = 'nats://a:4222'\r\n[redis]\r\nurl = 'localhost:6379'\r\n"),
    ] {
        assert_eq!(read(name, text), clean, "{name}");
    }
}

#[test]
fn no_secret_is_shown_wherever_it_is_put() {
    let names =
        NAMED.iter().map(|(name, _)| *name).filter(|name| name.ends_with("URL") || name.ends_with("TOKEN"));
    let names: Vec<_> =
        names.chain(UNPREFIXED).chain(["CONVOKE_NATS_PASSWORD", "CONVOKE_NATS__AUTH__TOKEN"]).collect();
    for secret in
        ["hunter2", "hunter2,x", "x,hunter2", "x@hunter2", "x hunter2", "x/hunter2", "\"hunter2", "[hunter2]"]
    {
        let url = format!("nats://app:{secret}@host");
        let mut results: Vec<_> =
            ["nats.url", "redis.url", "database.url", "dashboard_token", "nats.auth.token", "nats.pasword"]
                .iter()
                .flat_map(|key| [format!("{key} = '{url}'"), format!("{key} = {url}")])
                .map(|file| load(&file, &[]))
                .collect();
        results.extend(names.iter().map(|name| load("", &[(name, &url)])));
        for result in results {
            assert!(!format!("{result:?}").contains("hunter2"), "{secret}: {result:?}");
        }
    }
}

/// An app whose code has changed three settings.
fn app() -> App {
    let mut config = Config::default();
    (config.attempts_max, config.concurrency, config.limits.depth_max) = (50, 8, 16);
    App::new("shop").config(config)
}

/// The configuration with which the app's node would run.
fn applied(settings: &Settings, app: App) -> Config {
    settings.apply_to(app).config_mut().clone()
}

#[test]
fn a_key_of_a_file_or_a_variable_leaves_the_other_settings_of_the_code() {
    let variables = [("CONVOKE_CONFIG__HANDLER_TIMEOUT", "20s"), ("CONVOKE_CONFIG__LIMITS__ITEMS_MAX", "9")];
    let config = applied(&loaded("config.Concurrency = 256", &variables), app());
    assert_eq!((config.handler_timeout, config.limits.items_max), (Duration::from_secs(20), 9));
    assert_eq!(config.concurrency, 256, "the default is a value like any other");
    assert_eq!((config.attempts_max, config.limits.depth_max, &*config.namespace), (50, 16, "program"));
}

#[test]
fn a_key_that_is_set_to_its_old_default_overrides_the_edition() {
    let settings = loaded("", &[("CONVOKE_CONFIG__ATTEMPTS_MAX", "5")]);
    let read = || settings.config.clone().expect("a variable names it");
    for config in [
        applied(&settings, App::new("shop").edition(2027)),
        App::new("shop").edition(2027).config(read()).config_mut().clone(),
        App::new("shop").config(read()).edition(2027).config_mut().clone(),
    ] {
        assert_eq!((config.attempts_max, config.leave_timeout), (5, Duration::from_secs(25)));
    }
}

#[test]
fn a_program_can_change_or_replace_the_config_of_its_settings() {
    let mut settings = loaded("config.queue_max = 7", &[]);
    settings.config.as_mut().expect("the file names it").concurrency = 3;
    let config = applied(&settings, app());
    assert_eq!((config.queue_max, config.concurrency, config.attempts_max), (7, 3, 50));
    settings.config = Some(Config::default());
    assert_eq!(applied(&settings, app()).attempts_max, 5);
}

#[test]
fn a_variable_overrides_a_key_that_the_file_has_under_its_former_name() {
    let settings =
        loaded("stores.marks_bytes_max = \"100MiB\"", &[("CONVOKE_STORES__INBOX_BYTES_MAX", "200MiB")]);
    assert_eq!(settings.stores.inbox_bytes_max, 200 << 20);
}
