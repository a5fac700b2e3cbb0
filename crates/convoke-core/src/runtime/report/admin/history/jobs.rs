//! The jobs and workflows of a key. No index lists them, so each is found through something that names it.
use futures_util::future::try_join_all;

use super::{FOUND_MAX, PageSearch, entry, page::HistoryEntry, unix_ms};
use crate::{
    BoxError,
    message::{MessageKind, envelope::Envelope, payload::Payload},
    runtime::{key_search::KeySearch, tenant::tenant_key},
    workflow::{AwaitedRecord, JobState, is_wait_timer},
};

/// The jobs that are looked up concurrently.
const LOOKUPS_MAX: usize = 16;

impl PageSearch<'_> {
    pub(super) async fn delayed(&self, after: u64) -> Result<Option<u64>, BoxError> {
        let (found, next) = self.search.delayed(after).await?;
        let viewer = self.mediator.viewer();
        for job in found.iter().take(FOUND_MAX).filter(|job| viewer.sees(&job.envelope)) {
            let mut entry = self.job_entry(&job.name, job.payload.as_ref(), &job.envelope);
            if !is_wait_timer(&job.envelope) && !job.envelope.is_retry() {
                entry.details.push(self.detail(
                    self.handler(&job.name),
                    "delayed until",
                    Some(unix_ms(job.due)),
                    None,
                ));
            }
            self.page.lock().add([entry]);
        }
        Ok(found.get(FOUND_MAX).map(|left| left.position - 1).or(next))
    }

    /// Also notes the job, so that its state is looked up.
    pub(super) fn job_entry(
        &self,
        name: &str,
        payload: Option<&Payload>,
        envelope: &Envelope,
    ) -> HistoryEntry {
        let job = self.search.node.claim_key(name, envelope).key;
        self.jobs.lock().insert((name.to_owned(), job.clone()));
        HistoryEntry { job: Some(job), ..entry(name, payload, envelope) }
    }

    /// Adds the jobs that other sources have named. The first page also has those that wait for the key, and tries the key with
    /// each command.
    pub(super) async fn add_jobs(&self, is_first: bool) -> Result<(), BoxError> {
        let KeySearch { node, tenant, key, .. } = self.search;
        for event in node.awaited.iter().filter(|_| is_first) {
            let Some(record) = AwaitedRecord::find(node, tenant, event, key).await? else { continue };
            for job in record.commands()?.iter().filter(|job| self.mediator.viewer().sees(&job.envelope)) {
                let entry = self.job_entry(&job.name, Some(&job.payload), &job.envelope);
                self.page.lock().add([entry]);
            }
        }
        let (endpoints, mut jobs) = (&self.search.node.endpoints, self.jobs.lock().clone());
        if is_first {
            jobs.extend(endpoints.keys().map(|name| ((*name).to_owned(), self.search.key.to_owned())));
        }
        let is_command =
            |name: &str| endpoints.get(name).is_some_and(|one| one.info.kind == MessageKind::Command);
        let jobs: Vec<_> = jobs
            .into_iter()
            .filter(|(name, _)| is_command(name) && !self.search.node.is_tick(name))
            .collect();
        for some in jobs.chunks(LOOKUPS_MAX) {
            try_join_all(some.iter().map(|(name, key)| self.add_job(name, key))).await?;
        }
        Ok(())
    }

    async fn add_job(&self, name: &str, key: &str) -> Result<(), BoxError> {
        let (handler, tenant) = (self.handler(name), self.search.tenant);
        let step = |name: &str, state: &str, at, error: Option<&str>| {
            self.detail(&format!("step {name}"), state, at, error)
        };
        let finished = self.search.node.finished_workflow(name, tenant, key).await?;
        if let Some(finished) = finished.filter(|one| self.mediator.viewer().sees(&one.envelope())) {
            let steps = finished
                .steps
                .iter()
                .map(|one| step(&one.name, &one.state, one.at_unix_ms, one.error.as_deref()));
            let details = steps.chain([self.detail(handler, "done", None, None)]).collect();
            let at_unix_ms = finished.steps.iter().find_map(|step| step.at_unix_ms);
            let entry = entry(name, None, &finished.envelope());
            self.page.lock().add([HistoryEntry { job: Some(finished.job), at_unix_ms, details, ..entry }]);
        }
        if Envelope::check_key(key).is_err() {
            return Ok(());
        }
        let job = self.mediator.jobs().job(name, &tenant_key(tenant, key.to_owned()))?;
        let own_key = Some(self.mediator.own_key(key.to_owned()));
        let is_shown =
            key == self.search.key || self.page.lock().entries.iter().any(|entry| entry.job == own_key);
        let state = match job.state().await? {
            JobState::Unknown => return Ok(()),
            // It is known only as the cause of an event, whose entry names it. It may have been sent.
            JobState::Done(_) | JobState::DoneWithoutReply if !is_shown => return Ok(()),
            JobState::Running | JobState::Retrying if let Some(failure) = job.failure().await? => {
                let name = failure.step.map_or_else(|| handler.to_owned(), |step| format!("step {step}"));
                let state = format!("attempt {} failed, next at", failure.attempts);
                self.detail(&name, state, Some(failure.next_unix_ms), Some(&failure.error))
            }
            JobState::Running => self.detail(handler, "running", None, None),
            JobState::Retrying => self.detail(handler, "retrying", None, None),
            JobState::Waiting { event, until, .. } => {
                self.detail(handler, format!("waiting for {event} until"), Some(unix_ms(until)), None)
            }
            JobState::GaveUp { error, .. } => self.detail(handler, "gave up", None, Some(&error)),
            JobState::Done(outcome) if outcome.rejected => self.detail(handler, "rejected", None, None),
            JobState::Done(_) | JobState::DoneWithoutReply => self.detail(handler, "done", None, None),
        };
        let steps = job.shown_steps().await?;
        let at_unix_ms = steps.iter().find_map(|step| step.at_unix_ms);
        let steps = steps.iter().map(|one| step(&one.name, &one.state, one.at_unix_ms, one.error.as_deref()));
        let details = steps.chain([state]).collect();
        self.page.lock().add([HistoryEntry {
            name: name.to_owned(),
            job: own_key,
            at_unix_ms,
            details,
            ..HistoryEntry::default()
        }]);
        Ok(())
    }

    fn handler(&self, command: &str) -> &str {
        self.search.node.endpoints.get(command).map_or("", |endpoint| &endpoint.info.title)
    }
}
