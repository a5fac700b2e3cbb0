//! Places for server-sent events, and responses after which a browser's `EventSource` connects again.
use std::collections::HashMap;
use std::sync::{Arc, Once};

use axum::response::Response;
use convoke_core::backend::{sync::Mutex, transport::LogLimit};
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, Method, Request, StatusCode};

use super::config::ServeConfig;
use crate::event_stream::EVENT_STREAM;

/// The default of `streams_max`, unless `connections_max` is large.
const STREAMS_MAX: usize = 10_000;
/// The file descriptors that streams leave for brokers, databases and files, in addition to `connections_max`.
const FILES_RESERVED: usize = 512;

/// The places of one server's event streams.
#[derive(Debug)]
pub(super) struct StreamPlaces {
    max: usize,
    /// `max`, if the process could open enough files.
    wanted: usize,
    taken: Mutex<TakenPlaces>,
    few_files_line: Once,
    full_lines: LogLimit,
}

#[derive(Debug, Default)]
struct TakenPlaces {
    all: usize,
    by_tenant: HashMap<String, usize>,
}

/// One stream's place, which is free again when this is dropped.
#[derive(Debug)]
pub(super) struct StreamPlace {
    places: Arc<StreamPlaces>,
    tenant: Option<String>,
}

impl StreamPlaces {
    pub(super) fn new(config: &ServeConfig, files_max: Option<usize>) -> Arc<Self> {
        let wanted = config.streams_max.unwrap_or(STREAMS_MAX.max(2 * config.connections_max));
        let room = |files: usize| files - (config.connections_max + FILES_RESERVED).min(files / 2);
        let max = files_max.map_or(wanted, room).min(wanted);
        let (taken, full_lines) = Default::default();
        Arc::new(Self { max, wanted, taken, few_files_line: Once::new(), full_lines })
    }

    /// A tenant gets a place only while it has fewer than are free, so that some remain for the others.
    pub(super) fn take(self: &Arc<Self>, tenant: Option<String>) -> Option<StreamPlace> {
        let Self { max, wanted, .. } = **self;
        if max < wanted {
            self.few_files_line.call_once(|| {
                tracing::warn!(
                    max,
                    wanted,
                    "the limit on open files lowers `http.streams_max`; raise `ulimit -n`"
                );
            });
        }
        let mut taken = self.taken.lock();
        let own = tenant.as_ref().and_then(|tenant| taken.by_tenant.get(tenant)).copied().unwrap_or(0);
        if own >= max - taken.all {
            if let Some(rejected) = self.full_lines.count() {
                tracing::warn!(
                    rejected,
                    tenant,
                    own,
                    max,
                    "too many event streams; raise `http.streams_max`"
                );
            }
            return None;
        }
        taken.all += 1;
        if let Some(tenant) = &tenant {
            taken.by_tenant.insert(tenant.clone(), own + 1);
        }
        Some(StreamPlace { places: Arc::clone(self), tenant })
    }
}

impl Drop for StreamPlace {
    fn drop(&mut self) {
        let mut taken = self.places.taken.lock();
        taken.all -= 1;
        if let Some((tenant, own @ 2..)) =
            self.tenant.as_ref().and_then(|tenant| taken.by_tenant.remove_entry(tenant))
        {
            taken.by_tenant.insert(tenant, own - 1);
        }
    }
}

/// The most files that this process may open. It is known only on Linux.
pub(super) fn files_max() -> Option<usize> {
    let limits = std::fs::read_to_string("/proc/self/limits").ok()?;
    limits.split_once("Max open files")?.1.split_whitespace().next()?.parse().ok()
}

/// Returns `true` for a request as an `EventSource` makes it.
pub(super) fn is_of_event_source<B>(request: &Request<B>) -> bool {
    request.method() == Method::GET && request.headers().get(ACCEPT).is_some_and(|kind| kind == EVENT_STREAM)
}

/// Turns a failure that may pass into an empty stream. An `EventSource` reconnects after a stream's end, but never
/// after a status other than 200. The other headers stay, because a page of another origin needs those of CORS.
pub(super) fn invite_to_reconnect(response: &mut Response, client_port: u16) {
    let status = response.status();
    if !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS {
        return;
    }
    let headers = response.headers_mut();
    let seconds = headers.get(RETRY_AFTER).and_then(|after| after.to_str().ok()?.parse::<u32>().ok());
    // The port spreads the clients over two seconds.
    let retry_ms = u64::from(seconds.unwrap_or(1)) * 1000 + u64::from(client_port % 2000);
    headers.remove(CONTENT_LENGTH);
    headers.remove(CONTENT_ENCODING);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    *response.status_mut() = StatusCode::OK;
    *response.body_mut() = format!(": {status}\nretry: {retry_ms}\n\n").into();
}

#[cfg(test)]
mod tests {
    use std::iter::from_fn;

    use super::*;

    #[test]
    fn streams_leave_files_for_everything_else() {
        let max = |files| StreamPlaces::new(&ServeConfig::default(), files).max;
        assert_eq!([None, Some(65_536), Some(4096), Some(1024)].map(max), [10_000, 10_000, 2560, 512]);
    }

    #[test]
    fn a_tenant_takes_at_most_half_of_what_the_others_leave() {
        let places = StreamPlaces::new(&ServeConfig::default(), None);
        let fill =
            |tenant: Option<&str>| from_fn(|| places.take(tenant.map(str::to_owned))).collect::<Vec<_>>();
        let held = [Some("acme"), Some("globex"), None].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [5000, 2500, 2500]);
        drop(held);
        assert!(places.taken.lock().by_tenant.is_empty());
        assert_eq!(fill(None).len(), 10_000);
    }
}
