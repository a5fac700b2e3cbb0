//! Finds, lists and deletes the consumers of a stream.

use std::{collections::BTreeMap, time::Duration};

use convoke_core::backend::sync::Mutex;
use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{
    api::{ApiError, CONSUMER_NOT_FOUND},
    declare::StreamInfo,
};
use crate::connection::request::RequestInbox;

/// The most pages of consumer names that are read.
const NAME_PAGES_MAX: usize = 100;
/// The names that the server puts on a page.
const PAGE: usize = 1024;
/// The consumers that are looked up concurrently.
const LOOKUPS_MAX: usize = 32;
/// The most listings while consumers disappear, and the pause between two.
const LISTINGS_MAX: usize = 10;
const LISTING_PAUSE: Duration = Duration::from_millis(100);
/// The interval at which remembered names are listed although their number is the same: one may have replaced another.
const LIST_EVERY: Duration = Duration::from_secs(300);

#[derive(Deserialize)]
struct NamePage {
    total: usize,
    consumers: Option<Vec<String>>,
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

    /// Returns the sorted names. None is left out that exists during the whole call.
    pub(crate) async fn consumer_names(&self, stream: &str) -> Result<Vec<String>, ApiError> {
        let verb = &format!("CONSUMER.NAMES.{stream}");
        all_names(|offset| async move { self.api(verb, &json!({ "offset": offset })).await }).await
    }

    /// Returns the state of each consumer whose name is wanted. It fails if one of them does not reply.
    ///
    /// `CONSUMER.LIST` would bring those of all services, in pages that can exceed `max_payload`.
    pub(crate) async fn consumers<T: DeserializeOwned>(
        &self,
        stream: &str,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<T>, ApiError> {
        self.consumers_among(stream, &mut self.consumer_names(stream).await?, is_wanted).await
    }

    /// Like [`consumers`](Self::consumers), from names that are known. It lists them again if a consumer is gone, because
    /// its successor has another name.
    async fn consumers_among<T: DeserializeOwned>(
        &self,
        stream: &str,
        names: &mut Vec<String>,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<T>, ApiError> {
        let missing = |error| ApiError::unavailable(format!("a consumer's state is unknown: {error}"));
        let mut found = BTreeMap::new();
        for _ in 0..LISTINGS_MAX {
            let wanted = names.iter().filter(|name| is_wanted(name) && !found.contains_key(*name));
            let unknown: Vec<_> = wanted.cloned().collect();
            let lookups: Vec<_> = unknown.iter().map(|name| self.find_consumer(stream, name)).collect();
            let states: Vec<Option<T>> =
                stream::iter(lookups).buffered(LOOKUPS_MAX).try_collect().map_err(missing).await?;
            let is_complete = states.iter().all(Option::is_some);
            found.extend(unknown.into_iter().zip(states).filter_map(|(name, state)| Some((name, state?))));
            if is_complete {
                return Ok(names.iter().filter_map(|name| found.remove(name)).collect());
            }
            sleep(LISTING_PAUSE).await;
            *names = self.consumer_names(stream).await?;
        }
        Err(ApiError::unavailable(format!("the consumers of {stream} keep changing")))
    }
}

/// The last names of each stream's consumers, for those who ask regularly. The server can list only those of all services.
#[derive(Debug, Default)]
pub(crate) struct ConsumerListings(Mutex<BTreeMap<String, (Instant, Vec<String>)>>);

impl ConsumerListings {
    /// Like [`RequestInbox::consumers`], but its traffic does not grow with the consumers that are not wanted.
    pub(crate) async fn consumers<T: DeserializeOwned>(
        &self,
        requests: &RequestInbox,
        stream: &str,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<T>, ApiError> {
        let StreamInfo { state, .. } = requests.api(&format!("STREAM.INFO.{stream}"), &Value::Null).await?;
        let known = self.0.lock().get(stream).filter(|(at, _)| at.elapsed() < LIST_EVERY).cloned();
        let (at, mut names) = match known {
            Some(known) if known.1.len() as u64 == state.consumer_count => known,
            _ => (Instant::now(), requests.consumer_names(stream).await?),
        };
        let found = requests.consumers_among(stream, &mut names, is_wanted).await;
        self.0.lock().insert(stream.to_owned(), (at, names));
        found
    }
}

/// Reads the page at each offset. Deletions move names to lower offsets, so a page counts only if it overlaps those before.
async fn all_names<F>(page_at: impl Fn(usize) -> F) -> Result<Vec<String>, ApiError>
where
    F: Future<Output = Result<NamePage, ApiError>>,
{
    let (mut names, mut offset) = (Vec::<String>::new(), 0);
    for _ in 0..NAME_PAGES_MAX {
        let NamePage { total, consumers } = page_at(offset).await?;
        let page = consumers.unwrap_or_default();
        if offset > 0 && page.first().is_none_or(|first| Some(first) > names.last()) {
            offset = offset.saturating_sub(PAGE / 2);
            continue;
        }
        let end = offset + page.len();
        names.retain(|name| offset > 0 && Some(name) < page.first());
        names.extend(page);
        if end >= total {
            return Ok(names);
        }
        offset = end.saturating_sub(1);
    }
    Err(ApiError::unavailable("the stream has too many consumers to list; run `convoke prune`".to_owned()))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test]
    async fn no_name_is_skipped_when_others_are_deleted_between_pages() {
        for deleted in [0, 1, 2, 700] {
            let all = RefCell::new((0..3000).map(|n| format!("{n:04}")).collect::<Vec<_>>());
            let listed = all_names(|offset| {
                let mut all = all.borrow_mut();
                let consumers = Some(all.iter().skip(offset).take(PAGE).cloned().collect());
                let page = NamePage { total: all.len(), consumers };
                all.retain(|name| *name >= format!("{deleted:04}"));
                std::future::ready(Ok(page))
            });
            let listed = listed.await.expect("the names");
            assert!(listed.ends_with(&all.borrow()), "{deleted} were deleted");
            assert!(listed.is_sorted_by(|a, b| a < b), "{deleted} were deleted");
        }
    }
}
