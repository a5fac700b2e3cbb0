//! Answers: a first reply that travels alone has no header, everything else says what it is in `Convoke-Status`.

use async_nats::{HeaderMap, Message};
use bytes::Bytes;
use convoke_core::{
    DeliveryError,
    backend::transport::{Payload, Response, WireFailure},
    codec::{Codec, CodecError, Limits},
};

pub(super) const STATUS: &str = "Convoke-Status";

/// An answer ready to be sent.
#[derive(Debug)]
pub(crate) struct WrittenAnswer {
    pub(crate) headers: Option<HeaderMap>,
    pub(crate) payload: Bytes,
}

/// Writes an answer in the codec of its request.
pub(crate) fn write(answered: Response, asked: Codec) -> WrittenAnswer {
    let (payload, status) = match &answered {
        Response::Replied { payload, replayed: false } => (payload, None),
        Response::Replied { payload, replayed: true } => (payload, Some("replayed")),
        Response::Rejected { payload, replayed: false } => (payload, Some("rejected")),
        Response::Rejected { payload, replayed: true } => (payload, Some("rejected-replayed")),
        Response::Failed(failed) => return write_failed(failed, asked),
    };
    content(payload, asked, status).unwrap_or_else(|err| write_failed(&DeliveryError::fault(err), asked))
}

fn content(
    payload: &Payload,
    asked: Codec,
    status: Option<&'static str>,
) -> Result<WrittenAnswer, CodecError> {
    let (codec, payload) = payload.encoded(asked)?;
    let mut headers = super::content_type(codec);
    if let Some(status) = status {
        headers.get_or_insert_default().insert(STATUS, status);
    }
    Ok(WrittenAnswer { headers, payload })
}

pub(crate) fn write_failed(failed: &DeliveryError, asked: Codec) -> WrittenAnswer {
    let mut headers = super::content_type(asked).unwrap_or_default();
    headers.insert(STATUS, "failed");
    let payload = asked.encode(&failed.to_wire()).expect("three strings and a list can be encoded");
    WrittenAnswer { headers: Some(headers), payload }
}

pub(crate) fn read(message: Message) -> Response {
    let Some(headers) = &message.headers else {
        let payload = Payload::Bytes { codec: Codec::default(), bytes: message.payload };
        return Response::Replied { payload, replayed: false };
    };
    let status = headers.get(STATUS).map(|status| status.as_str().to_owned());
    let codec = match super::read_codec(headers) {
        Ok(codec) => codec,
        Err(text) => return Response::Failed(DeliveryError::fault(text)),
    };
    let payload = Payload::Bytes { codec, bytes: message.payload.clone() };
    match status.as_deref() {
        None => Response::Replied { payload, replayed: false },
        Some("replayed") => Response::Replied { payload, replayed: true },
        Some("rejected") => Response::Rejected { payload, replayed: false },
        Some("rejected-replayed") => Response::Rejected { payload, replayed: true },
        Some("failed") => Response::Failed(read_failed(codec, &message.payload)),
        Some(other) => Response::Failed(DeliveryError::fault(format!(
            "unknown kind of reply: {:?}",
            super::shown(other)
        ))),
    }
}

fn read_failed(codec: Codec, payload: &[u8]) -> DeliveryError {
    match codec.decode::<WireFailure>(payload, &Limits::default()) {
        Ok(wire) => DeliveryError::from_wire(wire),
        Err(err) => DeliveryError::fault(format!("failed to decode an error reply: {err}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn travel(answered: Response, asked: Codec) -> Response {
        let written = write(answered, asked);
        read(Message {
            subject: "s".into(),
            reply: None,
            payload: written.payload,
            headers: written.headers,
            status: None,
            description: None,
            length: 0,
        })
    }

    #[test]
    fn each_kind_of_answer_comes_back() {
        let payload = || Payload::Bytes { codec: Codec::Json, bytes: Bytes::from_static(b"1") };
        for replayed in [false, true] {
            assert!(matches!(travel(Response::Replied { payload: payload(), replayed }, Codec::default()),
                Response::Replied { replayed: back, payload: Payload::Bytes { codec: Codec::Json, .. } } if back == replayed));
            assert!(matches!(travel(Response::Rejected { payload: payload(), replayed }, Codec::default()),
                Response::Rejected { replayed: back, .. } if back == replayed));
        }
        for asked in [Codec::MessagePack, Codec::Json] {
            assert!(matches!(
                travel(Response::Failed(DeliveryError::Overloaded), asked),
                Response::Failed(DeliveryError::Overloaded)
            ));
        }
    }

    #[test]
    fn a_first_reply_in_message_pack_has_no_header() {
        let written =
            write(Response::Replied { payload: Payload::empty(), replayed: false }, Codec::default());
        assert!(written.headers.is_none());
    }
}
