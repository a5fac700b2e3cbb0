//! Three real processes, with the configuration files as they are shipped, on free ports.
#![cfg(unix)]

#[allow(dead_code, reason = "the test of the page uses the rest")]
mod cluster;
mod dashboard;
mod faults;
mod health;
mod hostile;
mod requests;

use std::process::Command;

use cluster::{Cluster, TOKEN, WITHIN};
use convoke_testing::{TestProgram, eventually_within, servers::free_port};

/// The script that drives a cluster with `curl` and `cloudctl` alone.
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/curl.sh");

#[tokio::test]
async fn curl_and_cloudctl_see_what_the_readme_says() {
    let cluster = Cluster::start().await;
    let urls: Vec<_> = cluster.nodes.iter().map(|node| node.url.as_str()).collect();
    let mut script = Command::new(SCRIPT);
    script.env("NODES", urls.join(" ")).env("TOKEN", TOKEN).env("CLOUDCTL", env!("CARGO_BIN_EXE_cloudctl"));
    let output =
        tokio::task::spawn_blocking(move || script.output()).await.expect("no panic").expect("it runs");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
    assert!(said.trim_end().ends_with("all is as the README says"), "{said}");
}

/// The first node founded the cluster, and its file says so still.
#[tokio::test]
async fn a_node_whose_folder_was_emptied_comes_back_by_itself() {
    let mut cluster = Cluster::start().await;
    for lost in [0, 2] {
        cluster.put(1, "before", &lost.to_string()).await;
        cluster.nodes[lost].kill();
        cluster.empty(lost);
        cluster.run(lost);
        cluster.all_vote().await;
        assert_eq!(cluster.get(lost, "before").await.as_deref(), Some(&*lost.to_string()));
    }
    cluster.nodes[1].kill();
    cluster.put(0, "after", "two of three go on").await;
    assert_eq!(cluster.get(2, "after").await.as_deref(), Some("two of three go on"));
}

#[tokio::test]
async fn a_removed_node_says_so_and_comes_back_at_its_next_start() {
    let mut cluster = Cluster::start().await;
    cluster.post(0, "/raft/remove", r#"{"node_id":"node3"}"#).await;
    eventually_within(WITHIN, "it says so", async || {
        let (status, text) = cluster.ask(2, "/health").await;
        if status == 503 && text.contains("removed") { Ok(()) } else { Err(text) }
    })
    .await;
    let (_, status) = cluster.ask(2, "/raft/status").await;
    assert!(status.contains(r#""state":"Removed""#), "{status}");
    assert_eq!(cluster.nodes[2].stop().await, Some(0));
    cluster.run(2);
    cluster.all_vote().await;
}

#[tokio::test]
async fn a_node_waits_for_those_it_is_to_join_and_all_stop_in_order() {
    let mut cluster = Cluster::prepared();
    cluster.run(1);
    cluster.run(2);
    eventually_within(WITHIN, "it waits", async || {
        let (_, status) = cluster.ask(1, "/raft/status").await;
        if status.contains(r#""state":"Waiting""#) { Ok(()) } else { Err(status) }
    })
    .await;
    cluster.run(0);
    cluster.all_vote().await;
    cluster.put(1, "key", "value").await;
    for node in &mut cluster.nodes {
        assert_eq!(node.stop().await, Some(0));
    }
    for n in 0..3 {
        cluster.run(n);
    }
    cluster.all_vote().await;
    assert_eq!(cluster.get(2, "key").await.as_deref(), Some("value"));
}

#[tokio::test]
async fn when_the_majority_is_lost_one_node_founds_the_cluster_anew_and_the_others_join_it() {
    let mut cluster = Cluster::start().await;
    cluster.put(0, "kept", "value").await;
    cluster.nodes[0].kill();
    cluster.run_with(0, &["--recover"]);
    assert_eq!(cluster.nodes[0].ended().await, Some(1), "the others answer");
    for lost in [1, 2] {
        cluster.nodes[lost].kill();
        cluster.empty(lost);
    }
    cluster.run_with(0, &["--recover"]);
    cluster.leader().await;
    assert_eq!(cluster.get(0, "kept").await.as_deref(), Some("value"));
    cluster.run(1);
    cluster.run(2);
    cluster.all_vote().await;
    cluster.put(2, "new", "value").await;
    assert_eq!(cluster.get(1, "new").await.as_deref(), Some("value"));
}

#[test]
fn a_wrong_start_is_one_sentence_and_exit_code_1() {
    let folder = tempfile::tempdir().expect("a directory");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = taken.local_addr().expect("an address").port();
    let file = folder.path().join("node.yaml");
    std::fs::write(&file, format!("node_id: n\nlisten_addr: 127.0.0.1:{port}\nbootstrap: true\n"))
        .expect("written");
    for (file, expected) in [(file, "choose another port"), ("no-such-file.yaml".into(), "no-such-file.yaml")]
    {
        let node =
            Command::new(env!("CARGO_BIN_EXE_node")).arg("-config").arg(file).current_dir(&folder).output();
        let node = node.expect("it runs");
        let said = String::from_utf8_lossy(&node.stderr);
        assert_eq!(node.status.code(), Some(1), "{said}");
        assert!(said.starts_with("node: ") && said.lines().count() == 1 && said.contains(expected), "{said}");
    }
}

#[tokio::test]
async fn the_standard_variables_configure_a_node() {
    let folder = tempfile::tempdir().expect("a folder");
    let [raft, http] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port().expect("a free port")));
    std::fs::write(folder.path().join("n.yaml"), format!("bootstrap: true\nraft_addr: {raft}"))
        .expect("written");
    let mut node = Command::new(env!("CARGO_BIN_EXE_node"));
    node.current_dir(&folder).envs([
        ("CONVOKE_CONFIG", "n.yaml"),
        ("CONVOKE_NODE", "wanted"),
        ("CONVOKE_LISTEN", &http),
    ]);
    let _node = TestProgram::start(node);
    let members = async || reqwest::get(format!("http://{http}/cluster/members")).await?.text().await;
    eventually_within(WITHIN, "it is a member", async || {
        members().await.is_ok_and(|all| all.contains("wanted"))
    })
    .await;
}
