use std::{collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{Error, MapAccess, SeqAccess, Visitor},
};

/// The fields of a record that a newer release added.
///
/// Give a record that nodes rewrite a field of this type with `#[serde(flatten)]`, so that the additions survive.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct UnknownFields(BTreeMap<String, AnyValue>);

impl fmt::Debug for UnknownFields {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish() // values may be payloads
    }
}

/// A value of MessagePack or JSON that is written as it was read.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum AnyValue {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    FloatBits(u64),
    Text(String),
    Bytes(Vec<u8>),
    List(Vec<Self>),
    Map(Vec<(Self, Self)>),
}

impl Serialize for AnyValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Nil => serializer.serialize_none(),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Unsigned(value) => serializer.serialize_u64(*value),
            Self::Signed(value) => serializer.serialize_i64(*value),
            Self::FloatBits(bits) => serializer.serialize_f64(f64::from_bits(*bits)),
            Self::Text(text) => serializer.serialize_str(text),
            Self::Bytes(bytes) => serializer.serialize_bytes(bytes),
            Self::List(items) => serializer.collect_seq(items),
            Self::Map(entries) => serializer.collect_map(entries.iter().map(|(key, value)| (key, value))),
        }
    }
}

impl<'de> Deserialize<'de> for AnyValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AnyValueVisitor)
    }
}

struct AnyValueVisitor;

impl<'de> Visitor<'de> for AnyValueVisitor {
    type Value = AnyValue;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }
    fn visit_unit<E: Error>(self) -> Result<AnyValue, E> {
        Ok(AnyValue::Nil)
    }
    fn visit_none<E: Error>(self) -> Result<AnyValue, E> {
        Ok(AnyValue::Nil)
    }
    fn visit_bool<E: Error>(self, value: bool) -> Result<AnyValue, E> {
        Ok(AnyValue::Bool(value))
    }
    fn visit_u64<E: Error>(self, value: u64) -> Result<AnyValue, E> {
        Ok(AnyValue::Unsigned(value))
    }
    fn visit_i64<E: Error>(self, value: i64) -> Result<AnyValue, E> {
        Ok(u64::try_from(value).map_or(AnyValue::Signed(value), AnyValue::Unsigned))
    }
    fn visit_f64<E: Error>(self, value: f64) -> Result<AnyValue, E> {
        Ok(AnyValue::FloatBits(value.to_bits()))
    }
    fn visit_str<E: Error>(self, text: &str) -> Result<AnyValue, E> {
        Ok(AnyValue::Text(text.to_owned()))
    }
    fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<AnyValue, E> {
        Ok(AnyValue::Bytes(bytes.to_owned()))
    }
    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<AnyValue, A::Error> {
        std::iter::from_fn(|| list.next_element().transpose()).collect::<Result<_, _>>().map(AnyValue::List)
    }
    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<AnyValue, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect::<Result<_, _>>().map(AnyValue::Map)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use uuid::Uuid;

    use super::*;
    use crate::message::codec::{Codec, Limits};

    #[derive(Serialize, Deserialize)]
    struct Today {
        id: Uuid,
        print: u128,
        #[serde(flatten)]
        unknown: UnknownFields,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Later {
        id: Uuid,
        print: u128,
        added: (Uuid, Bytes, Option<u8>, i8, f64, bool),
        nested: BTreeMap<String, Vec<u64>>,
    }

    #[test]
    fn added_fields_survive_a_rewrite_by_a_release_that_does_not_know_them() {
        let later = Later {
            id: Uuid::now_v7(),
            print: u128::MAX,
            added: (Uuid::now_v7(), Bytes::from_static(b"text"), None, -3, 0.5, true),
            nested: [("a".to_owned(), vec![u64::MAX])].into(),
        };
        let limits = Limits::default();
        for codec in [Codec::MessagePack, Codec::Json] {
            let today: Today = codec.decode(&codec.encode(&later).unwrap(), &limits).unwrap();
            assert_eq!(codec.decode::<Later>(&codec.encode(&today).unwrap(), &limits).unwrap(), later);
        }
    }
}
