//! A timeout that restarts with each sign of progress, so that an upload never times out merely because the link is
//! slow.
//!
//! Downloads do not need this crate, because a timeout on each read has the same effect.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::Notify;
use tokio::time::error::Elapsed;

/// A stall timeout for one operation at a time. Clones report progress to the same timeout.
#[derive(Debug, Clone)]
pub struct StallTimeout {
    limit: Duration,
    progress: Arc<Notify>,
}

impl StallTimeout {
    /// Creates the timeout. After the last of an upload's data has been read, the connection's buffers still have to
    /// drain. `limit` must be long enough to cover that time too.
    #[must_use]
    pub fn new(limit: Duration) -> Self {
        Self { limit, progress: Arc::default() }
    }

    /// Runs `work` for as long as it makes progress.
    ///
    /// # Errors
    /// Fails if the work makes no progress for the duration of the limit.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Result<T, Elapsed> {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                biased;
                output = &mut work => return Ok(output),
                progress = tokio::time::timeout(self.limit, self.progress.notified()) => progress?,
            }
        }
    }

    /// Starts the timeout again.
    pub fn note_progress(&self) {
        self.progress.notify_one();
    }

    /// Wraps `source`, so that every non-empty read counts as progress.
    pub fn watch<R: AsyncRead + Unpin>(&self, source: R) -> impl AsyncRead + Unpin + use<R> {
        Watched { source, timeout: self.clone() }
    }
}

struct Watched<R> {
    source: R,
    timeout: StallTimeout,
}

impl<R: AsyncRead + Unpin> AsyncRead for Watched<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.source).poll_read(context, buffer);
        if buffer.filled().len() > before {
            self.timeout.note_progress();
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn work_ends_only_when_its_source_is_no_longer_read() {
        let timeout = StallTimeout::new(Duration::from_millis(50));
        let mut source = timeout.watch(&[0; 20][..]);
        let mut count = 0;
        let slow_then_stuck = async {
            while source.read_u8().await.is_ok() {
                count += 1;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            std::future::pending::<()>().await;
        };
        assert!(timeout.run(slow_then_stuck).await.is_err());
        assert_eq!(count, 20);
    }
}
