//! Other services that handle some of this node's commands.
//!
//! That is normal while a command moves. Otherwise it is a mistake: a command that is sent reaches both services.

use std::time::Duration;

use convoke_core::backend::{RecentProblems, Shown};

/// The interval at which a node repeats which commands it shares with another service.
pub(super) const REPEAT_EVERY: Duration = Duration::from_secs(10);
/// A service that has not repeated it for this long no longer handles them.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Services that are remembered.
const SERVICES_MAX: usize = 64;

/// One of the shared commands for each service.
#[derive(Debug, Default)]
pub(super) struct RivalServices(RecentProblems<String, &'static str>);

impl RivalServices {
    /// Records that a service handles a command too. Returns `true` if the service was not known.
    pub(super) fn heard(&mut self, service: &str, command: &'static str) -> bool {
        let matches = self.0.shown(|known, _| known == service);
        let is_known = matches.contains(&true);
        let fits = is_known || matches.len() < SERVICES_MAX;
        if fits {
            self.0.report(service.to_owned(), command, Shown::For(SILENCE_MAX));
        }
        fits && !is_known
    }

    pub(super) fn commands(&self) -> Vec<&'static str> {
        self.0.shown(|_, command| *command)
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.0.shown(|service, command| {
            format!(
                "the service {service} also handles `{command}`, so both services receive it when it is sent; \
                 remove the handler from one of them"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_service_is_reported_until_it_falls_silent() {
        let mut rivals = RivalServices::default();
        assert!(rivals.heard("shipping", "o.ship"));
        tokio::time::advance(SILENCE_MAX / 2).await;
        assert!(!rivals.heard("shipping", "o.ship"));
        tokio::time::advance(SILENCE_MAX / 2).await;
        assert_eq!(rivals.warnings().len(), 1);
        tokio::time::advance(SILENCE_MAX / 2).await;
        assert_eq!(rivals.warnings(), Vec::<String>::new());
    }
}
