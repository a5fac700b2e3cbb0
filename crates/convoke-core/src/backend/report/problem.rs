use super::NodeProblem;

/// The start of the name under which health lists a failing handler.
const HANDLER: &str = "handler ";
/// The start of the name under which health lists a projection.
const PROJECTION: &str = "projection ";
/// The name under which health lists gaps in the event stream.
const STREAM_GAP: &str = "events";
/// The starts of the names under which reports list a handler whose messages wait.
const PAUSE: &str = "pause of ";
const OUTAGE: &str = "outage of ";
const EXPIRING: &str = "expiring backlog of ";
/// Separates a handler from a time.
const SINCE: &str = " since ";

/// What a [`NodeProblem`] is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProblemKind<'a> {
    /// The handler with this name failed on an event.
    Handler(&'a str),
    /// The projection with this name has stopped, cannot continue, or lacks old events.
    Projection(&'a str),
    /// The event stream has a gap, so events may be lost.
    StreamGap,
    /// A broker, a store, a health check or another part of the node, by its name.
    Dependency(&'a str),
    /// An operator has paused a handler, which the node may lack.
    Pause {
        /// The handler's name.
        handler: &'a str,
        /// The start of the pause, such as `2026-12-27T09:14:02Z`.
        since: &'a str,
    },
    /// No attempt of a handler succeeds on the node, so its messages wait.
    Outage {
        /// The handler's name.
        handler: &'a str,
        /// The start of the outage, such as `2026-12-27T09:14:02Z`.
        since: &'a str,
    },
    /// Messages that wait for the handler with this name will soon expire or become dead letters.
    ExpiringBacklog(&'a str),
}

impl NodeProblem {
    /// Returns what the problem is about.
    pub fn kind(&self) -> ProblemKind<'_> {
        ProblemKind::of(&self.dependency, self.needed)
    }
}

impl<'a> ProblemKind<'a> {
    /// Reads the name of a dependency. Reports carry only that name, because every release must decode them.
    ///
    /// Handlers and gaps never make a node unready, which tells them from a health check with a similar name.
    fn of(name: &'a str, needed: bool) -> Self {
        let timed = |start| name.strip_prefix(start)?.rsplit_once(SINCE);
        let held = (timed(PAUSE).map(|(handler, since)| Self::Pause { handler, since }))
            .or_else(|| timed(OUTAGE).map(|(handler, since)| Self::Outage { handler, since }))
            .or_else(|| name.strip_prefix(EXPIRING).map(Self::ExpiringBacklog));
        if let Some(held) = held.filter(|_| !needed) {
            return held;
        }
        match name.strip_prefix(HANDLER) {
            _ if needed => Self::Dependency(name),
            Some(handler) => Self::Handler(handler),
            None if name == STREAM_GAP => Self::StreamGap,
            None => name.strip_prefix(PROJECTION).map_or(Self::Dependency(name), Self::Projection),
        }
    }

    /// Returns the name under which health lists the problem.
    pub(crate) fn name(self) -> String {
        match self {
            Self::Handler(handler) => format!("{HANDLER}{handler}"),
            Self::Projection(name) => format!("{PROJECTION}{name}"),
            Self::StreamGap => STREAM_GAP.to_owned(),
            Self::Dependency(name) => name.to_owned(),
            Self::Pause { handler, since } => format!("{PAUSE}{handler}{SINCE}{since}"),
            Self::Outage { handler, since } => format!("{OUTAGE}{handler}{SINCE}{since}"),
            Self::ExpiringBacklog(handler) => format!("{EXPIRING}{handler}"),
        }
    }
}
