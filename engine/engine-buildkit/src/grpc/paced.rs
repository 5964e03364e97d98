//! Reads a long run of small packets in batches.
//!
//! A client lists its context with one write per file. Handling each as it arrives takes more CPU than the packet
//! itself, which the client's walk lacks on a small computer. Requests, answers and bulk data are not delayed.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// Pauses begin after this many small bursts without a write of ours.
const RUN: usize = 16;
/// A burst of this many bytes is worth its wake-up.
const LARGE: usize = 8 << 10;
/// Short enough that a client does not fill a unix socket, which holds about 270 packets.
const PAUSE: Duration = Duration::from_millis(1);

pub(crate) struct Paced<T> {
    inner: T,
    /// Bytes read since the connection was last empty.
    burst: usize,
    small_bursts: usize,
    pause: Option<Pin<Box<Sleep>>>,
}

impl<T> Paced<T> {
    pub(crate) fn new(inner: T) -> Paced<T> {
        Paced { inner, burst: 0, small_bursts: 0, pause: None }
    }

    fn end_burst(&mut self) {
        self.small_bursts = match std::mem::take(&mut self.burst) {
            0 => return,
            LARGE.. => 0,
            _ => self.small_bursts + 1,
        };
        // The next packet wakes the reader, which then waits for the rest of the pause.
        self.pause = (self.small_bursts >= RUN).then(|| Box::pin(tokio::time::sleep(PAUSE)));
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Paced<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(context));
            self.pause = None;
        }
        let before = out.filled().len();
        let polled = Pin::new(&mut self.inner).poll_read(context, out);
        self.burst += out.filled().len() - before;
        if polled.is_pending() {
            self.end_burst();
        }
        polled
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Paced<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.small_bursts = 0;
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.small_bursts = 0;
        Pin::new(&mut self.inner).poll_write_vectored(context, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// How many of 100 packets are followed by a pause.
    async fn pauses(size: usize, answers: bool) -> usize {
        let (near, mut far) = tokio::io::duplex(LARGE);
        let (mut paced, mut buffer, mut pauses) = (Paced::new(near), vec![0; size], 0);
        for number in 0..100 {
            far.write_all(&vec![number; size]).await.unwrap();
            paced.read_exact(&mut buffer).await.unwrap();
            assert_eq!(buffer, vec![number; size]);
            let mut context = Context::from_waker(std::task::Waker::noop());
            assert!(
                Pin::new(&mut paced).poll_read(&mut context, &mut ReadBuf::new(&mut buffer)).is_pending()
            );
            pauses += usize::from(paced.pause.is_some());
            if answers {
                paced.write_all(b"x").await.unwrap();
            }
        }
        pauses
    }

    #[tokio::test]
    async fn only_a_run_of_small_packets_is_delayed() {
        assert_eq!(pauses(50, false).await, 101 - RUN);
        assert_eq!(pauses(50, true).await, 0);
        assert_eq!(pauses(LARGE, false).await, 0);
    }
}
