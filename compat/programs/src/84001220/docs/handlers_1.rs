// docs/guides/handlers.md:6 of 84001220
use std::{collections::HashMap, sync::Arc};
use convoke::{App, Outcome, Query, State, handler};

#[derive(Clone, serde::Serialize, serde::Deserialize, Query)]
#[query(name = "catalog.price.v1", reply = Option<u32>)]
struct GetPrice { product: String }

type PriceList = Arc<HashMap<String, u32>>;

#[handler]
async fn price(query: GetPrice, State(prices): State<PriceList>) -> Outcome<GetPrice> {
    Ok(prices.get(&query.product).copied())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let prices: PriceList = Arc::new(HashMap::from([("tea".to_owned(), 450)]));
    let node = App::new("catalog").edition(2027).state(prices).discover().start().await?;
    assert_eq!(node.mediator().query(GetPrice { product: "tea".into() }).await?, Some(450));
    node.stop().await;
    Ok(())
}
