// docs/guides/handlers.md:10 of f55da368
use std::{collections::HashMap, sync::Arc};
use convoke::{App, Outcome, Query, Service, State, handler, handlers};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "catalog.price.v1", reply = Option<u32>)]
struct GetPrice { product: String }

#[derive(Clone, Serialize, Deserialize, Query)]
#[query(name = "catalog.count.v1", reply = usize)]
struct CountProducts {}

type PriceList = Arc<HashMap<String, u32>>;

/// A function takes state through extractors.
#[handler]
async fn count(_: CountProducts, State(prices): State<PriceList>) -> Outcome<CountProducts> {
    Ok(prices.len())
}

/// A service's fields are cloned from the app's state.
#[derive(Service)]
struct Pricing { prices: PriceList }

#[handlers]
impl Pricing {
    #[handler]
    async fn price(&self, query: GetPrice) -> Outcome<GetPrice> {
        Ok(self.prices.get(&query.product).copied())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let prices: PriceList = Arc::new(HashMap::from([("tea".to_owned(), 450)]));
    let node = App::new("catalog").state(prices).discover().start().await?;
    assert_eq!(node.mediator().query(GetPrice { product: "tea".into() }).await?, Some(450));
    assert_eq!(node.mediator().query(CountProducts {}).await?, 1);
    node.stop().await;
    Ok(())
}
