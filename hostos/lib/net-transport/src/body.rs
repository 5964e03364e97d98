//! Builds request bodies, and reads response bodies whole or by lines, up to a limit.

use std::io;

use bytes::{Bytes, BytesMut};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;

/// The body of a request, which may be streamed.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Why a body could not be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BodyError {
    #[error(transparent)]
    Broken(#[from] hyper::Error),
    #[error("length limit exceeded")]
    TooLong,
}

/// A body whose length is known.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Reads a body to its end.
///
/// # Errors
/// Fails if the body is truncated or has more than `limit` bytes.
pub async fn read(mut body: Incoming, limit: usize) -> Result<Bytes, BodyError> {
    let mut buffer = BytesMut::new();
    while append(&mut body, &mut buffer, limit).await? {}
    Ok(buffer.freeze())
}

/// A body of lines that may never end, such as the JSON objects of an event stream.
#[derive(Debug)]
pub struct Lines {
    body: Incoming,
    buffer: BytesMut,
    limit: usize,
}

impl Lines {
    /// Creates a reader that buffers at most `limit` bytes.
    #[must_use]
    pub fn new(body: Incoming, limit: usize) -> Self {
        Self { body, buffer: BytesMut::new(), limit }
    }

    /// Returns the next line, or `None` at the end. Every line except perhaps the last includes its newline. Cancel
    /// safe.
    ///
    /// # Errors
    /// Fails if the body is cut short or a line exceeds the limit.
    pub async fn next(&mut self) -> Result<Option<Bytes>, BodyError> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                return Ok(Some(self.buffer.split_to(searched + end + 1).freeze()));
            }
            searched = self.buffer.len();
            if !append(&mut self.body, &mut self.buffer, self.limit).await? {
                return Ok(Some(self.buffer.split().freeze()).filter(|rest| !rest.is_empty()));
            }
        }
    }
}

/// Appends the body's next bytes to `buffer`. Returns false at the end of the body.
async fn append(body: &mut Incoming, buffer: &mut BytesMut, limit: usize) -> Result<bool, BodyError> {
    let Some(frame) = body.frame().await else { return Ok(false) };
    buffer.extend_from_slice(&frame?.into_data().unwrap_or_default());
    if buffer.len() > limit { Err(BodyError::TooLong) } else { Ok(true) }
}
