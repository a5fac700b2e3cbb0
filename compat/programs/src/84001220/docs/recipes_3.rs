// docs/start/recipes.md:59 of 84001220
use convoke::{Command, Context, Event, OrFault, Outcome, Rejection, handler};
use convoke::sql::{Tx, sqlx::{self, Postgres}};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "recipes.reserve.v1", error = Rejection, idempotent)]
struct Reserve { show: String, seats: u16 }

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "recipes.reserved.v1", key = show)]
struct Reserved { show: String, seats: i32 }

fn decide(free: i32, reserve: Reserve) -> Result<Reserved, Rejection> {
    let seats = i32::from(reserve.seats);
    if seats > free {
        return Err(Rejection::conflict("sold-out", format!("only {free} seats are left")));
    }
    Ok(Reserved { show: reserve.show, seats })
}

fn apply(free: i32, reserved: &Reserved) -> i32 {
    free - reserved.seats
}

#[handler]
async fn reserve(reserve: Reserve, cx: &Context, mut tx: Tx<Postgres>) -> Outcome<Reserve> {
    let load = sqlx::query_scalar("SELECT free FROM shows WHERE name = $1 FOR UPDATE").bind(&reserve.show);
    let free: Option<i32> = load.fetch_optional(&mut *tx).await.or_fault()?;
    let free = free.ok_or_else(|| Rejection::not_found("unknown-show", "there is no such show"))?;
    let reserved = decide(free, reserve)?;
    let save = sqlx::query("UPDATE shows SET free = $1 WHERE name = $2");
    save.bind(apply(free, &reserved)).bind(&reserved.show).execute(&mut *tx).await.or_fault()?;
    cx.publish(reserved);
    Ok(())
}
