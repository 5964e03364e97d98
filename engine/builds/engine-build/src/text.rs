//! Dockerfiles and `.dockerignore` as people save them.

use text_input::DecodeError;

/// The file's text. Bytes of an old code page pass as unknown characters: they stand in comments and names of
/// maintainers, and Docker does not look at them either.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    match text_input::decode(bytes) {
        Ok(text) => Ok(text.into_owned()),
        Err(DecodeError::NotUtf8 { .. }) => Ok(String::from_utf8_lossy(bytes).into_owned()),
        Err(error) => Err(error.to_string()),
    }
}
