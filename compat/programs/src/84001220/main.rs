//! Programs written against 84001220 that must go on compiling. Never edit them. `bin/run-84001220.rs` has those that run.

mod names;
mod traits;

mod docs {
    mod backlogs_and_limits_2;
    mod events_1;
    mod events_2;
    mod events_3;
    mod handlers_1;
    mod http_4;
    mod outbox_2;
    mod read_models_1;
    mod read_models_2;
    mod read_models_3;
    mod readme_1;
    mod recipes_1;
    mod recipes_2;
    mod recipes_3;
    mod tenants_1;
}

fn main() {}
