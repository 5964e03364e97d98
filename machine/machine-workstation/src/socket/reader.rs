//! The reading end of a connection, with the bytes that were read but not passed on yet.

use std::io::{self, ErrorKind};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::message::{Body, malformed};

const READ_SIZE: usize = 32 * 1024;
/// The maximum size of a head, which equals the engine's limit. Registry credentials and build arguments travel in the
/// head.
const MAX_HEAD: usize = 1 << 20;

pub(super) struct Reader<R> {
    io: R,
    pub(super) buffer: Vec<u8>,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(super) fn new(io: R) -> Self {
        Self { io, buffer: Vec::new() }
    }

    /// Reads more bytes; the end of the stream is an error. Cancel safe.
    pub(super) async fn fill(&mut self) -> io::Result<()> {
        self.buffer.reserve(READ_SIZE);
        match self.io.read_buf(&mut self.buffer).await? {
            0 => Err(ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    /// Reads until `parse` finds a head, which stays in the buffer.
    pub(super) async fn head<T>(&mut self, parse: impl Fn(&[u8]) -> io::Result<Option<T>>) -> io::Result<T> {
        loop {
            if let Some(head) = parse(&self.buffer)? {
                return Ok(head);
            }
            if self.buffer.len() > MAX_HEAD {
                return Err(malformed("the head is larger than 1 MiB"));
            }
            self.fill().await?;
        }
    }

    /// Forwards a message: first its head, which is the first `head` bytes of the buffer, and then its body. Each part
    /// of the body is forwarded as soon as it arrives.
    pub(super) async fn forward(
        &mut self,
        mut head: usize,
        mut body: Body,
        to: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        loop {
            let end = head + body.advance(&self.buffer[head..], |_| {})?;
            self.pass(end, to).await?;
            if body.is_done() {
                return Ok(());
            }
            head = 0;
            self.fill().await?;
        }
    }

    /// Forwards the rest of the stream, and then its EOF. Fails only if writing to `to` fails.
    pub(super) async fn forward_stream(&mut self, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        loop {
            self.pass(self.buffer.len(), to).await?;
            if self.fill().await.is_err() {
                return to.shutdown().await;
            }
        }
    }

    /// Reads the content of the body at the start of the buffer.
    pub(super) async fn content(&mut self, mut body: Body, limit: usize) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        loop {
            let end = body.advance(&self.buffer, |part| content.extend_from_slice(part))?;
            self.buffer.drain(..end);
            if content.len() > limit {
                return Err(malformed(format_args!("the body is larger than {} MiB", limit >> 20)));
            }
            if body.is_done() {
                return Ok(content);
            }
            self.fill().await?;
        }
    }

    /// Passes on the first `count` bytes of the buffer. They are consumed even if that fails.
    pub(super) async fn pass(&mut self, count: usize, to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        let written = to.write_all(&self.buffer[..count]).await;
        self.buffer.drain(..count);
        written?;
        to.flush().await
    }
}
