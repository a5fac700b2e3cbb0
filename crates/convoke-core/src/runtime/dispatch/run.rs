//! One run of a handler: bounded in time, safe against panics, and what it staged leaves with its outcome.
use std::{
    any::Any,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use tokio::time::{Sleep, sleep_until};
use tracing::{Instrument, warn};

use crate::{
    backend::{
        coordinator::leadership::{Fence, NotLeader},
        report::RunOutcome,
        trace::MessageSpan,
    },
    handler::behavior::{Answer, Delivered, Delivery},
    message::{
        error::{DeliveryError, Executed},
        outcome::Failure,
    },
    runtime::{
        context::{Context, HandlerPanic},
        dispatch::{HandlerEndpoint, attempt_end::show_store_outage},
        node::NodeInner,
        staging::StagedMessages,
    },
};

/// Runs until the handler ends or its deadline passes. A panic becomes a fault. The timer is made only when the future is not
/// ready at once: it makes up most of the cost and of the size of a short call.
pub(super) async fn bounded<F: Future>(
    cx: &Context,
    mut run: Pin<&mut F>,
) -> Result<F::Output, DeliveryError> {
    let mut late: Option<Pin<Box<Sleep>>> = None;
    poll_fn(|task| {
        match catch_unwind(AssertUnwindSafe(|| run.as_mut().poll(task))) {
            Ok(Poll::Ready(output)) => return Poll::Ready(Ok(output)),
            Ok(Poll::Pending) => {}
            Err(panic) => return Poll::Ready(Err(panicked(cx, &*panic))),
        }
        let late = late.get_or_insert_with(|| Box::pin(sleep_until(cx.deadline())));
        while late.as_mut().poll(task).is_ready() {
            if cx.deadline() <= late.deadline() {
                return Poll::Ready(Err(DeliveryError::TimedOut));
            }
            late.as_mut().reset(cx.deadline()); // the run had to wait for a behaviour's limit
        }
        Poll::Pending
    })
    .await
}

#[cold]
fn panicked(cx: &Context, panic: &(dyn Any + Send)) -> DeliveryError {
    let text = panic_text(panic);
    cx.log(|| warn!(error = text, "a handler panicked"));
    DeliveryError::fault(HandlerPanic(text))
}

/// What metrics and traces record of a finished run.
pub(crate) trait RunEnd {
    fn outcome(&self) -> RunOutcome;
    /// The text of the fault.
    fn fault(&self) -> Option<String>;
}

impl RunEnd for Delivered {
    fn outcome(&self) -> RunOutcome {
        match self {
            Ok(answer) if answer.is_rejected() => RunOutcome::Rejected,
            Ok(_) => RunOutcome::Ok,
            Err(DeliveryError::Faulted(fault)) if fault.is_waiting() || fault.is_postponed() => {
                RunOutcome::Waiting
            }
            Err(_) => RunOutcome::Failed,
        }
    }

    fn fault(&self) -> Option<String> {
        match self {
            Err(DeliveryError::Faulted(fault)) if fault.is_waiting() => None,
            ended => ended.as_ref().err().map(ToString::to_string),
        }
    }
}

impl<R, E> RunEnd for Result<R, Failure<E>> {
    fn outcome(&self) -> RunOutcome {
        match self {
            Ok(_) => RunOutcome::Ok,
            Err(Failure::Rejected(_)) => RunOutcome::Rejected,
            Err(Failure::Faulted(fault)) if fault.is_waiting() || fault.is_postponed() => RunOutcome::Waiting,
            Err(Failure::Faulted(_)) => RunOutcome::Failed,
        }
    }

    fn fault(&self) -> Option<String> {
        match self {
            Err(Failure::Faulted(fault)) if !fault.is_waiting() => Some(fault.to_string()),
            _ => None,
        }
    }
}

/// Runs a handler once, with what is around it: in a span, under the trace that the message came with, no longer than its
/// deadline. The future is passed by reference: moved in here, it would take its memory twice.
pub(crate) async fn run_once<F>(cx: &Context, run: Pin<&mut F>) -> Result<F::Output, DeliveryError>
where
    F: Future<Output: RunEnd>,
{
    let lines = cx.handler_span();
    let span = cx.begin_run();
    let HandlerEndpoint { counters, metrics, .. } = cx.endpoint();
    let is_measured = counters.begin();
    // A run that nobody follows pays for no span and no clock: that is a third of a short call.
    if lines.is_disabled() && span.is_none() && metrics.is_none() && !is_measured && !cx.has_id() {
        let ended = bounded(cx, run).await;
        counters.ended(outcome_of(&ended));
        if cx.has_id() {
            cx.node_inner().activity.recent_runs.push(cx, Duration::ZERO, outcome_of(&ended)); // not measured
        }
        return ended;
    }
    Box::pin(run_observed(cx, run, lines, span)).await
}

/// Runs a handler that somebody measures or traces.
async fn run_observed<F>(
    cx: &Context,
    run: Pin<&mut F>,
    lines: tracing::Span,
    span: Option<MessageSpan>,
) -> Result<F::Output, DeliveryError>
where
    F: Future<Output: RunEnd>,
{
    let since = std::time::Instant::now();
    let ended = if lines.is_disabled() && span.is_none() {
        bounded(cx, run).await
    } else {
        bounded(cx, pin!(crate::backend::trace::within(span.as_ref(), run.instrument(lines)))).await
    };
    if let Some(span) = &span {
        let fault = match &ended {
            Ok(ended) => ended.fault(),
            Err(failed) => Some(failed.to_string()),
        };
        if let Some(fault) = fault {
            span.fail(|| fault);
        }
    }
    let (took, outcome) = (since.elapsed(), outcome_of(&ended));
    let HandlerEndpoint { counters, metrics, .. } = cx.endpoint();
    counters.ended(outcome);
    counters.took(took);
    if matches!(outcome, RunOutcome::Ok | RunOutcome::Rejected) && !cx.is_stored() {
        counters.handled(took);
    }
    if cx.has_id() {
        cx.node_inner().activity.recent_runs.push(cx, took, outcome);
    }
    if let Some(metrics) = metrics {
        metrics.handled(outcome, took);
    }
    ended
}

fn outcome_of(ended: &Result<impl RunEnd, DeliveryError>) -> RunOutcome {
    ended.as_ref().map_or(RunOutcome::Failed, RunEnd::outcome)
}

/// The text of a panic.
pub(crate) fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    format!("the handler panicked: {}", text.as_deref().unwrap_or("no text"))
}

