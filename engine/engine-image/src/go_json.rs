//! Reads what registries and image tools wrote as Go reads it, since that is all they are tested against: field names
//! in any case, `null` for any absent value, and U+FFFD for invalid UTF-8.

use engine_api::lenient::{self, Unreadable};
use serde::de::{DeserializeOwned, Error as _};

pub(crate) fn read<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    lenient::from_slice(String::from_utf8_lossy(bytes).as_bytes()).map_err(|error| match error {
        Unreadable::Syntax(error) => error,
        Unreadable::Type(error) => serde_json::Error::custom(error),
    })
}
