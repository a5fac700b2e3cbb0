// docs/guides/key-value-and-locks.md:11 of f55da368
use std::time::Duration;
use convoke::cluster::{Cluster, Error, kv::Expected};

async fn example(cluster: &Cluster) -> Result<(), Error> {
    let kv = cluster.kv();
    let version = kv.put("orders/7", "placed").ttl(Duration::from_secs(60)).await?;

    let swap = kv.compare_and_swap("orders/7", Expected::Version(version), "shipped").await?;
    if !swap.is_done() {
        println!("another writer changed the order");
    }

    if let Some(value) = kv.get("orders/7").await? {
        println!("{:?} at version {}", value.bytes, value.version);
    }
    kv.delete("orders/7").await?;
    Ok(())
}
