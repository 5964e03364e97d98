//! Decodes Dockerfiles and `.dockerignore` files from the encodings that editors use.

use text_input::DecodeError;

/// Decodes a file's text. Bytes in a legacy code page become replacement characters. Such bytes occur in comments and
/// maintainer names, where Docker ignores them too.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    match text_input::decode(bytes) {
        Ok(text) => Ok(text.into_owned()),
        Err(DecodeError::NotUtf8 { .. }) => Ok(String::from_utf8_lossy(bytes).into_owned()),
        Err(error) => Err(error.to_string()),
    }
}
