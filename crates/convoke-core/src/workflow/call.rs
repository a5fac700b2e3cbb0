//! The step that sends a command.
use std::{fmt, pin::pin, sync::atomic::Ordering, time::Duration};

use tokio::time::Instant;

use super::{
    run_steps::{NoAnswer, RunningStep},
    steps_record::{StepContent, StoredStep},
};
use crate::{
    BoxFuture,
    message::{
        Command, Idempotent,
        codec::{canonical, field_fingerprints},
        error::SendError,
        error_texts::is_store_unavailable,
        outcome::Fault,
    },
    runtime::context::Context,
};

/// A workflow step that sends a command when you await it. See [`Context::call`].
#[must_use = "nothing is sent until it is awaited"]
pub struct Step<'a, C> {
    cx: &'a Context,
    command: C,
    name: String,
    timeout: Option<Duration>,
}

impl<C: Command> Step<'_, C> {
    /// Names the step. Default: the command's name and a sequence number.
    ///
    /// Name the steps if calls of the same command can change order between attempts, as in a loop over a
    /// `HashMap`.
    pub fn named(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets how long this attempt waits for the reply. Default: the configuration's `request_timeout`.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    async fn run(self) -> Result<Result<C::Reply, C::Error>, Fault> {
        let Self { cx, command, name, timeout } = self;
        let step = cx.begin_step(&name, None)?;
        let answer = step.drive(pin!(call(&step, command, timeout))).await;
        step.end(answer)
    }
}

async fn call<C: Command>(
    step: &RunningStep<'_>,
    command: C,
    timeout: Option<Duration>,
) -> Result<Result<C::Reply, C::Error>, Fault> {
    let (cx, name) = (step.cx, step.name);
    let content = StepContent(field_fingerprints(C::NAME, &canonical(&command).map_err(Fault::new)?));
    match step.stored().await? {
        Some(stored) if stored.command.agrees_with(&content) => {
            return stored.decode(&cx.node_inner().config.limits);
        }
        Some(_) => return Err(changed(name)),
        None => {}
    }
    let mediator = cx.mediator();
    let mut call = mediator.send(command).idempotency_key(cx.step_id(name).to_string());
    if let Some(timeout) = timeout {
        call = call.timeout(timeout);
    }
    let in_flight = CallInFlight(cx);
    let sent = call.await;
    drop(in_flight);
    let answer = match sent {
        Ok(reply) => Ok(reply),
        Err(SendError::Rejected(rejection)) => Err(rejection),
        Err(SendError::KeyReused) => return Err(changed(name)),
        Err(SendError::Denied(denied)) => {
            return Err(Fault::poison(NoAnswer { step: name.to_owned(), source: denied.into() }));
        }
        Err(error) => {
            let has_failed = match &error {
                // A reply has only the text of a fault, which says whether the handler lost its store.
                SendError::Faulted(text) => !is_store_unavailable(text),
                error => matches!(error, SendError::Invalid(_) | SendError::Undecodable(_)),
            };
            let fault = NoAnswer { step: name.to_owned(), source: error.to_string().into() };
            return Err(if has_failed { Fault::new(fault) } else { Fault::away(fault) });
        }
    };
    if cx.may_run_again() {
        let mut stored = StoredStep::new(name, &answer)?;
        stored.command = content;
        step.finish(stored).await?;
    }
    Ok(answer)
}

/// Notes if the attempt's deadline cuts a call off. That is the called service's timeout, not the handler's.
struct CallInFlight<'a>(&'a Context);

impl Drop for CallInFlight<'_> {
    fn drop(&mut self) {
        if Instant::now() >= self.0.deadline() {
            self.0.steps().has_unanswered_call.store(true, Ordering::Relaxed);
        }
    }
}

impl<'a, C: Command> IntoFuture for Step<'a, C> {
    type Output = Result<Result<C::Reply, C::Error>, Fault>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl<C> fmt::Debug for Step<'_, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Step").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Context {
    /// Sends an idempotent command as a workflow step.
    ///
    /// The command runs once. Every attempt of this handler for the same message gets the same reply or
    /// rejection. If there is no result, `?` ends the attempt with a fault, and the next attempt resends the
    /// command with the same key.
    ///
    /// Build the command only from the message and from earlier steps. A new UUID or timestamp would change
    /// the payload in the next attempt, and the step would fail.
    ///
    /// ```
    /// # use convoke_core::{Command, Context, Fault, Rejection, wiring::Idempotent};
    /// # async fn handler<Charge: Idempotent<Reply = u32, Error = Rejection>>(cx: &Context, charge: Charge) -> Result<(), Fault> {
    /// match cx.call(charge).await? {
    ///     Ok(payment) => println!("paid by {payment}"),
    ///     Err(rejection) => println!("the card was declined: {rejection}"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "workflow", alias = "saga", alias = "activity")]
    pub fn call<C: Idempotent>(&self, command: C) -> Step<'_, C> {
        let number = self.steps().trail.lock().number(C::NAME);
        Step { cx: self, command, name: format!("{}#{number}", C::NAME), timeout: None }
    }
}

fn changed(step: &str) -> Fault {
    Fault::poison(format!(
        "step `{step}` was sent with a different payload by an earlier attempt: build it only from the message and \
         earlier steps, or give it a different name"
    ))
}
