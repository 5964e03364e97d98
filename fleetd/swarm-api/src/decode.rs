//! Reads JSON as Go does: field names in any case, `null` for anything that is absent.

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, Visitor};
use serde_json::{Error, Value};

use crate::ApiError;

/// Reads a request body.
///
/// # Errors
/// 400 when it is not JSON or a field has the wrong type.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    if body.trim_ascii().is_empty() {
        return Err(ApiError::bad_request("got EOF while reading request body"));
    }
    let value = serde_json::from_slice(body)
        .map_err(|error| ApiError::bad_request(format!("invalid JSON: {error}")))?;
    T::deserialize(Lenient(value, "")).map_err(ApiError::bad_request)
}

/// A value and, for errors, the name of its field.
struct Lenient(Value, &'static str);

impl IntoDeserializer<'_, Error> for Lenient {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Lenient {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let Self(value, field) = self;
        match value {
            Value::Array(items) => {
                visitor.visit_seq(SeqDeserializer::new(items.into_iter().map(|item| Self(item, field))))
            }
            Value::Object(map) => visitor.visit_map(MapDeserializer::new(
                map.into_iter().map(|(key, value)| (key, Self(value, field))),
            )),
            scalar => scalar
                .deserialize_any(visitor)
                .map_err(|error| serde::de::Error::custom(format!("invalid JSON in field {field}: {error}"))),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.0.is_null() { visitor.visit_str("") } else { self.deserialize_any(visitor) }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(MapDeserializer::new(known_fields(self.0, name, fields)?.into_iter()))
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str bytes byte_buf unit unit_struct newtype_struct seq
        tuple tuple_struct map enum identifier ignored_any
    }
}

/// The fields of an object that are set, under their exact names.
fn known_fields(
    value: Value,
    name: &str,
    fields: &[&'static str],
) -> Result<Vec<(&'static str, Lenient)>, Error> {
    let mut map = match value {
        Value::Object(map) => map,
        Value::Null => return Ok(Vec::new()),
        _ => return Err(serde::de::Error::custom(format!("invalid JSON: {name} must be an object"))),
    };
    let take = |field: &&'static str| {
        let (_, value) =
            map.iter_mut().find(|(key, value)| key.eq_ignore_ascii_case(field) && !value.is_null())?;
        Some((*field, Lenient(value.take(), field)))
    };
    Ok(fields.iter().filter_map(take).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeSpec, ServiceSpec};

    #[test]
    fn field_names_match_in_any_case_and_labels_keep_theirs() {
        let body =
            br#"{"name":"a","Labels":{"kEy":null},"Networks":null,"Mode":{"replicated":{"replicas":2}}}"#;
        let spec: ServiceSpec = decode(body).unwrap();
        assert_eq!((spec.name.as_str(), spec.labels["kEy"].as_str()), ("a", ""));
        assert_eq!(spec.mode.replicated.unwrap().replicas, Some(2));
    }

    #[test]
    fn an_unknown_keyword_is_named() {
        let error = decode::<NodeSpec>(br#"{"Role":"x"}"#).unwrap_err();
        assert_eq!(error, ApiError::bad_request("invalid Role: \"x\""));
    }
}
