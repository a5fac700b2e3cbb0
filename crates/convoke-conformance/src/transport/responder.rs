use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use convoke_core::{
    BoxFuture,
    backend::{
        sync::Mutex,
        transport::{Incoming, Response, Serve},
    },
};
use convoke_testing::eventually;

use super::{Gate, reply, text};

type Answer = dyn Fn(Incoming) -> BoxFuture<'static, Response> + Send + Sync;

/// A test handler that records requests and responds as configured.
pub struct Responder {
    answer: Box<Answer>,
    seen: Mutex<Vec<Incoming>>,
    finished: Arc<AtomicUsize>,
}

impl Responder {
    /// Creates a responder that echoes each request.
    #[must_use]
    pub fn echo() -> Arc<Self> {
        Self::answering(|incoming| Box::pin(async { reply(incoming.payload) }))
    }

    /// Creates a responder that echoes each request once it passes the gate.
    #[must_use]
    pub fn behind(gate: &Gate) -> Arc<Self> {
        let gate = gate.clone();
        Self::answering(move |incoming| {
            let gate = gate.clone();
            Box::pin(async move {
                gate.pass().await;
                reply(incoming.payload)
            })
        })
    }

    /// Creates a responder that never responds.
    #[must_use]
    pub fn silent() -> Arc<Self> {
        Self::answering(|_| Box::pin(std::future::pending()))
    }

    /// Creates a responder that responds with this function.
    #[must_use]
    pub fn answering(
        answer: impl Fn(Incoming) -> BoxFuture<'static, Response> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self { answer: Box::new(answer), seen: Mutex::default(), finished: Arc::default() })
    }

    /// Returns the received requests, in order.
    #[must_use]
    pub fn seen(&self) -> Vec<Incoming> {
        self.seen.lock().clone()
    }

    /// Returns the received payloads as strings, in order.
    #[must_use]
    pub fn texts(&self) -> Vec<String> {
        self.seen().iter().map(|incoming| text(&incoming.payload)).collect()
    }

    /// How many requests ran to their end.
    #[must_use]
    pub fn finished(&self) -> usize {
        self.finished.load(Ordering::SeqCst)
    }

    /// Waits until `count` messages have been received.
    pub async fn has_seen(&self, count: usize) {
        eventually("the requests arrived", || async {
            let seen = self.texts();
            if seen.len() >= count { Ok(()) } else { Err(format!("{} of {count}: {seen:?}", seen.len())) }
        })
        .await;
    }
}

impl Serve for Responder {
    fn serve(&self, incoming: Incoming) -> BoxFuture<'static, Response> {
        self.seen.lock().push(incoming.clone());
        let answer = (self.answer)(incoming);
        let finished = Arc::clone(&self.finished);
        Box::pin(async move {
            let answered = answer.await;
            finished.fetch_add(1, Ordering::SeqCst);
            answered
        })
    }
}

impl fmt::Debug for Responder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Responder").field("seen", &self.texts()).finish_non_exhaustive()
    }
}