impl HandlerEndpoint {
    /// Runs the behaviours and the handler once. Holds a permit while it does.
    pub(crate) async fn run(&self, node: &NodeInner, delivery: Delivery) -> Delivered {
        let cx = delivery.cx.clone();
        cx.note_key(&*delivery.body);
        let delivered = self.run_admitted(node, delivery).await;
        // Its writes may hold a transaction open, which others wait for.
        delivered.map_err(|failed| {
            let staged = cx.take_staged();
            let store = (cx.is_stored() || staged.is_outage.is_some()).then(|| &*node.stores.idempotency);
            let failed = staged.discard(failed, store);
            cx.logged(if self.info.idempotent && !cx.is_stored() {
                show_store_outage(failed)
            } else {
                failed
            })
        })
    }

    async fn run_admitted(&self, node: &NodeInner, delivery: Delivery) -> Delivered {
        let _permit = match self.limits.is_none().then(|| self.gate.try_run()).flatten() {
            Some(permit) => permit,
            None => match Box::pin(self.wait_for_admission(&delivery)).await {
                Ok(Some(permit)) => permit,
                Ok(None) => return Ok(Answer { body: Arc::new(()), refusal: None }),
                Err(failed) => return Err(self.count_not_admitted(failed)),
            },
        };
        let cx = delivery.cx.clone();
        if cx.may_be_cancelled() {
            Box::pin(cx.check_not_cancelled()).await.map_err(DeliveryError::Faulted)?;
        }
        if cx.resumes_workflow() {
            Box::pin(cx.check_steps_survived()).await.map_err(DeliveryError::Faulted)?;
        }
        let runs_before = cx.attempt();
        // A behaviour may panic before it has a future.
        let run = pin!(async { self.link.run(delivery).await });
        let run = run_once(&cx, run);
        let delivered = match (cx.leader_fence(), cx.exclusive.get()) {
            (None, None) => run.await?,
            (None, Some(key)) => Box::pin(key.guard(run)).await??,
            (Some(fence), None) => Box::pin(node.run_led(fence, &cx, run)).await??,
            (Some(fence), Some(key)) => Box::pin(node.run_led(fence, &cx, key.guard(run))).await???,
        };
        cx.check_steps_format().map_err(DeliveryError::Faulted)?;
        let answer = match delivered {
            Err(denied @ DeliveryError::Denied(_)) => return Err(denied),
            // A behaviour that refuses when the handler has run cannot undo it.
            Err(failed) if failed.executed() == Executed::No && cx.attempt() > runs_before => {
                return Err(DeliveryError::fault(failed));
            }
            delivered => delivered?,
        };
        if cx.has_staged() {
            Box::pin(self.release(&cx, answer.is_rejected())).await?;
        }
        Ok(answer)
    }

    /// Publishes what a run staged, unless it is committed later with the outcome. Discards it after a refusal.
    pub(super) async fn release(&self, cx: &Context, rejected: bool) -> Result<(), DeliveryError> {
        if let Some(problem) = cx.staging_problem() {
            return Err(DeliveryError::fault(problem));
        }
        if rejected {
            cx.take_staged();
            return Ok(());
        }
        cx.discard_published().await;
        if !cx.commits_later() {
            let staged = cx.take_staged();
            if !staged.is_empty() {
                self.note_staged();
                cx.node_inner().release_staged(staged).await?;
            }
        }
        Ok(())
    }
}

impl NodeInner {
    /// Runs while this node leads. When that ends the run is cancelled, or its answer not accepted.
    async fn run_led<T>(
        &self,
        fence: Fence,
        cx: &Context,
        run: impl Future<Output = T>,
    ) -> Result<T, DeliveryError> {
        let leading = self.leading.as_ref().expect("a fence is given by a cluster");
        let before = cx.attempt();
        if let Some(ran) = leading.while_leading(fence.term, run).await {
            return Ok(ran);
        }
        if cx.attempt() == before {
            return Err(NotLeader::default().into()); // the handler did not begin
        }
        cx.log(|| warn!(%fence, "a handler was cancelled: this node lost leadership"));
        Err(DeliveryError::Disconnected) // it may have done something
    }

    /// Stores what a handler staged: in the outbox if that answers, otherwise at the broker.
    pub(crate) async fn release_staged(&self, staged: StagedMessages) -> Result<(), DeliveryError> {
        if self.relay.is_some() && self.append_staged(&staged).await? {
            return Ok(());
        }
        self.publish_directly(staged.messages).await
    }
}
