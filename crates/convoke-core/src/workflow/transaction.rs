//! Steps that commit writes and messages together with their result.
use std::{
    any::Any,
    future::poll_fn,
    mem,
    pin::pin,
    sync::{Arc, Weak},
};

use serde::{Serialize, de::DeserializeOwned};

use super::{
    run_steps::{NoAnswer, RunningStep},
    steps_record::StoredStep,
};
use crate::{
    BoxError, BoxFuture,
    backend::{
        outbox::CompletionRecord,
        store::{ClaimStatus, StoreError},
        transport::TransportHealth,
    },
    message::{Event, outcome::Fault},
    runtime::{
        context::Context,
        outbox::{CommitError, UnitOfWork},
        staging::StagedMessages,
    },
};

/// The argument of the closure of [`Context::transaction`], such as `convoke::sql::Tx`.
///
/// Use `()` for a step that only stages messages or calls [`Context::commit_with`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the transaction of a step",
    note = "give the closure's argument a type, as in `async |mut tx: Tx<Postgres>| ..`, or use `()`"
)]
pub trait StepTransaction: Sized + Send {
    /// Begins the transaction, and adds it to the commit with [`Context::commit_with`]. `store` is the node's
    /// [`InboxStore::as_any`](crate::backend::store::InboxStore::as_any).
    ///
    /// # Errors
    /// Returns `Refused` if the node has other stores, and `Unavailable` if they do not respond.
    fn begin(
        store: Option<&(dyn Any + Send + Sync)>,
        cx: &Context,
    ) -> impl Future<Output = Result<Self, StoreError>> + Send;
}

impl StepTransaction for () {
    async fn begin(_: Option<&(dyn Any + Send + Sync)>, _: &Context) -> Result<Self, StoreError> {
        Ok(())
    }
}

/// A database transaction that is waiting for a commit. Steps consult it so that they neither lose its writes nor wait for
/// its locks.
#[doc(hidden)]
pub trait OpenTransaction: Send + Sync {
    /// Returns `false` once it has been committed or rolled back.
    fn is_open(&self) -> bool;
    /// Returns `true` if the handler has borrowed its connection.
    fn is_used(&self) -> bool;
    /// Returns a value that changes with each statement in the transaction, or `None` if the database does not show that.
    fn last_statement<'a>(&'a self, cx: &'a Context) -> BoxFuture<'a, Result<Option<i64>, StoreError>>;
    /// Returns `true` if the error is that of an outdated prepared statement, and then discards the connections that have it.
    fn discard_if_stale(&self, _error: &(dyn std::error::Error + 'static)) -> bool {
        false
    }
    /// Returns `true` if the error says that a concurrent transaction won, so that a new one may succeed.
    fn is_conflict(&self, _error: &(dyn std::error::Error + 'static)) -> bool {
        false
    }
    /// Completes further claims in the transaction, so that they commit with it. After an error, it must not be committed.
    fn complete_claims<'a>(
        &'a self,
        _claims: &'a [CompletionRecord<'a>],
    ) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async { Err(StoreError::refused("this transaction can commit only one event")) })
    }
}

/// A transaction of the handler, or of the named step.
pub(super) type WatchedTransaction = (Option<Arc<str>>, Weak<dyn OpenTransaction>);

impl Context {
    /// Tells the handler's steps about a transaction that was passed to [`commit_with`](Self::commit_with).
    #[doc(hidden)]
    pub fn watch_transaction(&self, transaction: Weak<dyn OpenTransaction>) {
        let steps = self.steps();
        steps.transactions.lock().push((steps.staging_step(), transaction));
    }

    /// Returns the open transactions that the current code can reach.
    pub(super) fn open_transactions(&self) -> Vec<Arc<dyn OpenTransaction>> {
        let (step, transactions) = (self.steps().staging_step(), self.steps().transactions.lock());
        let reachable = transactions.iter().filter(|(owner, _)| owner.is_none() || *owner == step);
        reachable.filter_map(|(_, open)| open.upgrade()).filter(|open| open.is_open()).collect()
    }

    /// Runs a workflow step whose writes, staged messages and result are committed in one transaction.
    ///
    /// The step commits when the closure returns `Ok`, and stays committed whatever the handler does next.
    /// Later attempts get the stored value. If the closure returns an error, nothing is committed.
    ///
    /// The closure takes a `convoke::sql::Tx`, or `()` if it only stages messages or calls
    /// [`commit_with`](Self::commit_with). If the stores have no outbox, the messages are published just
    /// before the result is stored.
    ///
    /// The closure can return any error, or a [`Fault`]. If nothing else determines its error type, end it with
    /// `Ok::<_, BoxError>(..)`, with which `?` accepts both.
    ///
    /// A name identifies one step per message. In a loop, include the item in the name.
    ///
    /// ```
    /// # use convoke_core::{BoxError, Command, Context, Event, Fault};
    /// # async fn handler(cx: &Context, approved: impl Event, notify: impl Command) -> Result<(), Fault> {
    /// cx.transaction("announce", async |()| {
    ///     cx.publish(approved);
    ///     cx.enqueue(notify);
    ///     Ok::<_, BoxError>(())
    /// })
    /// .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns a fault if the closure or the commit fails.
    pub async fn transaction<X, T, E, F>(&self, name: &str, step: impl FnOnce(X) -> F) -> Result<T, Fault>
    where
        X: StepTransaction,
        T: Serialize + DeserializeOwned,
        E: Into<BoxError>, // if it cannot be inferred, end the closure with `Ok::<_, BoxError>(..)`
        F: Future<Output = Result<T, E>>,
    {
        let running = self.begin_step(name, None)?;
        let value = running.drive(pin!(transaction(&running, step))).await;
        running.end(value)
    }

