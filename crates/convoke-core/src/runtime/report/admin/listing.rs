//! Finds waiting workflows among the delayed commands, where each open wait has a timer.
use std::{collections::HashSet, time::Duration};

use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::{
    JobAdmin, JobAdminError, JobAdminErrorKind, JobPhase, JobReport, WorkflowPage, report::LISTED_STEPS_MAX,
};
use crate::{
    backend::transport::DelayedCommand,
    runtime::tenant::tenant_key,
    workflow::{JobErrorKind, is_wait_timer},
};

/// The delayed commands that are examined in one call to the broker.
const BATCH: usize = 32;
/// The most delayed commands that are examined for one page. Most of them may be plain delayed jobs.
const EXAMINED_MAX: usize = 4096;
/// A search returns what it has after this time.
const SEARCH_FOR: Duration = Duration::from_secs(2);

impl JobAdmin {
    /// Returns a page of this service's workflows that are waiting for an event, optionally of one command only.
    ///
    /// Start with `after` at 0, and continue with [`WorkflowPage::next`]. The cost of a page does not depend on the
    /// number of waiting workflows. A workflow that has several open waits, or begins a new one while you page, can
    /// appear on more than one page.
    ///
    /// # Errors
    /// Returns an error if `limit` is not from 1 to [`PAGE_MAX`](Self::PAGE_MAX), this node does not handle the command,
    /// or the broker or the stores are unavailable.
    pub async fn waiting(
        &self,
        command: Option<&str>,
        after: u64,
        limit: usize,
    ) -> Result<WorkflowPage, JobAdminError> {
        if !(1..=Self::PAGE_MAX).contains(&limit) {
            let text = format!("a page has 1 to {} workflows, not {limit}", Self::PAGE_MAX);
            return Err(JobAdminError::new(JobAdminErrorKind::Invalid, text));
        }
        command.map(|command| self.handler_of(command)).transpose()?;
        let (timers, next) = self.timers(command, after, limit).await?;
        let workflows = try_join_all(timers.iter().map(|timer| self.of_timer(timer))).await?;
        Ok(WorkflowPage { workflows: workflows.into_iter().flatten().collect(), next })
    }

    /// Returns one timer for each of up to `limit` jobs, and the position after which to continue.
    async fn timers(
        &self,
        command: Option<&str>,
        mut after: u64,
        limit: usize,
    ) -> Result<(Vec<DelayedCommand>, Option<u64>), JobAdminError> {
        let (mut timers, mut seen, end) = (Vec::new(), HashSet::new(), Instant::now() + SEARCH_FOR);
        let viewer = self.mediator.viewer();
        let is_wanted = |delayed: &DelayedCommand| {
            is_wait_timer(&delayed.envelope)
                && viewer.sees(&delayed.envelope)
                && command.is_none_or(|command| command == delayed.name)
                && self.mediator.node.endpoints.contains_key(&*delayed.name)
        };
        for _ in 0..EXAMINED_MAX / BATCH {
            let page = self.mediator.node.transport.delayed(after, BATCH, self.deadline()).await.map_err(
                |error| {
                    JobAdminError::new(
                        JobAdminErrorKind::Unavailable,
                        format!("failed to list waiting workflows: {error}"),
                    )
                },
            )?;
            for timer in page.commands.into_iter().filter(is_wanted) {
                if !seen.insert((timer.name.clone(), self.key_of(&timer))) {
                    continue;
                }
                if timers.len() == limit {
                    return Ok((timers, Some(timer.position.saturating_sub(1))));
                }
                timers.push(timer);
            }
            let Some(next) = page.next else { return Ok((timers, None)) };
            after = next;
            if timers.len() == limit || Instant::now() >= end {
                break;
            }
        }
        Ok((timers, Some(after)))
    }

    fn key_of(&self, timer: &DelayedCommand) -> Option<String> {
        let key = timer.envelope.idempotency_key.as_deref()?;
        Some(tenant_key(self.mediator.node.tenant_of(&timer.envelope), key.to_owned()))
    }

    /// Returns `None` if the workflow has moved on since its timer was stored.
    async fn of_timer(&self, timer: &DelayedCommand) -> Result<Option<JobReport>, JobAdminError> {
        let Some(key) = &self.key_of(timer) else { return Ok(None) };
        // A wait from before the app had tenants cannot be looked up. It is dead-lettered when it continues.
        let Ok(job) = self.job(&timer.name, key) else { return Ok(None) };
        let report = match job.state().await {
            Ok(state) => JobReport::of(&timer.name, key, state),
            Err(error) if matches!(error.kind(), JobErrorKind::InvalidKey | JobErrorKind::InvalidTenant) => {
                None
            }
            Err(error) => return Err(error.into()),
        };
        let report = match report {
            Some(report) if report.state == JobPhase::Waiting => report,
            // Earlier releases do not record a wait, so only its timer shows it.
            Some(report) if report.state == JobPhase::Retrying && job.failure().await?.is_none() => {
                report.waiting_until(timer.due)
            }
            _ => return Ok(None),
        };
        Ok(Some(report.with_steps(job.steps().await?, LISTED_STEPS_MAX)))
    }
}
