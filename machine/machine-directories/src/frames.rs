//! Splits the stream from the machine into sessions and messages. A message that was truncated by a power-off is never
//! mistaken for a complete message.

use std::io::{self, ErrorKind, Read};

use hostos_api::directories::{END, LARGEST_MESSAGE, MAGIC, PADDING};

/// The size of the FUSE header that begins each message.
pub(crate) const HEADER: usize = 40;

/// What the machine sent.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// The start of a session with this id.
    Hello([u8; 16]),
    /// A message. Its bytes are in the buffer that the caller passed in.
    Message,
    /// Messages that belong to a session that this server did not start.
    Unknown,
}

/// Reads frames from a stream.
pub(crate) struct Frames<R> {
    stream: R,
    /// The read buffer. The bytes between `start` and `end` are not consumed yet.
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    in_session: bool,
    /// Whether [`Frame::Unknown`] has been returned since the last session began.
    complained: bool,
}

impl<R: Read> Frames<R> {
    pub(crate) fn new(stream: R) -> Self {
        let buffer = vec![0; 2 * PADDING];
        Self { stream, buffer, start: 0, end: 0, in_session: false, complained: false }
    }

    fn unread(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    /// Reads the next frame, or returns `None` at the end of the stream.
    pub(crate) fn next(&mut self, message: &mut Vec<u8>) -> io::Result<Option<Frame>> {
        loop {
            if self.in_session {
                match self.message(message)? {
                    Some(true) => return Ok(Some(Frame::Message)),
                    // The rest of a message that was cut off.
                    Some(false) => self.in_session = false,
                    None => return Ok(None),
                }
                continue;
            }
            if let Some(at) = self.unread().windows(MAGIC.len()).position(|bytes| bytes == MAGIC) {
                self.start += at + MAGIC.len();
                if !self.have(16)? {
                    return Ok(None);
                }
                let mut name = [0; 16];
                name.copy_from_slice(&self.unread()[..16]);
                self.start += 16;
                self.in_session = true;
                self.complained = false;
                return Ok(Some(Frame::Hello(name)));
            }
            // The buffer may already end with the start of `MAGIC`, so its last bytes are kept.
            let is_message = self.unread().iter().any(|byte| *byte != 0);
            self.start = self.end.saturating_sub(MAGIC.len() - 1).max(self.start);
            if is_message && !self.complained {
                self.complained = true;
                return Ok(Some(Frame::Unknown));
            }
            if !self.fill()? {
                return Ok(None);
            }
        }
    }

    /// Reads a whole message into `message`. Returns `Some(false)` if no valid message starts at this position, and
    /// `None` at the end of the stream.
    fn message(&mut self, message: &mut Vec<u8>) -> io::Result<Option<bool>> {
        if !self.have(4)? {
            return Ok(None);
        }
        let length = self.unread().first_chunk().copied().map_or(0, u32::from_le_bytes) as usize;
        if !(HEADER..=LARGEST_MESSAGE).contains(&length) {
            return Ok(Some(false));
        }
        if !self.have(length + END.len())? {
            return Ok(None);
        }
        let (whole, rest) = self.unread().split_at(length);
        if rest[..END.len()] != END {
            return Ok(Some(false));
        }
        message.clear();
        message.extend_from_slice(whole);
        self.start += length + END.len();
        Ok(Some(true))
    }

    /// Reads until `count` bytes are buffered. Returns `false` at the end of the stream.
    fn have(&mut self, count: usize) -> io::Result<bool> {
        while self.end - self.start < count {
            if !self.fill()? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn fill(&mut self) -> io::Result<bool> {
        // No frame is longer than half of the buffer.
        if self.start == self.end || self.start >= PADDING {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        loop {
            match self.stream.read(&mut self.buffer[self.end..]) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
                Ok(count) => {
                    self.end += count;
                    return Ok(count > 0);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(fill: u8, length: usize) -> Vec<u8> {
        let mut bytes = vec![fill; length];
        bytes[..4].copy_from_slice(&u32::try_from(length).expect("small").to_le_bytes());
        bytes
    }

    fn hello(name: u8) -> Vec<u8> {
        [vec![0; PADDING], MAGIC.to_vec(), vec![name; 16]].concat()
    }

    /// A reader that returns its data in small pieces.
    struct Pieces<'a> {
        rest: &'a [u8],
        piece_size: usize,
    }

    impl Read for Pieces<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let count = self.piece_size.min(self.rest.len()).min(buffer.len());
            buffer[..count].copy_from_slice(&self.rest[..count]);
            self.rest = &self.rest[count..];
            Ok(count)
        }
    }

    fn read(stream: &[u8], piece: usize) -> Vec<(Frame, Vec<u8>)> {
        let mut frames = Frames::new(Pieces { rest: stream, piece_size: piece });
        let mut found = Vec::new();
        let mut bytes = Vec::new();
        while let Some(frame) = frames.next(&mut bytes).expect("readable") {
            let bytes = if frame == Frame::Message { bytes.clone() } else { Vec::new() };
            found.push((frame, bytes));
        }
        found
    }

    #[test]
    fn a_message_that_was_cut_off_is_dropped_wherever_the_cut_is() {
        let whole = message(7, 60);
        let large = message(9, LARGEST_MESSAGE);
        for cut in [1, 3, 4, 39, 60, 62, 5000, LARGEST_MESSAGE, LARGEST_MESSAGE + 3] {
            let mut stream = [hello(1), whole.clone(), END.to_vec()].concat();
            let broken = [large.clone(), END.to_vec()].concat();
            stream.extend_from_slice(&broken[..cut]);
            stream.extend([hello(2), whole.clone(), END.to_vec()].concat());
            let found = read(&stream, 4093);
            let expected = [
                (Frame::Hello([1; 16]), vec![]),
                (Frame::Message, whole.clone()),
                (Frame::Hello([2; 16]), vec![]),
                (Frame::Message, whole.clone()),
            ];
            let found: Vec<_> = found.into_iter().filter(|(frame, _)| *frame != Frame::Unknown).collect();
            assert_eq!(found, expected, "cut after {cut}");
        }
    }

    #[test]
    fn a_session_of_another_server_is_noticed_once() {
        let stream = [message(7, 60), END.to_vec(), message(8, 60), END.to_vec(), hello(3)].concat();
        let frames: Vec<Frame> = read(&stream, 50).into_iter().map(|(frame, _)| frame).collect();
        assert_eq!(frames, [Frame::Unknown, Frame::Hello([3; 16])]);
    }
}