    /// Publishes an event as a workflow step: immediately, and only in the first attempt that gets here.
    ///
    /// Use it for a request whose reply the workflow then [waits](Self::wait) for. An event that is staged
    /// with [`publish`](Self::publish) would leave only when the handler ends.
    ///
    /// Events of the same type and key are numbered in order. To name the step, or to add headers, stage
    /// the event in a [`transaction`](Self::transaction).
    ///
    /// # Errors
    /// Returns a fault if the event is invalid or cannot be stored.
    pub async fn publish_now<E: Event>(&self, event: E) -> Result<(), Fault> {
        let kind = match event.key() {
            Some(key) => format!("publish {} {key}", E::NAME),
            None => format!("publish {}", E::NAME),
        };
        let name = format!("{kind}#{}", self.steps().trail.lock().number(&kind));
        let stage = async |()| {
            self.publish(event);
            Ok::<_, BoxError>(())
        };
        Box::pin(self.transaction(&name, stage)).await
    }

    /// Runs `work` with an empty set of staged messages, and returns what it staged. The sets are swapped around each poll,
    /// so other branches of a `join!` keep staging into the handler's.
    async fn staging_apart<F: Future>(&self, step: &str, work: F) -> (F::Output, StagedMessages) {
        let (mut staged, mut step) = (StagedMessages::default(), Some(Arc::from(step)));
        let mut swap = || {
            self.swap_staged(&mut staged);
            mem::swap(&mut *self.steps().staging_step.lock(), &mut step);
        };
        let mut work = pin!(work);
        let output = poll_fn(|task| {
            swap();
            let polled = work.as_mut().poll(task);
            swap();
            polled
        })
        .await;
        (output, staged)
    }
}

async fn transaction<X, T, E, F>(step: &RunningStep<'_>, work: impl FnOnce(X) -> F) -> Result<T, Fault>
where
    X: StepTransaction,
    T: Serialize + DeserializeOwned,
    E: Into<BoxError>,
    F: Future<Output = Result<T, E>>,
{
    let (cx, name, node) = (step.cx, step.name, step.cx.node_inner());
    // The writes of an uncommitted `once` of this name were rolled back, so this step replaces it.
    if let Some(stored) = step.stored().await?.filter(|stored| !stored.is_uncommitted) {
        return stored.decode(&node.config.limits);
    }
    fence_first_commit(cx).await?;
    let work = async {
        let transaction = X::begin(node.stores.inbox.as_any(), cx).await.map_err(Fault::new)?;
        let value = work(transaction).await;
        value.map_err(|error| Fault::new(NoAnswer { step: name.to_owned(), source: error.into() }))
    };
    let (value, staged) = cx.staging_apart(name, work).await;
    if let (Err(_), Some(is_outage)) = (&value, staged.is_outage) {
        cx.recognize_outages(is_outage);
    }
    let value = value.map_err(|fault| staged.mark_if_conflict(fault))?;
    commit(step, StoredStep::new(name, &value)?, staged).await?;
    Ok(value)
}

/// Makes sure that the commit has a version to compare.
///
/// A finished workflow's record is removed. An attempt that was paused before its first step would find the record absent as
/// expected, and commit a second time. Creating the record while the claim is still held rules that out.
async fn fence_first_commit(cx: &Context) -> Result<(), Fault> {
    let Some((key, fence)) = cx.claim_key().zip(cx.fence()) else { return Ok(()) };
    let mut cached = cx.lock_steps().await?;
    if cached.record.version().is_none() {
        cached.save(|_| {}).await?;
    }
    if cached.record.value.history().is_empty() {
        match cx.node_inner().stores.idempotency.look(key).await.map_err(Fault::new)? {
            ClaimStatus::Held { fence: held, .. } if held == fence => {}
            ClaimStatus::Unsupported => {}
            _ => return cached.confirm(Err(StoreError::conflict())),
        }
    }
    Ok(())
}

async fn commit(step: &RunningStep<'_>, stored: StoredStep, mut staged: StagedMessages) -> Result<(), Fault> {
    let (cx, node) = (step.cx, step.cx.node_inner());
    if let Some(problem) = node.problem_of(&mut staged) {
        return Err(Fault::new(NoAnswer { step: step.name.to_owned(), source: problem.into() }));
    }
    if node.relay.is_none() || !cx.may_run_again() {
        if !staged.is_empty() {
            node.release_staged(staged).await.map_err(|error| {
                let fault = NoAnswer { step: step.name.to_owned(), source: error.into() };
                if node.transport.health() == TransportHealth::Up {
                    Fault::new(fault)
                } else {
                    Fault::away(fault)
                }
            })?;
        }
        return step.finish(stored).await;
    }
    let mut cached = step.lock_unfinished().await?;
    let bytes = cached.prepare(|record| step.finish_in(record, stored))?;
    let (scope, expected) = (cached.record.scope(), cached.record.version());
    let record = CompletionRecord::Checkpoint { scope, record: &bytes, expected };
    let committed = async { UnitOfWork::new(record, &staged)?.commit(node).await }.await;
    let recorded = match committed {
        Ok(recorded) => recorded,
        Err(CommitError::StaleVersion | CommitError::Fenced) => {
            return cached.confirm(Err(StoreError::conflict()));
        }
        Err(CommitError::Unavailable(error)) => return Err(Fault::new(error)),
        Err(error @ CommitError::Full) => return Err(Fault::away(error)),
        Err(error) => return Err(Fault::new(error)),
    };
    cached.record.committed_as(recorded.version);
    cached.confirm(Ok(()))?;
    drop(cached);
    cx.note_progress();
    node.relay_rows(recorded).await;
    Ok(())
}
