// docs/guides/events.md:42 of 84001220
use convoke::{BatchContext, Event, Handled, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "parcels.shipped.v1", key = parcel)]
struct Shipped { parcel: u64 }

#[handler(group = "search")]
async fn index(events: &[Shipped], cx: &BatchContext) -> Handled {
    for (event, id) in events.iter().zip(cx.ids()) {
        println!("parcel {} was shipped in event {id}", event.parcel);
    }
    Ok(())
}
