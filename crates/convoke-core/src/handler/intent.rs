/// States that a handler means something that Convoke would otherwise report as a mistake.
///
/// `#[handler(every_node)]`, `#[handler(unordered)]` and `#[handler(reuses_events)]` set it. For a handler that is
/// registered without the macro, pass it to [`Registry::set_intent`](crate::wiring::Registry::set_intent).
///
/// ```
/// # use convoke_core::wiring::HandlerIntent;
/// let intent = HandlerIntent::NONE.every_node();
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HandlerIntent {
    pub(crate) is_on_every_node: bool,
    pub(crate) is_unordered: bool,
    pub(crate) reuses_events: bool,
}

impl HandlerIntent {
    /// States nothing.
    pub const NONE: Self = Self { is_on_every_node: false, is_unordered: false, reuses_events: false };

    /// For events without a group: every node should run the handler's transaction, although they share the database.
    #[must_use]
    pub const fn every_node(mut self) -> Self {
        self.is_on_every_node = true;
        self
    }

    /// For commands with a key: runs with the same key may overlap and overtake each other.
    #[must_use]
    pub const fn unordered(mut self) -> Self {
        self.is_unordered = true;
        self
    }

    /// For workflows: a wait may return an event that another workflow received before this one was enqueued.
    #[must_use]
    pub const fn reuses_events(mut self) -> Self {
        self.reuses_events = true;
        self
    }
}
