// docs/guides/key-value-and-locks.md:73 of f55da368
use std::time::Duration;
use convoke::cluster::{Cluster, Error, kv::Write};

async fn rebuild_index(cluster: &Cluster) -> Result<(), Error> {
    let lock = cluster.lock("index").ttl(Duration::from_secs(10));
    let guard = lock.acquire(Duration::from_secs(30)).await?;
    guard.fenced_write(&cluster.kv(), Write::put("index/state", "rebuilt")).await?;
    guard.release().await
}
