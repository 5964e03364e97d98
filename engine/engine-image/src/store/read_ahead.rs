//! Reads a stream on one thread while another thread consumes it.
//!
//! This speeds up unpacking a layer, because decompressing and hashing take about as long as creating the files.
//! Unpacking several layers in parallel is not enough, because most of an image is usually in one layer.

use std::io::{self, BufRead, Read};
use std::ops::Range;
use std::sync::mpsc::{self, Receiver, Sender};

const CHUNK: usize = 256 * 1024;
/// The number of buffered chunks, which evens out runs of small and large files.
const AHEAD: usize = 16;

/// Runs `consume` on another thread, and feeds it with data until the stream ends or `consume` returns. The data comes
/// from `read`, which works like [`Read::read`]. If a read fails, `consume` receives the error only after all preceding
/// bytes.
pub(super) fn read_ahead<T: Send>(
    mut read: impl FnMut(&mut [u8]) -> io::Result<usize>,
    consume: impl FnOnce(Stream) -> io::Result<T> + Send,
) -> io::Result<T> {
    std::thread::scope(|scope| {
        let (sender, chunks) = mpsc::sync_channel(AHEAD);
        let (used, spare) = mpsc::channel();
        let stream = Stream { chunks, used, current: Chunk::default() };
        let thread = std::thread::Builder::new().name("image-unpack".into());
        let consumer = thread.spawn_scoped(scope, move || consume(stream))?;
        loop {
            let mut buffer = spare.try_recv().unwrap_or_default();
            buffer.resize(CHUNK, 0);
            let chunk = match read(&mut buffer) {
                Ok(0) => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                outcome => outcome.map(|length| Chunk { buffer, unread: 0..length }),
            };
            let has_failed = chunk.is_err();
            let sent = sender.send(chunk);
            if has_failed || sent.is_err() {
                break;
            }
        }
        drop(sender);
        consumer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// The consumer's end of the stream.
pub(super) struct Stream {
    chunks: Receiver<io::Result<Chunk>>,
    used: Sender<Vec<u8>>,
    current: Chunk,
}

#[derive(Default)]
struct Chunk {
    buffer: Vec<u8>,
    unread: Range<usize>,
}

impl BufRead for Stream {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.current.unread.is_empty()
            && let Ok(next) = self.chunks.recv()
        {
            let previous = std::mem::replace(&mut self.current, next?);
            // Return the buffer for reuse. If that fails, the buffer is simply freed.
            let _ = self.used.send(previous.buffer);
        }
        Ok(&self.current.buffer[self.current.unread.clone()])
    }

    fn consume(&mut self, length: usize) {
        self.current.unread.start += length;
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_buffers_deliver_all_bytes_in_order() {
        let text: String = (0..20_000).map(|number| format!("{number} ")).collect();
        let mut rest = text.as_bytes();
        let mut sizes = [1, 900, 13].into_iter().cycle();
        let read = |buffer: &mut [u8]| rest.read(&mut buffer[..sizes.next().unwrap()]);
        assert_eq!(read_ahead(read, io::read_to_string).unwrap(), text);
    }

    #[test]
    fn an_error_follows_the_bytes_before_it_and_an_interruption_is_retried() {
        let mut reads =
            [Ok(3), Err(io::ErrorKind::Interrupted.into()), Ok(4), Err(io::Error::other("cut"))].into_iter();
        let mut bytes = Vec::new();
        let outcome = read_ahead(|_| reads.next().unwrap(), |mut stream| stream.read_to_end(&mut bytes));
        assert_eq!((bytes.len(), outcome.unwrap_err().to_string().as_str()), (7, "cut"));
    }

    #[test]
    fn a_failed_consumer_ends_an_endless_stream() {
        let mut reads = 0;
        let read = |_: &mut [u8]| {
            reads += 1;
            assert!(reads <= AHEAD + 1);
            Ok(1)
        };
        let outcome: io::Result<()> = read_ahead(read, |_| Err(io::Error::other("full")));
        assert_eq!(outcome.unwrap_err().to_string(), "full");
    }
}
