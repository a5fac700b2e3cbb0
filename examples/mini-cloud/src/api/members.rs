//! Who is a member, and what each of them is.
use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{Sse, sse},
};
use convoke::{
    backend::coordinator::CoordinatorHealth,
    http::{JsonBody, ProblemDetails},
};
use convoke_cluster::{Leadership, Member, MemberInfo, Role, Standing};
use futures_util::{Stream, StreamExt, stream, stream::FuturesUnordered};
use reqwest::Url;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    Api,
    leader::FORWARD,
    pairs::Events,
    problem::{of_cluster, refused},
};
use crate::addresses::{RAFT_PORT_AFTER, base_url, check_node_id, check_raft_addr};

/// The longest time that the leader may take to say what it knows.
const LEADER_WITHIN: Duration = Duration::from_millis(500);
/// The interval at which it is looked whether something changed.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// The interval at which a silent stream says that it is there.
const SIGN_OF_LIFE: Duration = Duration::from_secs(15);
/// A member that the leader has not heard for so long is missing.
const MISSING_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Join {
    node_id: String,
    raft_addr: String,
    http_url: Option<String>,
}

pub(super) async fn join(
    State(api): State<Api>,
    JsonBody(Join { node_id, raft_addr, http_url }): JsonBody<Join>,
) -> Result<StatusCode, ProblemDetails> {
    let http_url = check_node_id(&node_id)
        .and(check_raft_addr(&raft_addr))
        .and(base_url("http_url", &http_url.unwrap_or_default()))
        .map_err(|why| refused(StatusCode::BAD_REQUEST, why))?;
    let member = Member::new(node_id, &raft_addr);
    let member = match Some(http_url).filter(|url| !url.is_empty()).or_else(|| http_of(&raft_addr)) {
        Some(url) => member.http(url),
        None => member,
    };
    api.0.cluster.add_voter(member).await.map_err(|error| of_cluster(&error))?;
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Remove {
    node_id: String,
}

pub(super) async fn remove(
    State(api): State<Api>,
    JsonBody(Remove { node_id }): JsonBody<Remove>,
) -> Result<StatusCode, ProblemDetails> {
    let known = api.0.cluster.members();
    let named: Vec<_> = known.iter().filter(|info| info.member.name == node_id).map(|info| info.id).collect();
    if named.is_empty() {
        return Err(refused(StatusCode::NOT_FOUND, format!("{node_id:?} is not a member")));
    }
    for id in named {
        api.0.cluster.remove(id).await.map_err(|error| of_cluster(&error))?;
    }
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Debug, Serialize)]
pub(super) struct RaftStatus {
    node_id: String,
    is_leader: bool,
    leader: String,
    state: &'static str,
    term: u64,
    commit: u64,
    applied: u64,
}

pub(super) async fn raft_status(State(api): State<Api>) -> Json<RaftStatus> {
    let cluster = &api.0.cluster;
    let metrics = cluster.metrics();
    let leader = cluster.members().into_iter().find(|info| info.leads).map(|info| info.member.raft);
    Json(RaftStatus {
        node_id: api.0.node_id.clone(),
        is_leader: cluster.is_leader(),
        leader: leader.filter(|_| *cluster.leadership().borrow() != Leadership::NoLeader).unwrap_or_default(),
        state: match metrics.standing {
            Standing::Leader => "Leader",
            Standing::Follower => "Follower",
            Standing::Candidate => "Candidate",
            Standing::Learner => "Learner",
            Standing::Removed => "Removed",
            _ => "Waiting",
        },
        term: metrics.term,
        commit: metrics.committed,
        applied: metrics.applied,
    })
}

#[derive(Debug, Serialize)]
pub(super) struct RaftConfig {
    cluster: Option<String>,
    servers: Vec<RaftServer>,
}

#[derive(Debug, Serialize)]
struct RaftServer {
    id: String,
    address: String,
    suffrage: &'static str,
}

