// docs/guides/messages.md:5 of f55da368
use convoke::{Command, Event, Query, Rejection};
use serde::{Deserialize, Serialize};

/// Reserves seats, and replies with the number that are left.
#[derive(Clone, Serialize, Deserialize, Command)]
#[command(name = "seats.reserve.v1", reply = u32, error = Rejection, idempotent)]
struct ReserveSeats { show: String, seats: u32 }

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "seats.free.v1", reply = u32)]
struct FreeSeats { show: String }

/// Events for the same show are handled in order.
#[derive(Clone, Serialize, Deserialize, Event)]
#[event(name = "seats.reserved.v1", key = show)]
struct SeatsReserved { show: String, seats: u32 }
