use std::{any::Any, marker::PhantomData, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::Instant;

use crate::{
    BoxFuture,
    backend::{store::StoredOutcome, transport::Response},
    handler::{
        Handler,
        behavior::{Answer, Delivered, Delivery, RunHandler},
    },
    message::{
        Message,
        codec::{Codec, CodecError, Limits, command_fingerprint, equivalent_fingerprints},
        envelope::Envelope,
        error::{DeliveryError, SendError},
        outcome::Failure,
        payload::{AnswerBody, MessageBody, Payload, take, take_answer},
    },
    runtime::{
        context::{Context, RunDeadline},
        dispatch::{EndpointServer, ReadMessage, run_once, serve::answered},
    },
};

/// A handler with its types: the only place that knows both.
pub(crate) struct TypedEndpoint<M, S, H> {
    handler: Arc<H>,
    types: PhantomData<fn() -> (M, S)>,
}

impl<M, S, H> TypedEndpoint<M, S, H> {
    pub(crate) fn new(handler: Arc<H>) -> Self {
        Self { handler, types: PhantomData }
    }
}

impl<M, S, H> Clone for TypedEndpoint<M, S, H> {
    fn clone(&self) -> Self {
        Self::new(self.handler.clone())
    }
}

impl<M: Message, S: 'static, H: Handler<M, S>> ReadMessage for TypedEndpoint<M, S, H> {
    fn read(&self, payload: &Payload, limits: &Limits) -> Result<Arc<dyn MessageBody>, CodecError> {
        let (codec, bytes) = match payload {
            Payload::Message(body) if (&**body as &dyn Any).is::<M>() => return Ok(body.clone()),
            other => other.encoded(Codec::default())?,
        };
        Ok(Arc::new(codec.decode::<M>(&bytes, limits)?))
    }

    fn fingerprint(
        &self,
        body: &dyn MessageBody,
        payload: &Payload,
        limits: &Limits,
    ) -> Result<u128, CodecError> {
        command_fingerprint(own_message::<M>(body), payload, limits)
    }

    fn equivalent_fingerprints(
        &self,
        body: &dyn MessageBody,
        payload: &Payload,
        limits: &Limits,
    ) -> Vec<u128> {
        equivalent_fingerprints(own_message::<M>(body), payload, limits)
    }

    fn encode_answer(&self, answer: &dyn AnswerBody, codec: Codec) -> Option<Bytes> {
        let answer: &dyn Any = answer;
        match answer.downcast_ref::<M::Reply>() {
            Some(reply) => codec.encode_verified(reply).ok(),
            None => codec.encode_verified(answer.downcast_ref::<M::Error>()?).ok(),
        }
    }

    fn stored(&self, outcome: StoredOutcome) -> Arc<dyn AnswerBody> {
        if outcome.rejected {
            Arc::new(StoredAnswer::<M::Error>(outcome.answer, PhantomData))
        } else {
            Arc::new(StoredAnswer::<M::Reply>(outcome.answer, PhantomData))
        }
    }
}

fn own_message<M: Message>(body: &dyn MessageBody) -> &M {
    (body as &dyn Any).downcast_ref().expect("the endpoint has read this message")
}

/// A stored reply or refusal. Who asks in MessagePack gets it as it lies there.
struct StoredAnswer<T>(Bytes, PhantomData<fn() -> T>);

impl<T: Serialize + DeserializeOwned + 'static> AnswerBody for StoredAnswer<T> {
    fn encode(&self, codec: Codec) -> Result<Bytes, CodecError> {
        match codec {
            StoredOutcome::CODEC => Ok(self.0.clone()),
            other => other.encode(&StoredOutcome::CODEC.decode::<T>(&self.0, &Limits::default())?),
        }
    }
}

impl<M: Message, S: 'static, H: Handler<M, S>> RunHandler for TypedEndpoint<M, S, H> {
    fn run(&self, delivery: Delivery) -> BoxFuture<'static, Delivered> {
        let handler = self.handler.clone();
        Box::pin(async move {
            let Delivery { body, cx } = delivery;
            cx.begin();
            if let Some(answer) = cx.stored_answer() {
                Box::pin(handler.check_replay(&cx)).await.map_err(DeliveryError::of_handler)?;
                return Ok(answer.clone());
            }
            let message = take::<M>(body)
                .ok_or_else(|| DeliveryError::fault("a behaviour changed the message's type"))?;
            match handler.handle(message, &cx).await {
                Ok(reply) => Ok(Answer { body: Arc::new(reply), refusal: None }),
                Err(Failure::Rejected(error)) => {
                    let refusal = Some(error.to_string().into());
                    Ok(Answer { body: Arc::new(error), refusal })
                }
                Err(Failure::Faulted(fault)) => Err(DeliveryError::of_handler(cx.explain(fault))),
            }
        })
    }
}

