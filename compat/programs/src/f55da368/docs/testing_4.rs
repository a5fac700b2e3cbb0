// docs/guides/testing.md:213 of f55da368
use convoke_testing::{eventually, servers::RedisServer};

async fn orders_survive_a_redis_stall() {
    let Some(redis) = RedisServer::start_or_skip("orders survive a Redis stall").await else { return };
    // Start your app on `redis.url()` here.
    redis.pause(); // connections stay open, but get no replies
    redis.resume();
    eventually("Redis replies again", || redis.ask("PING")).await;
}
