// docs/guides/outbox.md:156 of f55da368
use convoke::{Command, Context, Event, Outcome, Rejection, State, handler, redis};

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "stock.reserve.v1", error = Rejection, idempotent)]
struct Reserve { sku: String, count: u32 }

#[derive(Clone, serde::Serialize, serde::Deserialize, Event)]
#[event(name = "stock.reserved.v1", key = sku)]
struct Reserved { sku: String, count: u32 }

#[handler]
async fn reserve(cmd: Reserve, cx: &Context, State(redis): State<redis::Connection>) -> Outcome<Reserve> {
    let (key, count) = (redis.key(format!("stock:{}", cmd.sku)), i64::from(cmd.count));
    let stock: Option<i64> = redis.query(redis::cmd("GET").arg(&key)).await?;
    if stock.unwrap_or(0) < count {
        Err(Rejection::conflict("sold-out", "there is not enough stock"))?;
    }
    cx.commit_with(redis::Commit::new().if_at_least(&key, count).add(&key, -count))?;
    cx.publish(Reserved { sku: cmd.sku, count: cmd.count });
    Ok(())
}
