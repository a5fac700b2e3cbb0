/// Defines the enum together with its list, so that no code can be missing from the metric.
macro_rules! problem_codes {
    ($($kind:ident = $code:literal,)*) => {
        /// A kind of problem. Alerts match its code, so never rename one. List a new one in `docs/reference/health.md`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum ProblemCode { $($kind,)* }

        impl ProblemCode {
            /// The code of each variant, in the variants' order.
            pub(crate) const ALL: &[&str] = &[$($code,)*];
        }
    };
}

problem_codes! {
    BrokerUnavailable = "broker_unavailable",
    BrokerDegraded = "broker_degraded",
    BrokerFailed = "broker_failed",
    BrokerWarning = "broker_warning",
    StoreUnavailable = "store_unavailable",
    StoreWarning = "store_warning",
    CheckFailed = "check_failed",
    PausesUnread = "pauses_unread",
    HandlerPaused = "handler_paused",
    PairingUnconfirmed = "pairing_unconfirmed",
    PairingRejected = "pairing_rejected",
    PairingChanged = "pairing_changed",
    ViewsReplaying = "views_replaying",
    ViewsIncomplete = "views_incomplete",
    NewerFormat = "newer_format",
    ProjectionFailed = "projection_failed",
    ProjectionBuilding = "projection_building",
    ProjectionStalled = "projection_stalled",
    ProjectionStopped = "projection_stopped",
    ProjectionIncomplete = "projection_incomplete",
    EventGap = "event_gap",
    BacklogFull = "backlog_full",
    // A handler's three kinds are in order of severity.
    HandlerRetrying = "handler_retrying",
    HandlerDeadLettered = "handler_dead_lettered",
    ViewMissingEvent = "view_missing_event",
    DeadLetterRejected = "dead_letter_rejected",
    ClusterDegraded = "cluster_degraded",
    ClusterUnavailable = "cluster_unavailable",
    OutboxFull = "outbox_full",
    OutboxQuarantined = "outbox_quarantined",
    HandlerFailing = "handler_failing",
    HandlerBacklogExpiring = "handler_backlog_expiring",
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_codes_that_alerts_match_do_not_change() {
        let released = "broker_unavailable broker_degraded broker_failed broker_warning store_unavailable \
            store_warning check_failed pauses_unread handler_paused pairing_unconfirmed pairing_rejected pairing_changed \
            views_replaying views_incomplete newer_format projection_failed projection_building \
            projection_stalled projection_stopped projection_incomplete event_gap backlog_full \
            handler_retrying handler_dead_lettered view_missing_event dead_letter_rejected \
            cluster_degraded cluster_unavailable outbox_full outbox_quarantined \
            handler_failing handler_backlog_expiring";
        assert_eq!(ProblemCode::ALL, released.split(' ').collect::<Vec<_>>());
    }

    #[test]
    fn the_reference_lists_exactly_these_codes() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/health.md");
        let page = std::fs::read_to_string(page).expect("the page exists");
        let rows = page.lines().filter_map(|line| line.strip_prefix("| `")?.split('`').next());
        assert_eq!(rows.collect::<Vec<_>>(), ProblemCode::ALL);
    }
}
