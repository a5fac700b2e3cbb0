//! Pairs a service's store with its broker.
use convoke_core::{Stores, backend::pairing::adopt, in_process::InProcess};
use serde_json::json;

use crate::{
    CommandFailure, Exit,
    cli::StoreCommand,
    database, outbox,
    print::{Printer, wrapped},
    settings::{self, Settings},
};

const WIDTH: usize = 80;

pub(crate) async fn run(
    StoreCommand::Adopt { service, database, without_broker, in_nats }: &StoreCommand,
    settings: &Settings,
    printer: &Printer,
) -> Result<Exit, CommandFailure> {
    let nats = if *without_broker { None } else { Some(settings::connect(settings).await?) };
    if let Some(nats) = &nats {
        nats.client_of(&settings.namespace)?.check_format().await?;
    }
    let stores: Stores = match (database.or_configured(settings), &settings.redis, &nats) {
        (.., Some(nats)) if *in_nats => nats.stores_with(settings.stores.clone())?.into(),
        (Some(url), ..) => database::node_stores(&url).await?,
        (None, Some(redis), _) => outbox::connect_redis(redis).await?.into(),
        (None, None, _) => {
            return Err(CommandFailure::usage(
                "no store was given: set --database, --redis (or REDIS_URL) or --in-nats",
            ));
        }
    };
    let (adopted, broker) = match &nats {
        Some(nats) => (adopt(&settings.namespace, service, &stores, nats).await, "this NATS"),
        None => (adopt(&settings.namespace, service, &stores, &InProcess::new()).await, "no broker"),
    };
    let replaced = adopted.map_err(|error| CommandFailure::failed(error.to_string()))?;
    let store = stores.idempotency.name();
    printer.data(&json!({ "service": service, "store": store, "replaced": replaced }), || {
        let before = replaced.as_ref().map_or_else(String::new, |conflict| format!(": {conflict}"));
        wrapped(&format!("the {store} store of {service} is paired with {broker}{before}"), 0, WIDTH)
    });
    Ok(Exit::Fine)
}
