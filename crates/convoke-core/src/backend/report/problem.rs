use super::NodeProblem;

/// The start of the name under which health lists a failing handler.
const HANDLER: &str = "handler ";
/// The start of the name under which health lists a projection.
const PROJECTION: &str = "projection ";
/// The name under which health lists gaps in the event stream.
const STREAM_GAP: &str = "events";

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
        }
    }
}