/// The end of a typed call.
pub(crate) type Sent<M> = Result<<M as Message>::Reply, SendError<<M as Message>::Error>>;

/// The way in for a call that stays in the process: nothing is encoded.
pub(crate) type Direct<M> = fn(LocalCall, M) -> BoxFuture<'static, Sent<M>>;

/// The arguments of a call to a handler in this process. Small, because it is copied into the box: the context is made
/// there.
pub(crate) struct LocalCall {
    pub(crate) server: EndpointServer,
    /// `None`: nothing led here, and nothing was added.
    pub(crate) envelope: Option<Box<Envelope>>,
    /// The caller's timeout.
    pub(crate) limit: Duration,
    pub(crate) outer: Option<Instant>,
}

/// Runs a handler that meets no behaviour. One box holds the message, the context and the handler's future.
pub(crate) fn direct<M: Message, S: 'static, H: Handler<M, S>>(
    asked: LocalCall,
    message: M,
) -> BoxFuture<'static, Sent<M>> {
    // What is rare has a box of its own: this one stays small.
    Box::pin(async move {
        let LocalCall { server, envelope, limit, outer } = asked;
        let until = RunDeadline::within(limit.min(server.endpoint.timeout), outer);
        let mut cx = Context::new(server, envelope, until);
        let endpoint = &*cx.at.endpoint;
        let handler = endpoint.handler::<H>().expect("the endpoint was made for this handler");
        let _entered = match endpoint.gate.try_enter() {
            Some(entered) => (entered, None),
            None => {
                let admitted = endpoint.gate.admit().map_err(|full| endpoint.count_not_admitted(full))?;
                let deadline = caller_deadline(limit, outer);
                cx.until.caller = Some(deadline);
                let run = Box::pin(endpoint.gate.acquire_run(deadline)).await;
                (admitted, Some(run.map_err(|full| endpoint.count_not_admitted(full))?))
            }
        };
        message.validate().map_err(SendError::Invalid)?;
        cx.note_key(&message);
        cx.begin();
        let run = pin!(handler.handle(message, &cx));
        let ended = match run_once(&cx, run).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(Failure::Rejected(error))) => Err(SendError::Rejected(error)),
            Ok(Err(Failure::Faulted(fault))) => {
                return Err(cx.logged(DeliveryError::of_handler(cx.explain(fault))).into());
            }
            Err(failed) => return Err(cx.logged(failed).into()),
        };
        if cx.has_staged() {
            Box::pin(endpoint.release(&cx, ended.is_err())).await.map_err(|failed| cx.logged(failed))?;
        }
        ended
    })
}

/// Runs a handler with the behaviours around it.
pub(crate) fn through_behaviors<M: Message>(
    LocalCall { server, envelope, limit, outer }: LocalCall,
    message: M,
) -> BoxFuture<'static, Sent<M>> {
    Box::pin(async move {
        let endpoint = &server.endpoint;
        let _admitted = endpoint.gate.admit().map_err(|full| endpoint.count_not_admitted(full))?;
        message.validate().map_err(SendError::Invalid)?;
        let cx =
            Context::new(server.clone(), envelope, endpoint.deadline(Some(caller_deadline(limit, outer))));
        let answered = answered(server.run(Arc::new(message), Arc::new(cx)).await, false)?;
        outcome::<M>(answered, &server.node.config.limits).0
    })
}

fn caller_deadline(limit: Duration, outer: Option<Instant>) -> Instant {
    let at = Instant::now() + limit;
    outer.map_or(at, |outer| at.min(outer))
}

/// An answer with its types.
pub(crate) fn outcome<M: Message>(answered: Response, limits: &Limits) -> (Sent<M>, bool) {
    match answered {
        Response::Replied { payload, replayed } => (read(payload, limits).map_err(SendError::from), replayed),
        Response::Rejected { payload, replayed } => match read(payload, limits) {
            Ok(error) => (Err(SendError::Rejected(error)), replayed),
            Err(failed) => (Err(failed.into()), replayed),
        },
        Response::Failed(failed) => (Err(failed.into()), false),
    }
}

/// An answer's value. One that cannot be read is a fault: the handler ran.
fn read<T: Serialize + DeserializeOwned + Send + Sync + 'static>(
    payload: Payload,
    limits: &Limits,
) -> Result<T, DeliveryError> {
    let payload = match payload {
        Payload::Answer(body) => match take_answer::<T>(body) {
            Ok(value) => return Ok(value),
            Err(body) => Payload::Answer(body),
        },
        other => other,
    };
    let unreadable = |error: CodecError| {
        tracing::error!(reply = std::any::type_name::<T>(), %error, "failed to decode a reply");
        DeliveryError::fault(format!("failed to decode the reply: {error}"))
    };
    let (codec, bytes) = payload.encoded(Codec::default()).map_err(unreadable)?;
    codec.decode(&bytes, limits).map_err(unreadable)
}
