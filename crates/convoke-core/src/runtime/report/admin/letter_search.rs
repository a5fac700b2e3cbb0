//! Finds dead letters by key and tenant, for a tool that cannot decode messages and does not know the tenant header.
use super::{JobAdmin, JobAdminError, JobAdminErrorKind, JobReply};
use crate::{backend::dead_letter::DeadLetterFilter, runtime::key_search::KeySearch};

/// The dead letters that one request examines.
const BATCH: usize = 256;

impl JobAdmin {
    pub(super) async fn find_dead_letters(
        &self,
        key: Option<&str>,
        tenant: Option<&str>,
        after: u64,
    ) -> Result<JobReply, JobAdminError> {
        let (node, service) = (&self.mediator.node, self.mediator.service());
        if tenant.is_some() && node.tenant_header.is_none() {
            return Err(JobAdminError::new(
                JobAdminErrorKind::Invalid,
                format!("the service {service} has no tenants"),
            ));
        }
        let failed = |cause: String| {
            JobAdminError::new(
                JobAdminErrorKind::Unavailable,
                format!("failed to search the dead letters: {cause}"),
            )
        };
        let letters =
            self.mediator.dead_letters().ok_or_else(|| failed("the transport keeps none".to_owned()))?;
        let filter = DeadLetterFilter::all().service(service);
        let page = letters
            .list(&filter, after, BATCH, self.deadline())
            .await
            .map_err(|error| failed(error.to_string()))?;
        let (mut numbers, mut unread) = (Vec::new(), 0);
        for stored in &page.letters {
            let message = &stored.letter.message;
            let own_tenant = node.tenant_of(&message.envelope);
            if tenant.is_some() && tenant != own_tenant {
                continue;
            }
            match key.map(|key| KeySearch::new(node, own_tenant, key)) {
                Some(search)
                    if !search.matches_job(&message.name, Some(&message.payload), &message.envelope) =>
                {
                    unread += search.unread().len();
                }
                _ => numbers.push(stored.number),
            }
        }
        Ok(JobReply::DeadLetters { numbers, unread, next: page.next })
    }
}
