//! The step that runs a closure.
use std::{future::poll_fn, pin::pin};

use serde::{Serialize, de::DeserializeOwned};
use tracing::warn;
use uuid::Uuid;

use super::{
    run_steps::{NoAnswer, RunningStep},
    steps_record::StoredStep,
};
use crate::{BoxError, message::outcome::Fault, runtime::context::Context};

impl Context {
    /// Runs any operation as a workflow step, such as a request to an external API.
    ///
    /// Once the step has finished, later attempts get its stored value. If the node dies before then, the
    /// step runs again. The closure therefore receives an ID that is the same in every attempt, which you can
    /// use as an idempotency key.
    ///
    /// A name identifies one step per message. In a loop, include the item in the name.
    ///
    /// Do not stage messages or use the handler's `Tx` in the closure. Those writes are rolled back if the
    /// handler waits or is retried, while the step would stay finished. Use
    /// [`transaction`](Self::transaction) instead.
    ///
    /// # Errors
    /// Returns a fault if the step fails, if its value cannot be stored, or if writes that it may have made
    /// were rolled back.
    #[doc(alias = "side effect")]
    pub async fn once<T, E, F>(&self, name: &str, step: impl FnOnce(Uuid) -> F) -> Result<T, Fault>
    where
        T: Serialize + DeserializeOwned,
        E: Into<BoxError>, // if it cannot be inferred, end the closure with `Ok::<_, BoxError>(..)`
        F: Future<Output = Result<T, E>>,
    {
        let running = self.begin_step(name, None)?;
        let value = running.drive(pin!(once(&running, step))).await;
        running.end(value)
    }
}

async fn once<T, E, F>(step: &RunningStep<'_>, work: impl FnOnce(Uuid) -> F) -> Result<T, Fault>
where
    T: Serialize + DeserializeOwned,
    E: Into<BoxError>,
    F: Future<Output = Result<T, E>>,
{
    let (cx, name) = (step.cx, step.name);
    match step.stored().await? {
        Some(stored) if stored.is_uncommitted => return Err(rolled_back(name)),
        Some(stored) => return stored.decode(&cx.node_inner().config.limits),
        None => {}
    }
    let before = if cx.may_run_again() { last_statements(cx).await? } else { Vec::new() };
    let mut work = pin!(async { work(cx.step_id(name)).await });
    let mut has_staged = false;
    // Counted around each poll, so that what other branches of a `join!` stage is not taken for the closure's.
    let value = poll_fn(|task| {
        let before = cx.staged_count();
        let polled = work.as_mut().poll(task);
        has_staged |= cx.staged_count() > before;
        polled
    })
    .await
    .map_err(|error| Fault::new(NoAnswer { step: name.to_owned(), source: error.into() }))?;
    if !cx.may_run_again() {
        return Ok(value);
    }
    let mut stored = StoredStep::new(name, &value)?;
    stored.is_uncommitted = has_staged || before.contains(&None) || last_statements(cx).await? != before;
    if stored.is_uncommitted {
        cx.steps().uncommitted_step.lock().get_or_insert_with(|| name.to_owned());
        cx.log(|| {
            warn!(
                step = name,
                "a step finished with uncommitted writes, so the handler can neither wait nor be retried; use \
                 `cx.transaction` instead of `cx.once`"
            );
        });
    }
    step.finish(stored).await?;
    Ok(value)
}

/// Asks the database, because a closure may have borrowed the connection long before it runs.
async fn last_statements(cx: &Context) -> Result<Vec<Option<i64>>, Fault> {
    let mut statements = Vec::new();
    for transaction in cx.open_transactions().into_iter().filter(|open| open.is_used()) {
        statements.push(transaction.last_statement(cx).await.map_err(Fault::new)?);
    }
    Ok(statements)
}

/// The error of a workflow that would skip a step whose writes were never committed.
pub(super) fn rolled_back(step: &str) -> Fault {
    Fault::poison(format!(
        "step `{step}` finished with uncommitted writes, which a wait or a retry rolls back: use `cx.transaction` \
         instead of `cx.once` to commit them with the step. If the step writes nothing, run it under a new name \
         before the handler first uses its `Tx`"
    ))
}
