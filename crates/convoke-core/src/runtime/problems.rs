//! What a problem is about, its code, and its entry in a node's health.
mod code;

use crate::{backend::report::ProblemKind, base::recent_problems::RecentProblems};
pub(crate) use code::ProblemCode;

/// A node's table of problems, each with its code and text. Health lists whatever is reported here.
///
/// It is for problems that are noticed when they happen. Health reads the others, such as a full outbox, from the node's state.
pub(crate) type NodeProblems = RecentProblems<Subject, (ProblemCode, String)>;

/// What a problem is about. The table keeps one problem per subject.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Subject {
    Broker(&'static str),
    Store(&'static str),
    /// One of the app's checks, by position and name. Names need not be unique.
    Check(usize, String),
    Pairing,
    Views,
    Upgrade,
    Projection(String),
    /// One kind of gap in one subscription.
    Gap {
        subscription: String,
        kind: &'static str,
    },
    Backlog,
    Handler(String),
    DeadLetters,
    Cluster,
    Outbox,
}

impl Subject {
    /// The name under which health and reports list the subject.
    fn name(&self) -> String {
        let kind = match self {
            Self::Broker(name) | Self::Store(name) => ProblemKind::Dependency(name),
            Self::Check(_, name) => ProblemKind::Dependency(name),
            Self::Pairing => ProblemKind::Dependency("store pairing"),
            Self::Views => ProblemKind::Dependency("views"),
            Self::Upgrade => ProblemKind::Dependency("upgrade"),
            Self::Projection(name) => ProblemKind::Projection(name),
            Self::Gap { .. } => ProblemKind::StreamGap,
            Self::Backlog => ProblemKind::Dependency("backlog"),
            Self::Handler(name) => ProblemKind::Handler(name),
            Self::DeadLetters => ProblemKind::Dependency("dead letters"),
            Self::Cluster => ProblemKind::Dependency("cluster"),
            Self::Outbox => ProblemKind::Dependency("outbox"),
        };
        kind.name()
    }

    /// Returns an entry that has no problem.
    pub(crate) fn healthy(self) -> Dependency {
        let (name, codes) = (self.name(), Vec::new());
        Dependency { name, needed: false, problem: None, codes, failed: false, past: false, subject: self }
    }

    /// Returns an entry with a problem. The node stays ready unless the entry is made [`needed`](Dependency::needed_if).
    pub(crate) fn problem(self, code: ProblemCode, text: impl Into<String>) -> Dependency {
        use ProblemCode::{BrokerFailed, EventGap, PairingChanged, PairingRejected, ProjectionFailed};
        Dependency {
            problem: Some(text.into()),
            codes: vec![ProblemCode::ALL[code as usize]],
            failed: matches!(code, BrokerFailed | PairingRejected | ProjectionFailed),
            past: matches!(code, EventGap | PairingChanged),
            ..self.healthy()
        }
    }
}

/// A dependency of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Dependency {
    /// The name of the dependency, such as `nats`.
    pub name: String,
    /// True if a problem with this dependency makes the node not ready.
    pub needed: bool,
    /// A description of the problem and its fix, or `None` if the dependency is healthy.
    pub problem: Option<String>,
    /// The stable code of each kind of problem in `problem`, such as `store_unavailable`. It is empty if the dependency is
    /// healthy. "Health problems" in the manual lists the codes.
    pub codes: Vec<&'static str>,
    /// True if the problem is permanent and needs an operator.
    pub failed: bool,
    /// True if the problem is an incident that is over, such as a gap in the event stream. The one-line summary that
    /// [`Health`](crate::health::Health) displays leaves it out.
    pub past: bool,
    pub(crate) subject: Subject,
}

impl Dependency {
    pub(crate) fn needed_if(self, needed: bool) -> Self {
        Self { needed, ..self }
    }

    /// Merges another entry of the same name into this one.
    pub(crate) fn join(&mut self, other: Self) {
        self.needed = match (&self.problem, &other.problem) {
            (Some(_), None) => self.needed,
            (None, Some(_)) => other.needed,
            _ => self.needed || other.needed,
        };
        self.codes.extend(other.codes);
        self.codes.sort_unstable();
        self.codes.dedup();
        self.failed |= other.failed;
        self.past &= other.past;
        self.problem = match (self.problem.take(), other.problem) {
            (Some(one), Some(another)) if one != another => Some(format!("{one}; {another}")),
            (one, another) => one.or(another),
        };
    }
}
