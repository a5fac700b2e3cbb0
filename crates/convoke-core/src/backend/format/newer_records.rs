use std::{collections::BTreeMap, time::Duration};

use tracing::error;

use super::NewerFormat;
use crate::base::{
    log_limit::LogLimit,
    recent_problems::{RecentProblems, Shown},
    sync::Mutex,
};

/// How long health shows a kind of record after the node last met one. Work that waits meets it again sooner.
const SHOWN_FOR: Duration = Duration::from_mins(1);

/// Reports records of a newer release: in the log, and as sentences for health.
#[derive(Debug, Default)]
pub struct NewerRecords {
    kinds: RecentProblems<&'static str, ()>,
    logs: Mutex<BTreeMap<&'static str, LogLimit>>,
}

impl NewerRecords {
    /// Reports that an operation stopped at this record. Each kind of record is logged at most once a second.
    pub fn report(&self, error: &NewerFormat) {
        self.kinds.report(error.format.kind, (), Shown::For(SHOWN_FOR));
        let count = self.logs.lock().entry(error.format.kind).or_default().count();
        if let Some(count) = count {
            error!(%error, count, "failed to use a record that a newer release wrote; it is left as it is");
        }
    }

    /// Returns one sentence for each kind of record that was reported in the last minute. Only the log has their names,
    /// which can contain users' keys.
    pub fn problems(&self) -> Vec<String> {
        self.kinds.shown(|kind, ()| {
            format!(
                "a newer release of Convoke wrote the {kind} that some work here needs; upgrade this node"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::format::RecordFormat;

    #[tokio::test(start_paused = true)]
    async fn a_kind_is_shown_once_without_names_until_it_is_met_no_more() {
        let records = NewerRecords::default();
        for name in ["secret-1", "secret-2"] {
            records.report(&RecordFormat::new("claim", 1).newer(name, Some(2)));
        }
        let problems = records.problems();
        assert!(
            matches!(&*problems, [one] if one.contains("claim") && !one.contains("secret")),
            "{problems:?}"
        );
        tokio::time::advance(SHOWN_FOR).await;
        assert!(records.problems().is_empty());
    }
}
