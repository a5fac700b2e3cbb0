//! Convoke's standard variables, next to the program's own.
use std::{net::TcpListener, process::Command, time::Duration};

use convoke::config_file::Variables;
use convoke_testing::{TestProgram, eventually_within, servers::free_port};
use orders::{
    cli::{Run, with_standard_names},
    settings::Settings,
};

const WITHIN: Duration = Duration::from_secs(60);

fn load(flags: &str, variables: &[(&str, &str)]) -> Result<String, String> {
    let variables = with_standard_names(Variables::new(variables.iter().copied()));
    let run = variables.parse(["orders", "node"].into_iter().chain(flags.split_whitespace()));
    let Run::Node(flags) = run.map_err(|error| error.to_string())? else { panic!("not a node") };
    Settings::load(&flags, &variables).map(|settings| format!("{settings:?}"))
}

#[test]
fn a_standard_variable_works_like_its_flag() {
    for (name, value, flag) in [
        ("CONVOKE_NODE", "a", "--node a"),
        ("CONVOKE_NAMESPACE", "eu", "--namespace eu"),
        ("CONVOKE_LISTEN", ":80", "--listen :80"),
        ("CONVOKE_PROFILE", "ha", "--profile ha"),
        ("CONVOKE_NATS_TLS_FIRST", "yes", "--nats-tls-first"),
        ("CONVOKE_HTTP__DRAIN_DELAY", "3s", "--drain-delay 3s"),
    ] {
        assert_eq!(load("", &[(name, value)]).expect(name), load(flag, &[]).expect(flag));
    }
    assert!(load("", &[("CONVOKE_NATS_INBOX_PREFIX", "_MINE")]).expect("it is valid").contains("_MINE"));
}

#[test]
fn flags_and_the_programs_own_variables_win() {
    assert_eq!(load("--node a", &[("CONVOKE_NODE", "b")]), load("--node a", &[]));
    let both = [("ORDERS_HTTP__DRAIN_DELAY", "2s"), ("CONVOKE_HTTP__DRAIN_DELAY", "3s")];
    assert_eq!(load("", &both), load("--drain-delay 2s", &[]));
}

#[test]
fn an_error_names_the_variable_that_was_set() {
    for (name, value) in [("CONVOKE_DASHBOARD_TOKEN", ""), ("CONVOKE_HTTP__DRAIN_DELAY", "soon")] {
        let error = load("", &[(name, value)]).expect_err(name);
        assert!(error.contains(name), "{error}");
    }
}

#[tokio::test]
async fn nodes_form_a_cluster_from_their_endpoints() {
    let folder = tempfile::tempdir().expect("a folder");
    let has_raft_port = |port: &u16| TcpListener::bind(("127.0.0.1", port + 1000)).is_ok();
    let mut ports = (0..100).map(|_| free_port().expect("a free port")).filter(has_raft_port);
    let urls = [(); 2].map(|()| format!("http://127.0.0.1:{}", ports.next().expect("a pair of ports")));
    let nodes = [(0, &["--cluster"][..], "wanted"), (1, &["node", "--cluster"], "")].map(|(n, flags, id)| {
        let mut node = Command::new(env!("CARGO_BIN_EXE_orders"));
        node.args(flags).current_dir(&folder).env_clear().env("CONVOKE_NODE", id);
        node.env("Cluster__LocalNodeEndpoint", &urls[n]).env("Cluster__Members__0", &urls[1 - n]);
        node.env("Cluster__PersistentStatePath", "kept").env("Cluster__ElectionTimeout", "00:00:01");
        TestProgram::start(node)
    });
    nodes[0].prints("wanted listens on", WITHIN).await;
    for url in &urls {
        // Only the leader can reply that there is no such order, so one of the two requests is forwarded.
        let url = format!("{url}/orders/{}/shipping-number", uuid::Uuid::now_v7());
        let ask =
            async || reqwest::Client::new().post(&url).send().await.is_ok_and(|reply| reply.status() == 404);
        eventually_within(WITHIN, "the leader replies", ask).await;
    }
    assert!(folder.path().join("kept").is_dir());
}
