//! A node meets what an invented later release has stored. It changes none of it, and runs nothing twice.
mod messages;
mod records;
mod workflows;

use convoke::{App, Node, Stores};

use crate::lab::{Lab, ready, reports};

/// Starts a node, and also returns its stores.
async fn start(lab: &Lab, app: App) -> (Node, Stores) {
    let mut kept = None;
    let app = lab.wire(app, |stores| kept.insert(stores).clone()).await;
    (ready(app.start().await.unwrap()).await, kept.unwrap())
}

async fn reports_newer(node: &Node, kind: &str) {
    let text = format!("a newer release of Convoke wrote the {kind}");
    let reported = tokio::time::timeout(std::time::Duration::from_secs(20), reports(node, &text)).await;
    reported.expect(&text);
}

pub(crate) async fn lab(store: &str, test: &str) -> Option<Lab> {
    match store {
        "nats" => Lab::nats(test).await,
        "redis" => Lab::redis(test).await,
        "postgres" => Lab::postgres(test).await,
        _ => Some(Lab::sqlite().await),
    }
}

/// Runs a test on each of these stores.
macro_rules! on_stores {
    ($test:ident: $($store:ident),+) => {
        mod $test {
            $(
                #[tokio::test(flavor = "multi_thread")]
                async fn $store() {
                    if let Some(lab) = crate::newer_release::lab(stringify!($store), stringify!($test)).await {
                        super::$test(lab).await;
                    }
                }
            )+
        }
    };
}
pub(crate) use on_stores;
