use std::time::{Duration, Instant};

use convoke_axum::ServeConfig;
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

use crate::serve::client::Client;
use crate::serve::server::{PATIENCE, Server};

const SHORT: Duration = Duration::from_millis(300);

/// Ten times what the server under test accepts.
const BODY_BYTES: usize = 10 * 1024 * 1024;

#[tokio::test]
async fn three_hundred_unfinished_heads_are_closed_in_time_while_others_are_served() {
    let server = Server::start(ServeConfig::default().header_timeout(Duration::from_secs(1))).await;
    let mut clients = Vec::new();
    for _ in 0..300 {
        let mut client = Client::connect(server.address).await;
        client.send("GET / HTTP/1.1\r\nhost: a\r\nx-unfinished: ").await;
        clients.push(client);
    }
    let all_sent = Instant::now();
    Client::get(server.address, "/").await.expect_ok("hello");
    let mut closing = JoinSet::new();
    for mut client in clients {
        closing.spawn(async move { client.closed().await });
    }
    Client::get(server.address, "/").await.expect_ok("hello");
    assert_eq!(closing.join_all().await.len(), 300);
    let taken = all_sent.elapsed();
    assert!(taken <= Duration::from_secs(2), "closed after {taken:?}");
    Client::get(server.address, "/").await.expect_ok("hello");
}

#[tokio::test]
async fn a_head_that_trickles_in_is_closed_in_time() {
    let server = Server::start(ServeConfig::default().header_timeout(SHORT)).await;
    let started = Instant::now();
    let mut client = Client::connect(server.address).await;
    client.send("GET / HTTP/1.1\r\nhost: ").await;
    let mut tick = interval(Duration::from_millis(20));
    while client.try_send("a").await.is_ok() {
        assert!(started.elapsed() < PATIENCE, "the server goes on reading");
        tick.tick().await;
    }
    assert!(started.elapsed() >= SHORT);
}

