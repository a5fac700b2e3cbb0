//! A node that cannot serve says so, and why.

use std::net::TcpListener;

use convoke_testing::eventually_within;

use crate::cluster::{Cluster, WITHIN};

async fn health_is(cluster: &Cluster, n: usize, status: u16, part: &str) {
    eventually_within(WITHIN, &format!("/health is {status} with {part:?}"), async || {
        let health = cluster.ask(n, "/health").await;
        if health.0 == status && health.1.contains(part) { Ok(()) } else { Err(health) }
    })
    .await;
}

#[tokio::test]
async fn health_is_200_only_in_a_cluster_with_a_majority() {
    let mut cluster = Cluster::prepared();
    cluster.run(1);
    health_is(&cluster, 1, 503, "").await;
    cluster.nodes[1].logs(&["WARN", &cluster.nodes[0].url, "refused"]).await;
    cluster.run(0);
    cluster.run(2);
    cluster.all_vote().await;
    health_is(&cluster, 1, 200, "OK").await;
    cluster.nodes[2].kill();
    cluster.put(1, "two", "of three").await;
    health_is(&cluster, 0, 200, "OK").await;
    cluster.nodes[0].kill();
    health_is(&cluster, 1, 503, "leader").await;
    assert_eq!(cluster.ask(1, "/livez").await.0, 200);
}

#[tokio::test]
async fn a_node_without_the_token_does_not_join_and_says_why() {
    let mut cluster = Cluster::single().await;
    cluster.run_changed(1, |node| node.env("AUTH_TOKEN", "another-token"));
    cluster.run_changed(2, |node| node.env_remove("AUTH_TOKEN"));
    for n in [1, 2] {
        let line = cluster.nodes[n].logs(&["token"]).await;
        assert!(!line.contains("another-token"), "{line}");
        assert_ne!(cluster.ask(n, "/health").await.0, 200);
    }
    let (_, members) = cluster.ask(0, "/raft/config").await;
    assert!(
        members.contains("node1") && !members.contains("node2") && !members.contains("node3"),
        "{members}"
    );
}

#[tokio::test]
async fn members_that_have_all_moved_find_each_other_through_the_join_url() {
    let mut cluster = Cluster::start().await;
    cluster.put(0, "kept", "yes").await;
    cluster.move_all();
    for n in 0..3 {
        eventually_within(WITHIN, "the value is served", async || {
            cluster.ask(n, "/kv/kept").await.1 == "yes"
        })
        .await;
    }
}

async fn all_report_three_members_up(cluster: &Cluster) {
    for n in 0..3 {
        eventually_within(WITHIN, "all members are reported as up", async || {
            let (_, members) = cluster.ask(n, "/cluster/members").await;
            if members.matches(r#""health":"up""#).count() == 3 { Ok(()) } else { Err(members) }
        })
        .await;
    }
}

#[tokio::test]
async fn followers_report_health_if_only_clients_can_reach_the_host_in_the_leaders_url() {
    let mut cluster = Cluster::prepared();
    // As with Compose: the port is right, and the node does not listen on that host.
    let run = |cluster: &mut Cluster, n: usize| {
        let url = cluster.nodes[n].url.replace("127.0.0.1", "127.0.0.2");
        cluster.run_changed(n, |node| node.env("MINI_CLOUD_HTTP_URL", url));
    };
    (0..3).for_each(|n| run(&mut cluster, n));
    cluster.all_vote().await;
    // The node at `join_url` must not be the leader.
    cluster.nodes[0].stop().await;
    cluster.another_leads(0).await;
    run(&mut cluster, 0);
    all_report_three_members_up(&cluster).await;
}

#[tokio::test]
async fn followers_report_health_through_the_join_url_if_the_leaders_url_does_not_respond() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", silent.local_addr().expect("it listens"));
    let mut cluster = Cluster::prepared();
    cluster.run_changed(0, |node| node.env("MINI_CLOUD_HTTP_URL", url));
    cluster.run(1);
    cluster.run(2);
    all_report_three_members_up(&cluster).await;
}
