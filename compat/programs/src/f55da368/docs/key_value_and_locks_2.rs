// docs/guides/key-value-and-locks.md:53 of f55da368
use convoke::cluster::Cluster;

async fn follow(cluster: &Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let mut watch = cluster.kv().watch("orders/").with_state().await?;
    while let Some(change) = watch.next().await {
        println!("{:?}", change?);
    }
    Ok(())
}
