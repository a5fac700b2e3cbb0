//! Programs written against f55da368 that must go on compiling. Never edit them.
#![allow(dead_code, unused)]

mod names;
mod traits;

mod docs {
    mod backlogs_and_limits_1;
    mod backlogs_and_limits_2;
    mod backlogs_and_limits_3;
    mod backlogs_and_limits_4;
    mod comparison_1;
    mod comparison_2;
    mod comparison_3;
    mod comparison_6;
    mod custom_backends_1;
    mod errors_1;
    mod errors_2;
    mod events_1;
    mod handlers_1;
    mod handlers_2;
    mod http_1;
    mod http_2;
    mod http_3;
    mod http_4;
    mod http_5;
    mod http_6;
    mod idempotency_1;
    mod jobs_1;
    mod jobs_2;
    mod key_value_and_locks_1;
    mod key_value_and_locks_2;
    mod key_value_and_locks_3;
    mod leader_election_1;
    mod leader_election_2;
    mod messages_1;
    mod messages_2;
    mod messages_3;
    mod middleware_1;
    mod outbox_1;
    mod outbox_2;
    mod outbox_3;
    mod outbox_4;
    mod outbox_5;
    mod read_models_1;
    mod reading_your_writes_1;
    mod schedules_1;
    mod stores_1;
    mod tenants_1;
    mod testing_1;
    mod testing_2;
    mod testing_3;
    mod testing_4;
}

// docs/guides/workflows.md shows parts of these.
mod workflows {
    mod approval;
    mod cancellation;
    mod reminders;
    mod request_reply;
    mod transfer;
}

// docs/start/tutorial.md. Its files name each other from the crate root.
#[path = "tutorial/handlers.rs"]
mod handlers;
#[path = "tutorial/messages.rs"]
mod messages;

fn main() {}
