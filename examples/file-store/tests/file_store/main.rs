//! Three real processes on free ports.
#![cfg(unix)]

#[allow(dead_code, reason = "the tests of faults use the rest")]
mod cluster;
mod faults;
mod hostile;
mod losses;
mod requests;

use std::{
    fs,
    io::{Seek, SeekFrom, Write},
    process::Command,
    time::Duration,
};

use cluster::{Cluster, WITHIN, blobs, bytes};
use convoke_testing::eventually_within;

/// The script that drives a cluster with `curl` alone.
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/curl.sh");
const MIB: usize = 1024 * 1024;

#[tokio::test]
async fn curl_sees_what_the_readme_says() {
    let cluster = Cluster::start().await;
    let urls: Vec<_> = cluster.nodes.iter().map(|node| node.url.as_str()).collect();
    let mut script = Command::new(SCRIPT);
    script.env("NODES", urls.join(" "));
    let output =
        tokio::task::spawn_blocking(move || script.output()).await.expect("no panic").expect("it runs");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{said}\n{}", String::from_utf8_lossy(&output.stderr));
    assert!(said.trim_end().ends_with("all is as the README says"), "{said}");
}

#[tokio::test]
async fn a_node_whose_folder_was_emptied_gets_back_its_files_and_its_vote() {
    let mut cluster = Cluster::start().await;
    let files = [("small", bytes(1, 10)), ("large", bytes(2, 3 * MIB + 7))];
    for (id, bytes) in &files {
        cluster.upload(0, &format!("?key={id}"), bytes).await;
    }
    for lost in [0, 2] {
        cluster.nodes[lost].kill();
        fs::remove_dir_all(&cluster.nodes[lost].root).expect("it had a folder");
        cluster.run(lost);
        cluster.leader().await;
        let listed = cluster.list(lost).await;
        assert_eq!(listed.len(), files.len());
        cluster.has_exactly(lost, &listed).await;
    }
    cluster.nodes[1].kill();
    cluster.upload(0, "?key=after", b"two of three go on").await;
    assert_eq!(cluster.get(2, "after").await, (200, b"two of three go on".to_vec()));
}

#[tokio::test]
async fn damaged_bytes_are_never_served_and_soon_replaced() {
    let cluster = Cluster::start().await;
    let content = bytes(3, 2 * MIB + 5);
    cluster.upload(0, "?key=precious", &content).await;
    let listed = cluster.list(0).await;
    for (n, node) in cluster.nodes.iter().enumerate() {
        cluster.has_exactly(n, &listed).await;
        let blob = blobs(&node.root).pop().expect("it has the file");
        for at in [0, MIB as u64 + 3] {
            let mut file = fs::File::options().write(true).open(&blob).expect("it is a file");
            file.seek(SeekFrom::Start(at)).expect("it is as long");
            let flipped = !content[usize::try_from(at).expect("it is small")];
            file.write_all(&[flipped]).expect("it can be written");
        }
        let (status, served) = cluster.get(n, "precious").await;
        assert!(status == 200 && served == content, "node {n}: {status} and {} bytes", served.len());
        // Damaged again, and looked at by nobody.
        fs::File::options()
            .write(true)
            .open(&blob)
            .expect("a file")
            .write_all(&[!content[0]])
            .expect("written");
        cluster.has_exactly(n, &listed).await;
    }
}

#[tokio::test]
async fn without_a_majority_a_node_serves_what_it_has_and_says_so() {
    let mut cluster = Cluster::start().await;
    cluster.upload(0, "?key=known", b"known").await;
    let listed = cluster.list(0).await;
    cluster.has_exactly(2, &listed).await;
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    let url = format!("{}/data/file/known", cluster.nodes[2].url);
    eventually_within(WITHIN, "it says that it may be old", async || {
        let answer = cluster.client.get(&url).send().await.map_err(|error| error.to_string())?;
        let (status, warning) = (answer.status(), answer.headers().contains_key("warning"));
        assert_eq!((status.as_u16(), answer.text().await.expect("a text").as_str()), (200, "known"));
        if warning { Ok(()) } else { Err("no warning".to_owned()) }
    })
    .await;
    assert_eq!(cluster.get(2, "unknown").await.0, 503, "it cannot know that there is none");
    eventually_within(WITHIN, "it takes no file", async || {
        cluster.try_upload(2, "?key=new", b"new").await.is_ok_and(|answer| answer.status() == 503)
    })
    .await;
}

