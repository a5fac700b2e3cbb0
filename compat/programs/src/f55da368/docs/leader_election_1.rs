// docs/guides/leader-election.md:35 of f55da368
use convoke::App;
use convoke::cluster::{Cluster, Config, Member, Secret};

/// Starts member `id`, which is 1, 2 or 3.
async fn member(id: u64) -> Result<App, Box<dyn std::error::Error>> {
    // All members share the secret. Generate it with `openssl rand -hex 32`.
    let secret = Secret::new(std::env::var("CLUSTER_SECRET")?)?;
    let mut config = Config::new("0.0.0.0:6001").node_id(id).persistent("raft-state").secret(secret);
    for n in 1..=3 {
        let member = Member::new(format!("n{n}"), format!("10.0.0.{n}:6001"));
        config = config.founder(n, member.http(format!("http://10.0.0.{n}:8080")));
    }
    let cluster = Cluster::start(config).await?;
    Ok(App::new("shop").node(format!("n{id}")).cluster(cluster.clone()).state(cluster).discover())
}
