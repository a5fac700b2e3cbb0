//! The in-process bus on a database keeps the promises of a transport for jobs, groups and dead letters.
//!
//! Each transport has its own bus, like a process, so all that passes from one node to the next passes through the table.
use std::{sync::Arc, time::Duration};

use convoke_conformance::transport::Fixture;
use convoke_core::{Config, Stores, backend::transport::Transport, in_process::InProcess};
use convoke_testing::servers::PostgresServer;

use crate::support::{SqliteFile, migrated, stores};

struct Processes<S> {
    stores: Stores,
    _server: S,
}

impl<S> Fixture for Processes<S> {
    async fn transport(&self) -> Arc<dyn Transport> {
        let mut config = Config::default();
        config.lease = Duration::from_secs(2);
        Arc::new(InProcess::durable(&self.stores, &config))
    }
}

async fn sqlite(_test: &str) -> Option<Processes<SqliteFile>> {
    let file = SqliteFile::new();
    Some(Processes { stores: stores(&file.pool().await).await.into(), _server: file })
}

async fn postgres(test: &str) -> Option<Processes<PostgresServer>> {
    let server = PostgresServer::builder().option("fsync", "off").start_or_skip(test).await?;
    Some(Processes { stores: stores(&migrated(&server).await).await.into(), _server: server })
}

/// The other promises need requests or live events between nodes, several services on one bus, or eviction.
macro_rules! promises {
    ($fixture:path) => {
        convoke_conformance::transport! { @each $fixture;
            jobs {
                each_job_goes_to_one_node_of_the_service
                jobs_wait_for_a_node_and_are_gone_when_they_are_settled
                a_job_stored_again_under_its_id_is_a_duplicate
                a_job_that_is_not_due_can_be_taken_back_once
                a_job_keeps_every_field_of_its_envelope
                jobs_that_a_node_leaves_unsettled_go_to_another
                jobs_of_a_node_that_is_gone_go_to_another
            }
            deployments {
                a_job_stored_before_its_handler_is_deployed_runs_once_it_is
                a_new_type_of_job_runs_after_an_old_node_restarts_next_to_a_new_one
                jobs_wait_during_a_rollback_and_run_when_their_handler_returns
                a_replayed_job_waits_for_a_node_that_has_its_handler
                a_backlog_of_one_type_of_job_delays_no_other_type
            }
            partitions {
                a_key_that_stands_still_holds_up_no_other
            }
            letters {
                a_letter_shows_everything_that_is_known
                a_replay_goes_to_one_member_of_the_group_that_failed
                a_replayed_job_goes_to_one_node_of_its_service
                a_replay_that_is_handed_back_comes_again
                a_dropped_letter_is_gone
                a_failure_that_is_told_twice_is_one_letter
                a_dropped_letter_that_holds_its_key_tells_its_handler
                what_is_parked_stays_in_order_and_is_bounded
                the_letter_of_a_group_without_members_stays_until_one_takes_it
            }
        }
    };
}

mod on_sqlite {
    promises!(super::sqlite);
}

mod on_postgres {
    promises!(super::postgres);
}
