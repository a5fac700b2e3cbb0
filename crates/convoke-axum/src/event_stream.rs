use axum::response::{
    IntoResponse, Response, Sse,
    sse::{Event, KeepAlive},
};
use futures_util::{Stream, StreamExt};
use http::{HeaderMap, HeaderValue, header::CONTENT_TYPE};
use serde::Serialize;

pub(crate) const EVENT_STREAM: &str = "text/event-stream";

/// Responds with server-sent events: one for each item, with the item as JSON in its `data`.
///
/// A comment every 15 s keeps an idle connection open. A graceful shutdown waits for the response, so the stream must
/// end when the node is stopping, as that of [`Mediator::live`](convoke_core::Mediator::live) does.
///
/// [`serve`](crate::serve) limits these responses by [`streams_max`](crate::ServeConfig::streams_max). If a route responds
/// to an `EventSource` with 429 or a 5xx status, the server sends an empty stream instead, so that the browser
/// reconnects. Events are not replayed after a reconnect, so start each stream with the current state.
#[doc(alias = "sse", alias = "server-sent events")]
pub fn event_stream(items: impl Stream<Item: Serialize> + Send + 'static) -> Response {
    let events = items.map(|item| Event::default().json_data(item));
    // nginx holds back a response until its buffer is full, unless it is told not to.
    let unbuffered = [("x-accel-buffering", HeaderValue::from_static("no"))];
    (unbuffered, Sse::new(events).keep_alive(KeepAlive::default())).into_response()
}

/// Returns `true` for the headers of a response with server-sent events.
pub(crate) fn is_event_stream(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(EVENT_STREAM.as_bytes()))
}
