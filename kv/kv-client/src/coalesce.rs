//! Lets the frames of an HTTP/2 connection accumulate, so that many are sent in one system call.
//!
//! Two things are needed for this. The connection's task yields to other tasks whenever it is woken, and the underlying
//! stream disables vectored writes. If either is missing, a put makes one system call for each watcher.

use std::{
    future::Future,
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A connection future that yields to the other ready tasks each time it is woken.
///
/// Every response wakes the connection, and tokio runs the most recently woken task first. Without yielding, each event
/// for each watcher would take its own system call.
pub struct Yielding<F> {
    connection: Pin<Box<F>>,
    waited: bool,
}

impl<F: Future> Yielding<F> {
    /// Wraps the future that drives a connection.
    pub fn new(connection: F) -> Self {
        Self { connection: Box::pin(connection), waited: false }
    }
}

impl<F: Future> Future for Yielding<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        self.waited = !self.waited;
        if self.waited {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.connection.as_mut().poll(context)
    }
}

/// An executor that wraps each task of a client's connection in [`Yielding`].
pub(crate) struct YieldingExecutor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for YieldingExecutor {
    fn execute(&self, task: F) {
        tokio::spawn(Yielding::new(task));
    }
}

/// A stream that disables vectored writes, so that h2 copies small payloads into its buffer and sends them together.
/// With vectored writes, h2 would flush after every payload of 256 bytes or more.
pub(crate) struct Unvectored<S> {
    pub(crate) stream: S,
}

impl<S: AsyncRead + Unpin> AsyncRead for Unvectored<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Unvectored<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
