// docs/guides/events.md:6 of 84001220
use convoke::{Event, Handled, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "parcels.shipped.v1", key = parcel)]
struct Shipped { parcel: u64 }

#[handler(group = "mail")]
async fn notify(event: Shipped) -> Handled {
    println!("parcel {} is on its way", event.parcel);
    Ok(())
}