pub(super) async fn raft_config(State(api): State<Api>) -> ([(&'static str, String); 1], Json<RaftConfig>) {
    let cluster = &api.0.cluster;
    let server = |info: MemberInfo| RaftServer {
        id: info.member.name,
        address: info.member.raft,
        suffrage: if info.role == Role::Voter { "Voter" } else { "Nonvoter" },
    };
    let config = RaftConfig {
        cluster: cluster.metrics().cluster_id.map(|id| id.to_string()),
        servers: cluster.members().into_iter().map(server).collect(),
    };
    ([(crate::joining::RAFT_ADDRESS, api.0.raft_addr.clone())], Json(config))
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Members {
    leader: Option<String>,
    term: u64,
    members: Vec<ListedMember>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ListedMember {
    node_id: String,
    raft_addr: String,
    http_url: Option<String>,
    role: MemberRole,
    /// Entries that it lacks. Only the leader knows.
    lag: Option<u64>,
    health: MemberHealth,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum MemberRole {
    Leader,
    Follower,
    Learner,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum MemberHealth {
    Up,
    /// The leader has not heard it lately.
    Missing,
    /// Nobody leads who could know.
    Unknown,
}

impl ListedMember {
    /// The member's Raft host with its HTTP port. In a container, `localhost` in `http_url` is not that member.
    fn url_for_members(&self) -> Option<String> {
        let port = Url::parse(self.http_url.as_deref()?).ok()?.port()?;
        Some(format!("http://{}:{port}", self.raft_addr.rsplit_once(':')?.0))
    }
}

impl Members {
    /// What the leader knows, or this node while there is none.
    async fn now(api: &Api) -> Self {
        let here = Self::known_here(api);
        if here.leader.is_none() || api.0.cluster.is_leader() {
            return here;
        }
        let leads = here.members.iter().find(|member| member.role == MemberRole::Leader);
        // `http_url` is for clients, and members may not reach it. The node at `join_url` may be the leader too.
        let urls = leads.into_iter().flat_map(|leader| [leader.http_url.clone(), leader.url_for_members()]);
        let mut urls: BTreeSet<_> = urls.flatten().collect();
        urls.insert(api.0.join_url.expose().to_owned());
        urls.retain(|url| !url.is_empty() && *url != api.0.http_url);
        let mut asked: FuturesUnordered<_> = urls.into_iter().map(|url| Self::known_at(api, url)).collect();
        while let Some(answer) = asked.next().await {
            match answer {
                Ok(known) if known.is_from_leader() && known.term >= here.term => return known,
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(error = %error.without_url(), "failed to get the member status from the leader");
                }
            }
        }
        here
    }

    async fn known_at(api: &Api, url: String) -> reqwest::Result<Self> {
        let request = api.0.client.get(format!("{url}/cluster/members")).header(FORWARD, "false");
        request.timeout(LEADER_WITHIN).send().await?.error_for_status()?.json().await
    }

    fn is_from_leader(&self) -> bool {
        self.members.iter().any(|member| member.role != MemberRole::Leader && member.lag.is_some())
    }

    fn known_here(api: &Api) -> Self {
        let cluster = &api.0.cluster;
        let metrics = cluster.metrics();
        let led = *cluster.leadership().borrow() != Leadership::NoLeader;
        let listed = |info: MemberInfo| {
            let follower = metrics.followers.iter().find(|follower| follower.id == info.id);
            let heard = follower.map(|follower| follower.heard.is_some_and(|heard| heard < MISSING_AFTER));
            let leads = info.leads && led;
            ListedMember {
                role: match info.role {
                    _ if leads => MemberRole::Leader,
                    Role::Voter => MemberRole::Follower,
                    Role::Learner => MemberRole::Learner,
                },
                lag: if leads { Some(0) } else { follower.map(|follower| follower.lag) },
                health: match heard {
                    _ if leads => MemberHealth::Up,
                    Some(true) => MemberHealth::Up,
                    Some(false) => MemberHealth::Missing,
                    None => MemberHealth::Unknown,
                },
                node_id: info.member.name,
                raft_addr: info.member.raft,
                http_url: info.member.http,
            }
        };
        let members: Vec<_> = cluster.members().into_iter().map(listed).collect();
        let leader = members.iter().find(|member| member.role == MemberRole::Leader);
        Self { leader: leader.map(|leader| leader.node_id.clone()), term: metrics.term, members }
    }
}

pub(super) async fn members(State(api): State<Api>, headers: HeaderMap) -> Json<Members> {
    let asked_by_a_node = headers.get(FORWARD).is_some_and(|wanted| wanted == "false");
    Json(if asked_by_a_node { Members::known_here(&api) } else { Members::now(&api).await })
}

/// The members at once, and after each change.
pub(super) async fn events(
    State(api): State<Api>,
) -> Events<impl Stream<Item = Result<sse::Event, Infallible>>> {
    let changes = stream::unfold((api, None::<Members>), async |(api, told)| {
        loop {
            let now = Members::now(&api).await;
            if told.as_ref() != Some(&now) {
                return Some((now.clone(), (api, Some(now))));
            }
            sleep(LOOK_EVERY).await;
        }
    });
    let events = changes
        .map(|members| Ok(sse::Event::default().json_data(members).expect("texts and numbers are JSON")));
    Sse::new(events).keep_alive(sse::KeepAlive::new().interval(SIGN_OF_LIFE))
}

#[derive(Debug, Serialize)]
pub(super) struct NodeStatus {
    node_id: String,
    address: String,
    peers: Vec<String>,
    /// Whether writes need a token.
    protected: bool,
}

pub(super) async fn status(State(api): State<Api>) -> Json<NodeStatus> {
    let others = api.0.cluster.members().into_iter().filter(|info| info.member.raft != api.0.raft_addr);
    let peers = others.map(|info| info.member.http.unwrap_or(info.member.raft)).collect();
    Json(NodeStatus {
        node_id: api.0.node_id.clone(),
        address: api.0.http_url.clone(),
        peers,
        protected: api.0.token.is_some(),
    })
}

pub(super) async fn health(State(api): State<Api>) -> Result<&'static str, ProblemDetails> {
    if api.0.cluster.metrics().standing == Standing::Removed {
        let text = "this node was removed from the cluster; restart it with a `join_url` to rejoin";
        return Err(refused(StatusCode::SERVICE_UNAVAILABLE, text));
    }
    match api.0.cluster.health() {
        CoordinatorHealth::Down(cause) => Err(refused(StatusCode::SERVICE_UNAVAILABLE, cause)),
        _ => Ok("OK"),
    }
}

/// Where the HTTP server of a member is, as far as its Raft address tells.
fn http_of(raft: &str) -> Option<String> {
    let (host, port) = raft.rsplit_once(':')?;
    let port = port.parse::<u16>().ok()?.checked_sub(RAFT_PORT_AFTER)?;
    Some(format!("http://{host}:{port}"))
}
