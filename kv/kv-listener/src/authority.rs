//! Replaces an invalid `:authority` header, which etcd ignores but our HTTP/2 server would reject. etcd's 3.4 client
//! sends a whole URL there, its 3.5.0 client sends `#initially=[URL;URL]`, and other clients send the path of a unix
//! socket.
//!
//! This module finds a connection's HEADERS frames and buffers each until it is complete. `hpack` then rewrites the
//! frame.

mod hpack;

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub(super) const HEADERS: u8 = 1;
const FRAME_HEAD: usize = 9;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
/// The size of the largest frame that a client may send. Larger frames are passed on without being inspected.
const MAX_FRAME: usize = 16 << 10;

enum Position {
    Start,
    /// The number of bytes that remain before the next frame.
    Frames(usize),
    NotHttp2,
}

impl Position {
    /// Replaces any invalid `:authority` in the connection's next `bytes`, and returns how many of the bytes may be
    /// passed on. The caller must supply the remaining bytes again with the next input.
    fn advance(&mut self, bytes: &mut [u8]) -> usize {
        let mut next = match *self {
            Self::Frames(left) => left,
            Self::Start if bytes.starts_with(PREFACE) => PREFACE.len(),
            Self::Start if PREFACE.starts_with(bytes) => return 0,
            Self::Start | Self::NotHttp2 => {
                *self = Self::NotHttp2;
                return bytes.len();
            }
        };
        while let Some(&[high, middle, low, kind, flags, ..]) = bytes.get(next..next + FRAME_HEAD) {
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            let end = next + FRAME_HEAD + length;
            if kind == HEADERS && length <= MAX_FRAME {
                let Some(payload) = bytes.get_mut(next + FRAME_HEAD..end) else { break };
                let start = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
                hpack::correct(payload.get_mut(start..).unwrap_or_default());
            }
            next = end;
        }
        *self = Self::Frames(next.saturating_sub(bytes.len()));
        next.min(bytes.len())
    }
}

/// A connection on which an invalid `:authority` is replaced.
pub(crate) struct Corrected<S> {
    inner: S,
    position: Position,
    /// The bytes read from `inner` but not yet passed on.
    held: Vec<u8>,
    /// The number of bytes in `held` that may be passed on.
    ready: usize,
}

impl<S> Corrected<S> {
    pub(crate) fn new(inner: S) -> Self {
        Self { inner, position: Position::Start, held: Vec::new(), ready: 0 }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Corrected<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        while this.ready == 0 {
            ready!(Pin::new(&mut this.inner).poll_read(cx, buffer))?;
            let new = &mut buffer.filled_mut()[before..];
            let has_ended = new.is_empty();
            let passing = if this.held.is_empty() { this.position.advance(new) } else { 0 };
            this.held.extend_from_slice(&new[passing..]);
            buffer.set_filled(before + passing);
            if passing > 0 || has_ended {
                return Poll::Ready(Ok(()));
            }
            this.ready = this.position.advance(&mut this.held);
        }
        let count = this.ready.min(buffer.remaining());
        buffer.put_slice(&this.held[..count]);
        this.held = this.held[count..].to_vec();
        this.ready -= count;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Corrected<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn received(sent: &[u8], at_a_time: usize) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(at_a_time);
        let mut server = Corrected::new(server);
        let mut received = Vec::new();
        let send = async move { client.write_all(sent).await };
        tokio::try_join!(send, server.read_to_end(&mut received)).expect("memory");
        received
    }

    #[tokio::test]
    async fn headers_are_corrected_however_the_reads_are_cut() {
        let connection = |authority: &[u8]| {
            let plain = [b"\0\0\x05\x01\x04\0\0\0\x01\x41\x03", authority].concat();
            let data = b"\0\0\x05\0\x01\0\0\0\x01\x41\x03a/b";
            let padded = [b"\0\0\x0c\x01\x2c\0\0\0\x03\x01\0\0\0\0\x10\x41\x03", authority, b"\0"].concat();
            [PREFACE, &plain, data, &padded].concat()
        };
        for at_a_time in 1..80 {
            assert_eq!(received(&connection(b"a/b"), at_a_time).await, connection(b"xxx"), "{at_a_time}");
            assert_eq!(received(b"PUT / HTTP/1.1", at_a_time).await, b"PUT / HTTP/1.1");
        }
    }
}
