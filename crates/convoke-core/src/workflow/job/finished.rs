//! The steps of a workflow that is done, without their results.
//!
//! They are the outcome of a separate claim, because only claims expire after `retention`. The claim is named after the job's key,
//! and a second one after its message's key. Of several workflows for one message key, that one names the first.
use serde::{Deserialize, Serialize};
use tracing::debug;

use super::{UntypedJob, error::JobError, note::store_note};
use crate::{
    BoxError,
    backend::{
        scopes,
        store::{ClaimKey, ClaimStatus, StoredOutcome, VersionedRecord},
    },
    message::{caller::CALLER_HEADER, codec::fingerprint, envelope::Envelope},
    runtime::{context::Context, node::NodeInner},
    workflow::steps_record::StepsRecord,
};

/// The most steps that are kept. The latest stay.
const STEPS_MAX: usize = 100;
/// The most characters of a step's name.
const NAME_CHARS_MAX: usize = 200;

/// What is left of a workflow. It is stored as JSON, and fields with defaults can be added.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FinishedWorkflow {
    /// The idempotency key, or else the ID.
    pub(crate) job: String,
    /// The tenant and the caller, which decide who may see it.
    headers: Vec<(String, String)>,
    pub(crate) steps: Vec<FinishedStep>,
    #[serde(skip)]
    claims: Vec<ClaimKey>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct FinishedStep {
    pub(crate) name: String,
    pub(crate) state: String,
    pub(crate) at_unix_ms: Option<u64>,
    pub(crate) error: Option<String>,
}

impl FinishedWorkflow {
    /// Returns `None` if the job has stored no step.
    pub(in crate::workflow) fn of(cx: &Context, record: &StepsRecord) -> Option<Self> {
        let (node, incoming) = (cx.node_inner(), cx.incoming()?);
        let steps = shown_steps(record);
        let (envelope, job) = (&incoming.envelope, node.claim_key(cx.name(), &incoming.envelope).key);
        let key = cx.endpoint().read(&incoming.payload, &node.config.limits).ok().and_then(|body| body.key());
        let keys = [Some(&job), key.as_ref().filter(|key| **key != job)].into_iter().flatten();
        let claims = keys.map(|key| claim_of(node, cx.name(), node.tenant_of(envelope), key)).collect();
        let is_kept = |name: &str| {
            name == CALLER_HEADER
                || node.tenant_header.as_deref().is_some_and(|own| own.eq_ignore_ascii_case(name))
        };
        let headers = envelope.headers.iter().filter(|(name, _)| is_kept(name));
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        (!steps.is_empty()).then_some(Self { job, headers, steps, claims })
    }

    /// The job's outcome is stored already, so a failure loses only this account of it.
    pub(in crate::workflow) async fn store(&self, node: &NodeInner) {
        let stored = async {
            let outcome = StoredOutcome { rejected: false, answer: serde_json::to_vec(self)?.into() };
            for key in &self.claims {
                store_note(node, key, outcome.clone()).await?;
            }
            Ok::<_, BoxError>(())
        };
        if let Err(error) = stored.await {
            debug!(%error, "failed to keep the steps of a finished workflow; its history will not show them");
        }
    }

    /// An envelope with the workflow's tenant and caller.
    pub(crate) fn envelope(&self) -> Envelope {
        let mut envelope = Envelope::default();
        for (name, value) in &self.headers {
            let _ = envelope.headers.insert(name, value); // they come from an envelope
        }
        envelope
    }
}

impl UntypedJob {
    /// Like [`steps`](Self::steps), with failed steps and with how each one ended.
    pub(crate) async fn shown_steps(&self) -> Result<Vec<FinishedStep>, JobError> {
        let Some(message_id) = self.unfinished().await? else { return Ok(Vec::new()) };
        let (identity, inbox) = (&self.node().identity, &self.node().stores.inbox);
        let scope = identity.steps_scope(&identity.service, &self.command, message_id);
        Ok(shown_steps(&VersionedRecord::load(inbox, scope).await.map_err(JobError::of_store)?.value))
    }
}

fn shown_steps(record: &StepsRecord) -> Vec<FinishedStep> {
    let step = |name: &str, at_unix_ms, error: Option<String>| FinishedStep {
        name: name.chars().take(NAME_CHARS_MAX).collect(),
        state: if error.is_some() { "failed" } else { record.end_of(name) }.to_owned(),
        at_unix_ms,
        error,
    };
    let failed = record.errors().map(|(name, error)| step(name, None, Some(error)));
    let mut steps: Vec<_> =
        failed.chain(record.history().into_iter().map(|(name, at)| step(name, at, None))).collect();
    steps.drain(..steps.len().saturating_sub(STEPS_MAX));
    steps
}

impl NodeInner {
    /// Finds a finished workflow by its job's key or its message's key.
    pub(crate) async fn finished_workflow(
        &self,
        command: &str,
        tenant: Option<&str>,
        key: &str,
    ) -> Result<Option<FinishedWorkflow>, BoxError> {
        match self.stores.idempotency.look(&claim_of(self, command, tenant, key)).await? {
            ClaimStatus::Done(outcome) => Ok(Some(serde_json::from_slice(&outcome.answer)?)),
            _ => Ok(None),
        }
    }
}

/// The key is hashed, because a message's key can be long and contain any character.
fn claim_of(node: &NodeInner, command: &str, tenant: Option<&str>, key: &str) -> ClaimKey {
    let claim = node.command_claim(command, tenant, format!("{:032x}", fingerprint("key", key.as_bytes())));
    scopes::finished_steps(claim)
}
