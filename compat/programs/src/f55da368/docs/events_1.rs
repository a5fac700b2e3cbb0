// docs/guides/events.md:32 of f55da368
use convoke::Event;

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "parcels.packed.v1", key = parcel)]
struct Packed { parcel: u64 }

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "parcels.shipped.v1", key = parcel)]
struct Shipped { parcel: u64 }