#[tokio::test]
async fn a_second_head_has_the_same_deadline_as_the_first() {
    let config = ServeConfig::default().header_timeout(SHORT).keep_alive_idle(Duration::from_secs(60));
    let server = Server::start(config).await;
    let mut client = Client::connect(server.address).await;
    client.send("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
    client.answer().await.expect_ok("hello");
    let started = Instant::now();
    client.send("GET / HTTP/1.1\r\nhos").await;
    client.closed().await;
    let taken = started.elapsed();
    assert!(taken >= SHORT && taken < SHORT + Duration::from_secs(1), "closed after {taken:?}");
}

#[tokio::test]
async fn an_idle_connection_outlives_the_header_timeout_and_ends_with_its_own() {
    let config = ServeConfig::default()
        .header_timeout(Duration::from_millis(100))
        .keep_alive_idle(Duration::from_millis(600));
    let server = Server::start(config).await;
    let mut client = Client::connect(server.address).await;
    // The server's clock starts when it has written the answer, which may be long before the client reads it.
    let started = Instant::now();
    client.send("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
    client.answer().await.expect_ok("hello");
    client.closed().await;
    let taken = started.elapsed();
    assert!(taken >= Duration::from_millis(600) && taken < Duration::from_millis(1600), "{taken:?}");
}

#[tokio::test]
async fn a_slow_body_is_cut_although_it_never_pauses() {
    for path in ["/echo", "/swallow"] {
        let server = Server::start(ServeConfig::default().body_timeout(SHORT)).await;
        let mut client = Client::connect(server.address).await;
        let started = Instant::now();
        client.send(format!("POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: 10000\r\n\r\n")).await;
        let mut tick = interval(Duration::from_millis(30));
        let answer = loop {
            tokio::select! {
                answer = client.answer() => break answer,
                _ = tick.tick() => {}
            }
            client.send("x").await;
        };
        answer.expect_problem(408);
        let taken = started.elapsed();
        assert!(taken >= SHORT && taken < SHORT + Duration::from_secs(1), "cut after {taken:?}");
    }
}

#[tokio::test]
async fn a_long_body_is_refused_by_its_declared_length() {
    let server = Server::start(ServeConfig::default()).await;
    for path in ["/echo", "/ignore"] {
        let mut client = Client::connect(server.address).await;
        client.send(format!("POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {BODY_BYTES}\r\n\r\n")).await;
        // A client that only listens when it has sent everything must hear the answer too.
        client.send(vec![b'x'; BODY_BYTES]).await;
        let answer = client.answer().await;
        if path == "/ignore" {
            answer.expect_ok("did not look"); // what is not read breaks no limit
        } else {
            answer.expect_problem(413);
        }
        client.closed().await;
    }
    Client::get(server.address, "/").await.expect_ok("hello");
}

#[tokio::test]
async fn a_long_body_in_chunks_is_refused_by_counting() {
    let server = Server::start(ServeConfig::default()).await;
    for path in ["/echo", "/swallow"] {
        let mut client = Client::connect(server.address).await;
        client.send(format!("POST {path} HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n")).await;
        let mut chunk = format!("{:x}\r\n", 64 * 1024).into_bytes();
        chunk.extend(vec![b'x'; 64 * 1024]);
        chunk.extend(b"\r\n");
        for _ in 0..BODY_BYTES / (64 * 1024) {
            client.send(&chunk).await;
        }
        client.send("0\r\n\r\n").await;
        client.answer().await.expect_problem(413);
        client.closed().await;
    }
    Client::get(server.address, "/").await.expect_ok("hello");
}

#[tokio::test]
async fn a_body_up_to_the_limit_arrives_whole_also_beyond_two_megabytes() {
    let server = Server::start(ServeConfig::default().body_bytes_max(3_000_000)).await;
    let mut client = Client::connect(server.address).await;
    client.send("POST /echo HTTP/1.1\r\nhost: a\r\ncontent-length: 3000000\r\n\r\n").await;
    client.send(vec![b'x'; 3_000_000]).await;
    let answer = client.answer().await;
    assert_eq!((answer.status, answer.body.len()), (200, 3_000_000));
}

#[tokio::test]
async fn a_body_nobody_reads_keeps_no_connection() {
    let server = Server::start(ServeConfig::default()).await;
    let mut client = Client::connect(server.address).await;
    client.send("POST /ignore HTTP/1.1\r\nhost: a\r\ncontent-length: 900000\r\n\r\n").await;
    client.answer().await.expect_ok("did not look");
    client.closed().await;
}

#[tokio::test]
async fn too_many_or_too_long_header_lines_are_refused() {
    let server = Server::start(ServeConfig::default().headers_max(8).header_bytes_max(2048)).await;
    let many = "x-a: b\r\n".repeat(9);
    let long = format!("x-a: {}\r\n", "b".repeat(3000));
    for lines in [many, long] {
        let mut client = Client::connect(server.address).await;
        client.send(format!("GET / HTTP/1.1\r\n{lines}\r\n")).await;
        assert_eq!(client.answer().await.status, 431);
        client.closed().await;
    }
    Client::get(server.address, "/").await.expect_ok("hello");
}

#[tokio::test]
async fn one_connection_too_many_gets_the_place_of_the_one_that_waited_for_longest() {
    let server = Server::start(ServeConfig::default().connections_max(3)).await;
    let mut running = Client::connect(server.address).await;
    running.send("GET /wait HTTP/1.1\r\nhost: a\r\n\r\n").await;
    timeout(PATIENCE, server.shared.entered.notified()).await.expect("its handler runs");
    let mut others = Vec::new();
    for begun in ["", "POST /echo HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\nhalf"] {
        let mut client = Client::connect(server.address).await;
        client.send(format!("GET / HTTP/1.1\r\nhost: a\r\n\r\n{begun}")).await;
        client.answer().await.expect_ok("hello");
        others.push(client);
    }
    let mut kept = Vec::new();
    for mut waited in others {
        let mut new = Client::connect(server.address).await;
        new.send("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
        new.answer().await.expect_ok("hello");
        waited.closed().await;
        kept.push(new);
    }
    server.shared.leave.notify_one();
    running.answer().await.expect_ok("waited");
}

#[tokio::test]
async fn health_is_answered_while_handlers_run_for_all_connections() {
    let server = Server::start(ServeConfig::default().connections_max(1)).await;
    let mut running = Client::connect(server.address).await;
    running.send("GET /wait HTTP/1.1\r\nhost: a\r\n\r\n").await;
    timeout(PATIENCE, server.shared.entered.notified()).await.expect("its handler runs");
    let mut silent = Vec::new();
    for _ in 0..20 {
        silent.push(Client::connect(server.address).await);
        let answer = Client::get(server.address, "/livez").await;
        answer.expect_ok("alive");
        assert!(answer.head.contains("connection: close"), "{}", answer.head);
    }
    Client::get(server.address, "/").await.expect_problem(503);
    server.shared.leave.notify_one();
    running.answer().await.expect_ok("waited");
}

#[tokio::test]
async fn unfinished_bodies_have_a_bound_together_and_the_ones_that_stand_still_make_room() {
    let config = ServeConfig::default().body_bytes_max(100_000).bodies_bytes_max(200_000);
    let server = Server::start(config.body_timeout(PATIENCE * 6)).await;
    let head = "POST /echo HTTP/1.1\r\nhost: a\r\ncontent-length: 100000\r\n\r\n";
    let mut closing = JoinSet::new();
    for _ in 0..10 {
        let mut client = Client::connect(server.address).await;
        client.send(head).await;
        let _ = client.try_send(vec![b'x'; 50_000]).await; // it may have to make room already
        closing.spawn(async move { client.closed().await });
    }
    for _ in 0..6 {
        closing.join_next().await.expect("there are ten").expect("no more than four halves fit");
    }
    let mut whole = Client::connect(server.address).await;
    whole.send(head).await;
    whole.send(vec![b'x'; 100_000]).await;
    assert_eq!(whole.answer().await.body.len(), 100_000);
}

/// The limit on open files belongs to a process, so this test runs itself again in one of its own.
#[cfg(unix)]
#[tokio::test]
async fn a_server_out_of_file_descriptors_serves_again_when_some_are_free() {
    const WITHIN: &str = "CONVOKE_TEST_FEW_FILES";
    if std::env::var_os(WITHIN).is_some() {
        return exhaust_file_descriptors().await;
    }
    let status = tokio::process::Command::new("sh")
        .args(["-c", "ulimit -n 64 && exec \"$0\" \"$@\""])
        .arg(std::env::current_exe().expect("a test knows its own program"))
        .args(["--exact", "serve::limits::a_server_out_of_file_descriptors_serves_again_when_some_are_free"])
        .env(WITHIN, "1")
        .status()
        .await
        .expect("there is a shell");
    assert!(status.success(), "the test in its own process failed");
}

#[cfg(unix)]
async fn exhaust_file_descriptors() {
    let server = Server::start(ServeConfig::default()).await;
    let mut held = Vec::new();
    // Both ends are in this process: when no further socket can be made, none can be accepted either.
    while let Ok(stream) = tokio::net::TcpStream::connect(server.address).await {
        held.push(stream);
        assert!(held.len() < 64, "the limit on open files does not hold");
    }
    drop(held);
    Client::get(server.address, "/").await.expect_ok("hello");
}

#[tokio::test]
async fn a_handler_that_takes_too_long_is_answered_504() {
    let server = Server::start(ServeConfig::default().request_timeout(SHORT)).await;
    let mut client = Client::connect(server.address).await;
    client.send("GET /wait HTTP/1.1\r\nhost: a\r\n\r\n").await;
    client.answer().await.expect_problem(504);
    client.send("GET / HTTP/1.1\r\nhost: a\r\n\r\n").await;
    client.answer().await.expect_ok("hello");
}

/// The whole takes longer than a body and a handler may take elsewhere.
#[tokio::test]
async fn an_upload_takes_as_long_as_it_goes_on() {
    let config = ServeConfig::default().body_timeout(SHORT).request_timeout(SHORT);
    let server = Server::start(config).await;
    let (piece, pieces) = (vec![b'x'; 100_000], 30);
    let length = piece.len() * pieces;
    let mut client = Client::connect(server.address).await;
    client.send(format!("POST /upload HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n")).await;
    let (started, mut tick) = (Instant::now(), interval(SHORT / 5));
    for _ in 0..pieces {
        tick.tick().await;
        client.send(&piece).await;
    }
    client.answer().await.expect_ok(&length.to_string());
    assert!(started.elapsed() > 4 * SHORT, "{:?}", started.elapsed());
}

#[tokio::test]
async fn an_upload_that_does_not_go_on_or_is_too_long_ends() {
    let server = Server::start(ServeConfig::default()).await;
    let mut client = Client::connect(server.address).await;
    client.send("POST /upload HTTP/1.1\r\nhost: a\r\ncontent-length: 3000000\r\n\r\n").await;
    let (started, mut tick) = (Instant::now(), interval(SHORT / 20));
    let answer = loop {
        tokio::select! {
            answer = client.answer() => break answer,
            _ = tick.tick() => {}
        }
        client.send("a few bytes are no progress").await;
    };
    answer.expect_problem(408);
    assert!(started.elapsed() < SHORT + Duration::from_secs(1), "{:?}", started.elapsed());
    let mut client = Client::connect(server.address).await;
    let length = crate::serve::server::UPLOAD_BYTES_MAX + 1;
    client.send(format!("POST /upload HTTP/1.1\r\nhost: a\r\ncontent-length: {length}\r\n\r\n")).await;
    client.answer().await.expect_problem(413);
}

#[tokio::test]
async fn a_client_that_takes_nothing_of_its_answer_is_given_up() {
    let server = Server::start(ServeConfig::default().write_timeout(SHORT)).await;
    let mut client = Client::connect(server.address).await;
    let started = Instant::now();
    client.send("GET /big HTTP/1.1\r\nhost: a\r\n\r\n").await;
    let mut tick = interval(Duration::from_millis(20));
    while client.try_send("x").await.is_ok() {
        assert!(started.elapsed() < PATIENCE, "the connection is held for ever");
        tick.tick().await;
    }
    assert!(started.elapsed() >= SHORT);
}

#[tokio::test]
async fn event_streams_have_their_own_limit_and_a_browser_beyond_it_is_told_to_reconnect() {
    let server = Server::start(ServeConfig::default().connections_max(1).streams_max(3)).await;
    let ask = async |accept: &str| {
        let mut client = Client::connect(server.address).await;
        client.send(format!("GET /events HTTP/1.1\r\nhost: a\r\naccept: {accept}\r\n\r\n")).await;
        (client.answer().await, client)
    };
    let mut open = Vec::new();
    for _ in 0..3 {
        let (answer, client) = ask("*/*").await;
        assert_eq!(answer.status, 200);
        open.push(client);
    }
    Client::get(server.address, "/").await.expect_ok("hello");
    ask("*/*").await.0.expect_problem(503);
    let (answer, _) = ask("text/event-stream").await;
    assert!(answer.status == 200 && answer.head.contains("content-type: text/event-stream"), "{answer:?}");
    assert!(answer.body.starts_with(b": 503 Service Unavailable\nretry: "), "{answer:?}");
    open.pop();
    convoke_testing::eventually("a place is free", async || ask("*/*").await.0.status == 200).await;
}
