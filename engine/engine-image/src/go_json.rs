//! Decodes JSON as Go does, because registries and image tools are tested only against Go: field names match in any
//! case, `null` means absent, and invalid UTF-8 becomes U+FFFD.

use engine_api::lenient::{self, Unreadable};
use serde::de::{DeserializeOwned, Error as _};

pub(crate) fn read<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    lenient::from_slice(String::from_utf8_lossy(bytes).as_bytes()).map_err(|error| match error {
        Unreadable::Syntax(error) => error,
        Unreadable::Type(error) => serde_json::Error::custom(error),
    })
}
