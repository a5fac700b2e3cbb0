#![expect(deprecated, reason = "implements the deprecated types")]

use std::ops::Deref;

use crate::servers::{Error, LoadBalancer, started_or_skipped};

macro_rules! load_balancer {
    ($name:ident, $start:ident, $note:literal) => {
        /// A [`LoadBalancer`] of one kind.
        #[deprecated(note = $note)]
        #[derive(Debug)]
        pub struct $name(LoadBalancer);

        impl $name {
            /// Starts it with a complete configuration, in which `{port}` is the loopback port to listen on.
            ///
            /// # Errors
            /// Returns an error if the executable is missing or fails to start.
            pub async fn start(config: &str) -> Result<Self, Error> {
                LoadBalancer::$start(config).await.map(Self)
            }

            /// Like [`start`](Self::start), but prints a notice and returns `None` if the executable is missing.
            pub async fn start_or_skip(test: &str, config: &str) -> Option<Self> {
                started_or_skipped(test, Self::start(config).await)
            }
        }

        impl Deref for $name {
            type Target = LoadBalancer;
            fn deref(&self) -> &LoadBalancer {
                &self.0
            }
        }
    };
}

load_balancer!(Haproxy, haproxy, "use `LoadBalancer::haproxy_or_skip`");
load_balancer!(Nginx, nginx, "use `LoadBalancer::nginx_or_skip`");
