//! Behaviours and extractors can deny a caller the stored reply, as they could have denied the command.
use std::{pin::pin, sync::Arc};

use super::{HandlerEndpoint, run::bounded};
use crate::{
    backend::store::StoredOutcome,
    handler::behavior::{Answer, Delivery},
    message::{error::DeliveryError, payload::MessageBody},
    runtime::context::Context,
};

impl HandlerEndpoint {
    /// Runs the pipeline with the stored outcome in the handler's place.
    pub(super) async fn check_replay(
        &self,
        body: Arc<dyn MessageBody>,
        mut cx: Context,
        outcome: StoredOutcome,
    ) -> Result<(), DeliveryError> {
        let refusal = outcome.rejected.then(|| "a stored rejection".into());
        cx.set_stored_answer(Answer { body: self.read.stored(outcome), refusal });
        let cx = Arc::new(cx);
        let run = pin!(self.link.run(Delivery { body, cx: cx.clone() }));
        match bounded(&cx, run).await.and_then(|checked| checked) {
            Ok(_) => Ok(()),
            Err(denied @ DeliveryError::Denied(_)) => Err(denied),
            // The command has run, so the caller must not hear that it failed or did not run.
            Err(failed) => Err(DeliveryError::Interrupted(failed.to_string())),
        }
    }
}
