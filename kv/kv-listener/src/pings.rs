//! `--grpc-keepalive-min-time`: closes the connection of a client that pings too often, as gRPC servers do.
//!
//! A ping that comes too soon after the previous ping is a strike, and any response clears the strikes. The third
//! strike is answered with GOAWAY `too_many_pings`, which tells gRPC clients to ping less often. hyper answers pings
//! without reporting them, so this module inspects the HTTP/2 frames itself.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use bytes::{Buf as _, BufMut as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::authority::{HEADERS, PREFACE};

const DATA: u8 = 0;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const ACK: u8 = 1;
const ENHANCE_YOUR_CALM: u32 = 11;
const REASON: &str = "too_many_pings";
const MAX_STRIKES: u8 = 2;

/// A connection whose pings are counted.
pub(super) struct Policed<S> {
    inner: S,
    min_interval: Duration,
    /// The part of the HTTP/2 preface that is still expected, or `None` if the connection uses another protocol.
    preface: Option<&'static [u8]>,
    incoming: Frames,
    outgoing: Frames,
    last_stream: u32,
    /// The time of the last ping. A response resets it to `None`.
    last_ping: Option<Instant>,
    strikes: u8,
    /// What is left to write of the GOAWAY.
    goaway: Option<BytesMut>,
}

impl<S> Policed<S> {
    pub(super) fn new(inner: S, min_interval: Duration) -> Self {
        let (incoming, outgoing) = Default::default();
        let preface = Some(PREFACE);
        Self {
            inner,
            min_interval,
            preface,
            incoming,
            outgoing,
            last_stream: 0,
            last_ping: None,
            strikes: 0,
            goaway: None,
        }
    }

    fn received(&mut self, data: &[u8]) {
        let Some(preface) = self.preface else { return };
        let (start, mut data) = data.split_at(preface.len().min(data.len()));
        self.preface = preface.strip_prefix(start);
        while self.preface.is_some()
            && let Some(frame) = self.incoming.next(&mut data)
        {
            if frame.kind == HEADERS {
                self.last_stream = self.last_stream.max(frame.stream);
            } else if frame.kind == PING && frame.flags & ACK == 0 {
                let last = self.last_ping.replace(Instant::now());
                let is_early = last.is_some_and(|last| last.elapsed() < self.min_interval);
                self.strikes = self.strikes.saturating_add(is_early.into());
            }
        }
    }

    fn sent(&mut self, mut data: &[u8]) {
        while let Some(frame) = self.outgoing.next(&mut data) {
            if matches!(frame.kind, DATA | HEADERS) {
                self.last_ping = None;
                self.strikes = 0;
            }
        }
    }
}

impl<S: AsyncWrite + Unpin> Policed<S> {
    /// Fails once the client has had its last strike and the GOAWAY frame has been sent.
    fn poll_verdict(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.strikes <= MAX_STRIKES || !self.outgoing.is_between() {
            return Poll::Ready(Ok(()));
        }
        let goaway = self.goaway.get_or_insert_with(|| goaway(self.last_stream));
        while !goaway.is_empty() {
            match ready!(Pin::new(&mut self.inner).poll_write(cx, goaway))? {
                0 => break,
                written => goaway.advance(written),
            }
        }
        ready!(Pin::new(&mut self.inner).poll_flush(cx))?;
        Poll::Ready(Err(io::Error::other(REASON)))
    }
}

fn goaway(last_stream: u32) -> BytesMut {
    let mut frame = BytesMut::new();
    frame.put_uint(8 + REASON.len() as u64, 3);
    frame.put_slice(&[GOAWAY, 0, 0, 0, 0, 0]);
    frame.put_u32(last_stream);
    frame.put_u32(ENHANCE_YOUR_CALM);
    frame.put_slice(REASON.as_bytes());
    frame
}

struct Frame {
    kind: u8,
    flags: u8,
    stream: u32,
}

/// Finds the frame headers in one direction of a connection, regardless of how the bytes are split into chunks.
#[derive(Default)]
struct Frames {
    header: [u8; 9],
    have: usize,
    payload_left: usize,
}

impl Frames {
    /// Consumes `data` up to the end of the next frame header, and returns that header. Returns `None` if `data` ends
    /// first.
    fn next(&mut self, data: &mut &[u8]) -> Option<Frame> {
        let skipped = self.payload_left.min(data.len());
        self.payload_left -= skipped;
        data.advance(skipped);
        let taken = (self.header.len() - self.have).min(data.len());
        data.copy_to_slice(&mut self.header[self.have..self.have + taken]);
        self.have += taken;
        if self.have < self.header.len() {
            return None;
        }
        let mut header = &self.header[..];
        self.have = 0;
        self.payload_left = header.get_uint(3) as usize;
        Some(Frame {
            kind: header.get_u8(),
            flags: header.get_u8(),
            stream: header.get_u32() & (u32::MAX >> 1),
        })
    }

    fn is_between(&self) -> bool {
        self.have == 0 && self.payload_left == 0
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Policed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_verdict(cx))?;
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.inner).poll_read(cx, buffer))?;
        self.received(&buffer.filled()[before..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Policed<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_verdict(cx))?;
        let written = ready!(Pin::new(&mut self.inner).poll_write(cx, data))?;
        self.sent(&data[..written]);
        Poll::Ready(Ok(written))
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
    use super::*;

    fn ping(flags: u8) -> Vec<u8> {
        [&[0, 0, 8, PING, flags, 0, 0, 0, 0][..], &[PING; 8]].concat()
    }

    #[test]
    fn early_pings_are_strikes_until_a_response_however_they_are_cut() {
        let bytes = [PREFACE.to_vec(), ping(0), ping(ACK), ping(0), ping(0)].concat();
        for piece in [1, 5, 9, bytes.len()] {
            let mut connection = Policed::new((), Duration::from_secs(60));
            bytes.chunks(piece).for_each(|chunk| connection.received(chunk));
            connection.sent(&ping(ACK));
            assert_eq!(connection.strikes, 2, "in pieces of {piece}");
            connection.sent(&[0, 0, 1, DATA, 0, 0, 0, 0, 1, 7]);
            connection.received(&ping(0));
            assert_eq!(connection.strikes, 0);
        }
    }

    #[test]
    fn a_body_of_http_1_is_not_taken_for_frames() {
        let mut connection = Policed::new((), Duration::from_secs(60));
        connection.received(&[vec![b'P'; PREFACE.len()], ping(0).repeat(5)].concat());
        assert_eq!(connection.strikes, 0);
    }
}
