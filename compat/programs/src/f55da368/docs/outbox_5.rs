// docs/guides/outbox.md:198 of f55da368
use std::sync::LazyLock;
use convoke::{Command, Context, Outcome, Rejection, State, handler, redis::{Connection, LuaScript}};

/// KEYS[1] counts the free seats, starting at 100. KEYS[2] keeps this command's result for two days.
static TAKE: LazyLock<LuaScript> = LazyLock::new(|| LuaScript::new("
    local before = redis.call('GET', KEYS[2])
    if before then return tonumber(before) end
    local left = tonumber(redis.call('GET', KEYS[1]) or 100) - ARGV[1]
    if left < 0 then return -1 end
    redis.call('SET', KEYS[1], left)
    redis.call('SET', KEYS[2], left, 'PX', 172800000)
    return left
"));

#[derive(Clone, serde::Serialize, serde::Deserialize, Command)]
#[command(name = "seats.take.v1", reply = i64, error = Rejection, idempotent)]
struct TakeSeats { show: String, seats: u32 }

#[handler]
async fn take(cmd: TakeSeats, cx: &Context, State(redis): State<Connection>) -> Outcome<TakeSeats> {
    let free = redis.key(format!("seats:{{{}}}", cmd.show)); // the braces keep both keys in one slot
    let taken = format!("{free}:{}", cx.id());
    let left: i64 = redis.repeating().invoke(&TAKE, &[&free, &taken], &[cmd.seats.to_string().as_bytes()]).await?;
    if left < 0 {
        Err(Rejection::conflict("sold-out", "there are not enough free seats"))?;
    }
    Ok(left)
}
