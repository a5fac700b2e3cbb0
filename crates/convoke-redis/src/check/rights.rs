//! Whether the user may do what nodes do.

use std::error::Error as _;
use std::sync::LazyLock;

use convoke_core::{backend::store::StoreError, health::Finding};
use redis::{FromRedisValue, RedisError};

use crate::keys::StoreKeys;
use crate::pool::{RedisOperation, WatchedConnection};
use crate::reply::unexpected;
use crate::script::{LuaScript, ScriptCall};

static RIGHTS: LazyLock<LuaScript> = LazyLock::new(|| LuaScript::new(include_str!("../lua/rights.lua")));

/// The commands that Convoke runs on its keys, each with the least number of arguments after the key. A test compares the list with
/// the scripts.
const ON_KEYS: [(&str, u8); 15] = [
    ("exists", 0),
    ("get", 0),
    ("hget", 1),
    ("hincrby", 2),
    ("hmget", 1),
    ("hset", 2),
    ("incr", 0),
    ("pexpire", 1),
    ("pttl", 0),
    ("set", 1),
    ("type", 0),
    ("xadd", 3),
    ("xdel", 1),
    ("xlen", 0),
    ("xrange", 2),
];

/// Asks by a script, as claims and commits are made, and changes nothing. `None`: nothing is missing.
pub(crate) async fn missing(
    link: &WatchedConnection,
    keys: &StoreKeys,
) -> Result<Option<Finding>, StoreError> {
    let call = probing(&RIGHTS, &keys.layout());
    let answer = link.repeated(RedisOperation::Script(&call)).await;
    let denied = match answer {
        Ok(answer) => Vec::from_redis_value(answer).map_err(unexpected)?,
        Err(error) => vec![denied_itself(&error).ok_or(error)?],
    };
    if ON_KEYS.iter().all(|(command, _)| denied.iter().any(|denied| denied == command)) {
        let begin = format!("{}:", keys.prefix());
        let found = format!("this user may not use the keys that begin with `{begin}`");
        return Ok(Some(Finding::error("redis", found).remedy(format!("allow `~{begin}*`"))));
    }
    Ok((!denied.is_empty()).then(|| {
        let allow: Vec<_> = denied.iter().map(|command| format!("`+{command}`")).collect();
        Finding::error("redis", format!("this user may not run {}", denied.join(", ")))
            .remedy(format!("allow {}", allow.join(" ")))
    }))
}

fn probing<'a>(script: &'a LuaScript, key: &str) -> ScriptCall<'a> {
    let call = script.call(&[]).text(key);
    ON_KEYS.into_iter().fold(call, |call, (command, arguments)| call.text(command).text(arguments))
}

/// The command by which scripts are called, when that is refused already.
fn denied_itself(error: &StoreError) -> Option<String> {
    let error: &RedisError = error.source()?.downcast_ref()?;
    let command = || error.detail()?.split('\'').nth(1).map(str::to_owned);
    (error.code() == Some("NOPERM")).then(|| command().unwrap_or_else(|| "evalsha".to_owned()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use convoke_testing::servers::RedisServer;

    use super::{LuaScript, ON_KEYS, probing};

    /// Redis 8.6.2 and later reject a probe with the wrong number of arguments. Older versions do not, so this asks for the arity.
    #[tokio::test]
    async fn each_probe_has_the_arity_of_its_command() {
        let Some(server) = RedisServer::start_or_skip("each_probe_has_the_arity_of_its_command").await else {
            return;
        };
        let client = redis::Client::open(server.url()).expect("the URL is valid");
        let mut connection = client.get_multiplexed_async_connection().await.expect("redis is up");
        let recording = LuaScript::new(concat!(
            "local probes, info = {}, function(name) return redis.call('COMMAND', 'INFO', name)[1] end
            local redis = { acl_check_cmd = function(name, ...)
              probes[#probes + 1] = { name, 1 + select('#', ...), info(name)[2] }
              return true
            end }
            local function run()\n",
            include_str!("../lua/rights.lua"),
            "end run() return probes",
        ));
        let call = probing(&recording, "key").by_source();
        let probes: Vec<(String, i64, i64)> =
            call.query_async(&mut connection).await.expect("the script runs");
        assert!(probes.len() >= ON_KEYS.len(), "{probes:?}");
        // A negative arity is a minimum.
        let fits = |words: i64, arity: i64| if arity < 0 { words >= -arity } else { words == arity };
        let wrong: Vec<_> = probes.iter().filter(|(_, words, arity)| !fits(*words, *arity)).collect();
        assert!(wrong.is_empty(), "{wrong:?}");
    }

    #[test]
    fn what_our_scripts_run_is_asked_for() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/lua");
        let mut run = BTreeSet::new();
        for script in std::fs::read_dir(folder).expect("the scripts are there") {
            let text = std::fs::read_to_string(script.expect("a script").path()).expect("text");
            let calls = text.split("redis.call('").skip(1);
            run.extend(calls.filter_map(|call| call.split('\'').next()).map(str::to_lowercase));
        }
        assert!(run.remove("time"), "which has no key");
        assert_eq!(run, ON_KEYS.map(|(command, _)| command.to_owned()).into());
    }
}
