//! Lists the dead letters of a key or a tenant. A running node finds them, because only it can decode its messages.
use convoke_core::report::{JobReply, JobRequest};

use super::desk::{JobDesk, Wanted, unexpected};
use crate::{
    CommandFailure, Exit,
    cli::{DeadFilter, ListFlags},
    dead::{DeadLetterDesk, ShownPage},
    print::Printer,
    settings::Settings,
};

pub(crate) async fn list(
    (key, tenant): (Option<String>, Option<String>),
    (filter, page): (DeadFilter, ListFlags),
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let node = JobDesk::open(settings, filter.service.as_deref(), Wanted::Service).await?;
    let desk = DeadLetterDesk::open_for(settings, filter.service.as_deref()).await?;
    let (mut found, mut undecodable) = (ShownPage { letters: Vec::new(), next: Some(page.after) }, 0);
    while let Some(after) = found.next.filter(|_| found.letters.len() < page.limit) {
        let request = JobRequest::FindDeadLetters { key: key.clone(), tenant: tenant.clone(), after };
        let JobReply::DeadLetters { numbers, unread, next } = node.ask_each(&request).await? else {
            return Err(unexpected());
        };
        (found.next, undecodable) = (next, undecodable + unread);
        for number in numbers {
            if found.letters.len() == page.limit {
                found.next = Some(number.saturating_sub(1));
                break;
            }
            found.letters.extend(desk.listed(number, &filter).await?);
        }
    }
    let gap = format!(
        "{undecodable} dead letters cannot be decoded, and may have the key; list them without --key"
    );
    if undecodable > 0 && found.letters.is_empty() {
        return Err(CommandFailure::failed(format!("no dead letter was found, but {gap}")));
    }
    printer.data(&found, || if undecodable > 0 { format!("{found}\n{gap}") } else { found.to_string() });
    Ok(if undecodable > 0 { Exit::Failed } else { Exit::Fine })
}