#[tokio::test]
async fn a_leader_that_is_told_to_stop_finishes_its_uploads() {
    let mut cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    let content = bytes(5, 2 * MIB);
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    fs::write(file.path(), &content).expect("it can be written");
    let mut curl = Command::new("curl");
    curl.args([
        "--silent",
        "--show-error",
        "--fail",
        "--limit-rate",
        "800K",
        "--request",
        "POST",
        "--upload-file",
    ]);
    curl.arg(file.path()).arg(format!("{}/data/file?key=slow", cluster.nodes[leader].url));
    let uploading = tokio::task::spawn_blocking(move || curl.output());
    let incoming = cluster.nodes[leader].root.join("incoming");
    eventually_within(WITHIN, "it has begun", async || {
        fs::read_dir(&incoming).is_ok_and(|mut entries| entries.next().is_some())
    })
    .await;
    assert_eq!(cluster.nodes[leader].stop().await, Some(0));
    let output = uploading.await.expect("no panic").expect("curl runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(String::from_utf8_lossy(&output.stdout), "slow");
    assert_eq!(cluster.get((leader + 1) % 3, "slow").await, (200, content));
}

#[tokio::test]
async fn a_full_disk_refuses_files_and_keeps_nothing_of_them() {
    let cluster = Cluster::start_with(&["--disk-free-min", "1000000GiB"]).await;
    let leader = cluster.leader().await;
    let refused = cluster.try_upload(leader, "", &bytes(4, MIB)).await.expect("it answers");
    assert_eq!(refused.status(), 507);
    for n in 0..3 {
        cluster.has_exactly(n, &Default::default()).await;
    }
}

#[tokio::test]
async fn the_end_of_a_lifetime_comes_by_itself_and_takes_the_bytes_from_all_disks() {
    let mut cluster = Cluster::start().await;
    let ttl = Duration::from_secs(4);
    cluster.upload(0, &format!("?key=short&ttl={}", ttl.as_millis()), b"short").await;
    cluster.upload(0, "?key=long", b"long").await;
    let listed = cluster.list(0).await;
    // On a busy machine, the file can expire before the third node has it.
    let is_there =
        async || blobs(&cluster.nodes[2].root).len() == 2 || cluster.get(0, "short").await.0 == 404;
    eventually_within(WITHIN, "the third node has both files", is_there).await;
    // What ends while a node is away does not come back through it.
    cluster.nodes[2].kill();
    eventually_within(WITHIN, "its time is over", async || cluster.get(0, "short").await.0 == 404).await;
    cluster.run(2);
    let rest = listed.into_iter().filter(|file| file.id == "long").collect();
    for n in 0..3 {
        cluster.has_exactly(n, &rest).await;
    }
    assert_eq!(cluster.get(2, "short").await.0, 404);
    assert_eq!(cluster.nodes[2].stop().await, Some(0));
}

#[test]
fn the_standard_variables_are_read() {
    for (name, value, complaint) in [
        ("CONVOKE_LISTEN", "127.0.0.1:2", "--listen 127.0.0.1:2 must match"),
        ("CONVOKE_CLUSTER__SECRET", "", "CONVOKE_CLUSTER__SECRET is empty"),
        ("CONVOKE_LOG", "a=loud", "loud"),
        ("CONVOKE_LOG_FORMAT", "xml", "xml"),
    ] {
        let mut node = Command::new(env!("CARGO_BIN_EXE_file-store"));
        let output =
            node.args(["--peers", "127.0.0.1:1"]).env_clear().env(name, value).output().expect("it runs");
        assert!(String::from_utf8_lossy(&output.stderr).contains(complaint), "{name}: {output:?}");
    }
}
