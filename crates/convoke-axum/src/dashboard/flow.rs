use std::collections::HashMap;

use convoke_core::MessageKind;
use serde::Serialize;
use tokio::time::Instant;

use super::{
    figures::{NodeHistories, is_internal, rounded},
    history::{HandlerRates, NodeHistory},
};

/// The most nodes that are all shown one by one.
const NODES_MAX: usize = 12;
/// The most nodes in trouble that are shown one by one when there are more than [`NODES_MAX`] nodes. The others are shown as one.
const OUTLIERS_MAX: usize = 4;
/// The most message names on each side. The others are shown as one.
const NAMES_MAX: usize = 7;

/// The traffic of a service as a picture: requests on the left, nodes in the middle, events on the right.
#[derive(Debug, Clone, Serialize)]
pub(super) struct TrafficFlow {
    nodes: Vec<FlowNode>,
    requests: Vec<FlowMessage>,
    events: Vec<FlowMessage>,
}

/// A node, or many as one.
#[derive(Debug, Clone, Serialize)]
struct FlowNode {
    name: String,
    leads: bool,
    /// True if it does not answer.
    silent: bool,
    started_unix_ms: Option<u64>,
}

/// A message name with its traffic to each node.
#[derive(Debug, Clone, Serialize)]
struct FlowMessage {
    name: String,
    rate: f64,
    /// Messages per second to each node.
    rates: Vec<f64>,
    /// The places of the nodes on which it fails.
    failing: Vec<usize>,
}

impl TrafficFlow {
    pub(super) fn of(nodes: &NodeHistories, now: Instant) -> Self {
        let (shown, columns) = columns(nodes, now);
        let side = |events| side(nodes, &columns, shown.len(), events);
        let (requests, events) = (side(false), side(true));
        Self { nodes: shown, requests, events }
    }
}

/// The nodes that are shown, and for each node the place of the one that stands for it.
fn columns(nodes: &NodeHistories, now: Instant) -> (Vec<FlowNode>, Vec<usize>) {
    let alone = |node: &NodeHistory| FlowNode {
        name: node.report.node.clone(),
        leads: node.report.leads,
        silent: node.is_silent(now),
        started_unix_ms: Some(node.report.started_unix_ms),
    };
    if nodes.len() <= NODES_MAX {
        return (nodes.values().map(alone).collect(), (0..nodes.len()).collect());
    }
    let mut shown =
        vec![FlowNode { name: String::new(), leads: false, silent: false, started_unix_ms: None }];
    let mut columns = Vec::new();
    for node in nodes.values() {
        let fails = node.is_silent(now)
            || !node.report.problems.is_empty()
            || node.handlers().any(|(_, recent)| recent.counts.failed > 0);
        let is_outlier = fails && shown.len() <= OUTLIERS_MAX;
        columns.push(if is_outlier { shown.len() } else { 0 });
        if is_outlier {
            shown.push(alone(node));
        }
    }
    shown[0].name = format!("{} nodes", nodes.len() - (shown.len() - 1));
    (shown, columns)
}

/// The messages of one side: those that fail and the busiest by name, and the rest as one.
fn side(nodes: &NodeHistories, columns: &[usize], width: usize, events: bool) -> Vec<FlowMessage> {
    let handled = || {
        nodes.values().zip(columns).flat_map(move |(node, column)| {
            let of_side = node.handlers().filter(move |(handler, recent)| {
                let is_shown = recent.counts.failed > 0 || !is_internal(&handler.handler, &handler.message);
                is_shown && (handler.kind == MessageKind::Event) == events
            });
            of_side.map(move |(handler, recent)| (&*handler.message, *column, recent))
        })
    };
    let mut sums: HashMap<&str, (bool, f64)> = HashMap::new();
    for (name, _, recent) in handled() {
        let (fails, rate) = sums.entry(name).or_default();
        *fails |= recent.counts.failed > 0;
        *rate += recent.rate;
    }
    let mut names: Vec<_> = sums.into_iter().collect();
    names.sort_by(|(a, (a_fails, a_rate)), (b, (b_fails, b_rate))| {
        b_fails.cmp(a_fails).then(b_rate.total_cmp(a_rate)).then(a.cmp(b))
    });
    let rest = names.split_off(names.len().min(NAMES_MAX)).len();
    names.sort_by_key(|(name, _)| *name); // else they would change places with each breath of the traffic
    let rows: HashMap<&str, usize> = names.iter().enumerate().map(|(row, (name, _))| (*name, row)).collect();
    let others = (rest > 0).then(|| format!("{rest} others"));
    let all = names.iter().map(|(name, _)| (*name).to_owned()).chain(others);
    let mut messages: Vec<_> = all.map(|name| FlowMessage::new(name, width)).collect();
    for (name, column, recent) in handled() {
        let row = rows.get(name).copied().unwrap_or(names.len());
        messages[row].add(column, recent);
    }
    messages.iter_mut().for_each(FlowMessage::round);
    messages
}

impl FlowMessage {
    fn new(name: String, width: usize) -> Self {
        Self { name, rate: 0.0, rates: vec![0.0; width], failing: Vec::new() }
    }

    fn add(&mut self, node: usize, recent: &HandlerRates) {
        self.rate += recent.rate;
        self.rates[node] += recent.rate;
        if recent.counts.failed > 0 && !self.failing.contains(&node) {
            self.failing.push(node);
        }
    }

    fn round(&mut self) {
        self.rate = rounded(self.rate);
        self.rates.iter_mut().for_each(|rate| *rate = rounded(*rate));
    }
}
