//! Collects a projection's events into the calls of its handlers.
use std::sync::Arc;

use super::feed::FedEvent;
use crate::{
    backend::transport::Incoming,
    runtime::{batch::BatchKey, dispatch::HandlerEndpoint, node::NodeInner},
};

/// The most calls that are collected before they run. A transaction cannot end between them.
const CALLS_MAX: usize = 32;

/// The events of one call. There is at least one, and only batch handlers get more.
pub(super) type Call<'a> = Vec<(&'a FedEvent, &'a Arc<Incoming>)>;

/// The calls that have not run yet. Each tenant's events stay in stream order, but can pass those of other tenants.
#[derive(Default)]
pub(super) struct PendingCalls<'a>(Vec<(Option<BatchKey>, Call<'a>)>);

impl<'a> PendingCalls<'a> {
    /// Adds an event for these handlers. Returns the calls that must run before the next event is added.
    pub(super) fn add(
        &mut self,
        node: &NodeInner,
        handlers: &[Arc<HandlerEndpoint>],
        event: (&'a FedEvent, &'a Arc<Incoming>),
    ) -> Vec<Call<'a>> {
        // `App::build` has checked that they all have the same form.
        let Some(first) = handlers.first().filter(|first| first.info.takes_batches) else {
            self.0.push((None, vec![event]));
            return self.take();
        };
        let key = BatchKey::of(node, first, event.1);
        let has_tenant = key.tenant.is_some();
        // An event without a tenant may concern all tenants.
        let may_pass =
            |other: &BatchKey| other.tenant.as_ref().zip(key.tenant.as_ref()).is_some_and(|(a, b)| a != b);
        let size = match self.0.iter_mut().rfind(|(other, _)| !other.as_ref().is_some_and(may_pass)) {
            Some((Some(other), call)) if *other == key => {
                call.push(event);
                call.len()
            }
            _ => {
                self.0.push((Some(key), vec![event]));
                1
            }
        };
        if self.0.len() == CALLS_MAX || handlers.iter().any(|handler| size >= handler.batch_limit.get()) {
            return self.take();
        }
        // Nothing passes an event without a tenant, so the calls before it cannot grow.
        let closed = if has_tenant { 0 } else { self.0.len() - 1 };
        self.0.drain(..closed).map(|(_, call)| call).collect()
    }

    pub(super) fn take(&mut self) -> Vec<Call<'a>> {
        self.0.drain(..).map(|(_, call)| call).collect()
    }
}
