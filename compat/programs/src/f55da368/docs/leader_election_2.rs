// docs/guides/leader-election.md:101 of f55da368
use convoke::{Command, Context, Outcome, State, cluster::Cluster, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "shop.set-banner.v1")]
struct SetBanner { text: String }

#[handler(leader)]
async fn set_banner(cmd: SetBanner, cx: &Context, State(cluster): State<Cluster>) -> Outcome<SetBanner> {
    let term = cx.leader_fence().expect("leader-only handlers have a fence").term;
    // A stale leader's write has an old term and is rejected.
    cluster.kv().put("banner", cmd.text).fence("banner", term).await?;
    Ok(())
}
