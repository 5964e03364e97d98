//! Reads a command's output from the engine, which sends both streams in frames with a header of eight bytes.

use std::fmt;

use anyhow::{Context as _, ensure};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use crate::swarm::Result;

const HEADER: usize = 8;
const STANDARD_OUTPUT: u8 = 1;
/// How much of a command's messages an error quotes.
const TAIL_BYTES: usize = 400;

pub(super) struct Output {
    body: Incoming,
    buffer: Vec<u8>,
}

pub(super) struct Part {
    pub(super) is_error: bool,
    pub(super) bytes: Vec<u8>,
}

impl Output {
    pub(super) fn new(body: Incoming) -> Self {
        Self { body, buffer: Vec::new() }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Part>> {
        loop {
            if let Some((&[stream, _, _, _, length @ ..], rest)) = self.buffer.split_first_chunk::<HEADER>()
                && let Some(bytes) = rest.get(..u32::from_be_bytes(length) as usize)
            {
                let part = Part { is_error: stream != STANDARD_OUTPUT, bytes: bytes.to_vec() };
                self.buffer.drain(..HEADER + part.bytes.len());
                return Ok(Some(part));
            }
            let Some(frame) = self.body.frame().await else {
                ensure!(self.buffer.is_empty(), "the engine has cut its output short");
                return Ok(None);
            };
            self.buffer.extend_from_slice(
                &frame.context("could not read its output")?.into_data().unwrap_or_default(),
            );
        }
    }
}

/// The end of a command's messages. It is displayed on one line, after a colon, unless it is empty.
#[derive(Default)]
pub(super) struct Tail(Vec<u8>);

impl Tail {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
        self.0.drain(..self.0.len().saturating_sub(TAIL_BYTES));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.trim_ascii().is_empty()
    }
}

impl fmt::Display for Tail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_empty() {
            return Ok(());
        }
        write!(f, ": {}", String::from_utf8_lossy(self.0.trim_ascii()).replace(char::is_control, " "))
    }
}
