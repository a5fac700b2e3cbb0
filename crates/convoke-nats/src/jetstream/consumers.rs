//! Finds, lists and deletes the consumers of a stream.

use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::api::{ApiError, CONSUMER_NOT_FOUND};
use crate::connection::request::RequestInbox;

/// The most pages of consumer names that a node reads. The server puts 1,024 on each.
const NAME_PAGES_MAX: usize = 64;

#[derive(Deserialize)]
struct ConsumerPage<T> {
    total: usize,
    consumers: Option<Vec<T>>,
}

impl RequestInbox {
    /// Returns `None` if the stream has no such consumer.
    pub(crate) async fn find_consumer<T: DeserializeOwned>(
        &self,
        stream: &str,
        name: &str,
    ) -> Result<Option<T>, ApiError> {
        self.api_if_exists(&format!("CONSUMER.INFO.{stream}.{name}"), &Value::Null, &[CONSUMER_NOT_FOUND])
            .await
    }

    /// Deletes a consumer. One that is already gone is not an error.
    pub(crate) async fn delete_consumer(&self, stream: &str, name: &str) -> Result<(), ApiError> {
        let verb = format!("CONSUMER.DELETE.{stream}.{name}");
        self.api_if_exists::<Value>(&verb, &Value::Null, &[CONSUMER_NOT_FOUND]).await.map(drop)
    }

    pub(crate) async fn consumer_names(&self, stream: &str) -> Result<Vec<String>, ApiError> {
        self.list_consumers(&format!("CONSUMER.NAMES.{stream}"), NAME_PAGES_MAX).await
    }

    /// Reads up to `pages_max` pages of a `CONSUMER.NAMES` or `CONSUMER.LIST` request.
    pub(crate) async fn list_consumers<T: DeserializeOwned>(
        &self,
        verb: &str,
        pages_max: usize,
    ) -> Result<Vec<T>, ApiError> {
        let mut all = Vec::new();
        for _ in 0..pages_max {
            let offset = all.len();
            let page: ConsumerPage<T> = self.api(verb, &json!({ "offset": offset })).await?;
            all.extend(page.consumers.unwrap_or_default());
            if all.len() == offset || all.len() >= page.total {
                break;
            }
        }
        Ok(all)
    }
}
