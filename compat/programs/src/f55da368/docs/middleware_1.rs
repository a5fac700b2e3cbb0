// docs/guides/middleware.md:5 of f55da368
fn main() {
use std::time::{Duration, Instant};
use convoke::App;
use convoke::behavior::{Behavior, ConcurrencyLimit, Delivered, Delivery, Next, Retry};
use tower::timeout::TimeoutLayer;

struct LogDuration;

impl Behavior for LogDuration {
    async fn around(&self, delivery: Delivery, next: Next<'_>) -> Delivered {
        let (name, start) = (delivery.name(), Instant::now());
        let delivered = next.run(delivery).await;
        println!("{name} took {:?}", start.elapsed());
        delivered
    }
}

let app = App::new("seats")
    .behavior(LogDuration)
    .behavior(ConcurrencyLimit::new(64))
    .layer(TimeoutLayer::new(Duration::from_secs(5)))
    .behavior(Retry::attempts(3));
}
