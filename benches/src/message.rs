//! What events carry: 128 bytes of MessagePack with field names, equal on all sides.

use bytes::Bytes;
use convoke::Event;
use convoke_bench_driver::Echo;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::BoxError;

/// So that each message has 128 bytes.
pub(crate) const TEXT_BYTES: usize = 108;
/// Something happened.
#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "bench.happened.v1")]
pub(crate) struct Happened {
    pub(crate) number: u32,
    pub(crate) text: String,
}

/// The same with a key.
#[derive(Debug, Clone, Serialize, Deserialize, Event)]
#[event(name = "bench.placed.v1", key = number)]
pub(crate) struct Placed {
    pub(crate) number: u32,
    pub(crate) text: String,
}

impl From<Echo> for Happened {
    fn from(Echo { number, text }: Echo) -> Self {
        Self { number, text }
    }
}

/// As Convoke writes it: with field names.
pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Bytes, BoxError> {
    Ok(rmp_serde::to_vec_named(value)?.into())
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, BoxError> {
    Ok(rmp_serde::from_slice(bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_has_128_bytes_on_the_wire() {
        // Those that the driver counts through; all have five bytes in MessagePack.
        for number in [1 << 20, 1 << 30] {
            let text = "x".repeat(TEXT_BYTES);
            assert_eq!(encode(&Echo { number, text: text.clone() }).expect("encodes").len(), 128);
            assert_eq!(encode(&Happened { number, text }).expect("encodes").len(), 128);
        }
    }
}
