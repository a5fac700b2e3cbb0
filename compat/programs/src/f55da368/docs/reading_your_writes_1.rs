// docs/guides/reading-your-writes.md:6 of f55da368
use convoke::{Event, Handled, Outcome, Query, State, handler};
use std::{collections::HashSet, sync::{Arc, Mutex}};

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "seats.reserved.v1")]
struct Reserved(u32);

#[derive(Clone, serde::Serialize, serde::Deserialize, Query)]
#[query(name = "seats.is-free.v1", reply = bool)]
struct IsFree(u32);

type Taken = Arc<Mutex<HashSet<u32>>>;

#[handler(view)]
async fn reserved(Reserved(seat): Reserved, State(taken): State<Taken>) -> Handled {
    taken.lock().unwrap().insert(seat);
    Ok(())
}

#[handler(fresh)]
async fn is_free(IsFree(seat): IsFree, State(taken): State<Taken>) -> Outcome<IsFree> {
    Ok(!taken.lock().unwrap().contains(&seat))
}
