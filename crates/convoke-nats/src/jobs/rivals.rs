//! Other services that handle some of this node's commands.
//!
//! That is normal while a command moves. Otherwise it is a mistake: a command that is sent reaches both services.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

/// The interval at which a node repeats which commands it shares with another service.
pub(super) const REPEAT_EVERY: Duration = Duration::from_secs(10);
/// A service that has not repeated it for this long no longer handles them.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Services that are remembered.
const SERVICES_MAX: usize = 64;

/// One of the shared commands for each service, and when it was last announced.
#[derive(Debug, Default)]
pub(super) struct RivalServices(BTreeMap<String, (&'static str, Instant)>);

impl RivalServices {
    /// Records that a service handles a command too. Returns `true` if the service was not known.
    pub(super) fn heard(&mut self, service: &str, command: &'static str) -> bool {
        self.expire();
        let fits = self.0.len() < SERVICES_MAX || self.0.contains_key(service);
        fits && self.0.insert(service.to_owned(), (command, Instant::now())).is_none()
    }

    pub(super) fn commands(&mut self) -> Vec<&'static str> {
        self.expire();
        self.0.values().map(|(command, _)| *command).collect()
    }

    pub(super) fn warnings(&mut self) -> Vec<String> {
        self.expire();
        let warning = |(service, (command, _)): (&String, &(&str, Instant))| {
            format!(
                "the service {service} also handles `{command}`, so both services receive it when it is sent; \
                 remove the handler from one of them"
            )
        };
        self.0.iter().map(warning).collect()
    }

    fn expire(&mut self) {
        self.0.retain(|_, (_, heard)| heard.elapsed() < SILENCE_MAX);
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
