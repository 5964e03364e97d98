//! Implements the server side of WebSocket (RFC 6455), namely the handshake response and framing. It offers no
//! extensions.

use std::io;

use base64::Engine as _;
use sha1::{Digest, Sha1};
use tokio::io::AsyncReadExt;

type BoxRead = Box<dyn tokio::io::AsyncRead + Send + Unpin>;

pub const TEXT: u8 = 1;
pub const BINARY: u8 = 2;
pub const CLOSE: u8 = 8;
pub const PING: u8 = 9;
pub const PONG: u8 = 10;
/// The status code of a normal closure, 1000.
pub const NORMAL: [u8; 2] = [0x03, 0xe8];

const CONTINUATION: u8 = 0;
/// The GUID that is appended to the client's key to compute the handshake's response.
const MAGIC: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The maximum number of a frame's bytes that are read at a time. A longer frame is read in several pieces.
const PIECE: u64 = 32 * 1024;
/// The maximum payload of a control frame.
const LONGEST_CONTROL: u64 = 125;

/// The value of `Sec-WebSocket-Accept` for a client's `Sec-WebSocket-Key`.
pub fn accept_key(key: &[u8]) -> String {
    base64::engine::general_purpose::STANDARD.encode(Sha1::digest([key, MAGIC.as_bytes()].concat()))
}

/// Encodes a message as a single frame.
pub fn frame(opcode: u8, bytes: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(bytes.len() + 10);
    frame.push(0x80 | opcode);
    match (u8::try_from(bytes.len()), u16::try_from(bytes.len())) {
        (Ok(short @ 0..=125), _) => frame.push(short),
        (_, Ok(length)) => {
            frame.push(126);
            frame.extend_from_slice(&length.to_be_bytes());
        }
        _ => {
            frame.push(127);
            frame.extend_from_slice(&(bytes.len() as u64).to_be_bytes());
        }
    }
    frame.extend_from_slice(bytes);
    frame
}

/// What a client sent.
pub enum Piece {
    /// The first bytes of a message, text or binary.
    Start(Vec<u8>),
    /// Further bytes of the current message.
    More(Vec<u8>),
    Ping(Vec<u8>),
    Close(Vec<u8>),
}

/// Reads a client's frames without ever holding a whole message.
pub struct Reader {
    io: BoxRead,
    /// The number of unread bytes in the current frame.
    left: u64,
    mask: [u8; 4],
    /// The maximum length of a frame, unlimited by default. A longer frame is an error of the kind `FileTooLarge`.
    pub longest_frame: u64,
}

impl Reader {
    pub fn new(io: BoxRead) -> Self {
        Self { io, left: 0, mask: [0; 4], longest_frame: u64::MAX }
    }

    /// Reads the next piece. A frame that violates the protocol is an error of the kind `InvalidData`. Not cancel safe.
    pub async fn next(&mut self) -> io::Result<Piece> {
        loop {
            let opcode = if self.left > 0 { CONTINUATION } else { self.read_head().await? };
            let mut bytes = vec![0; self.left.min(PIECE) as usize];
            self.io.read_exact(&mut bytes).await?;
            self.left -= bytes.len() as u64;
            // `PIECE` is a multiple of the mask's length, so each piece starts at the mask's first byte.
            for (byte, mask) in bytes.iter_mut().zip(self.mask.iter().cycle()) {
                *byte ^= mask;
            }
            match opcode {
                CONTINUATION => return Ok(Piece::More(bytes)),
                CLOSE => return Ok(Piece::Close(bytes)),
                PING => return Ok(Piece::Ping(bytes)),
                PONG.. => {}
                _ => return Ok(Piece::Start(bytes)),
            }
        }
    }

    async fn read_head(&mut self) -> io::Result<u8> {
        let mut head = [0; 2];
        self.io.read_exact(&mut head).await?;
        let opcode = head[0] & 0x0f;
        let masked = head[1] & 0x80 != 0;
        self.left = match head[1] & 0x7f {
            126 => u64::from(self.io.read_u16().await?),
            127 => self.io.read_u64().await?,
            short => u64::from(short),
        };
        let wrong = |what| Err(io::Error::new(io::ErrorKind::InvalidData, what));
        if !masked {
            return wrong("a client's frame is not masked");
        }
        if opcode >= CLOSE && self.left > LONGEST_CONTROL {
            return wrong("a control frame is too long");
        }
        if self.left > self.longest_frame {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.io.read_exact(&mut self.mask).await?;
        Ok(opcode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_frame_and_an_invalid_one_are_different_errors() {
        let read = async |bytes: &'static [u8]| {
            let mut reader = Reader::new(Box::new(bytes));
            reader.longest_frame = 2;
            reader.next().await.map_err(|error| error.kind())
        };
        assert!(
            matches!(read(&[0x81, 0x82, 1, 2, 0, 0, 4, 4]).await, Ok(Piece::Start(bytes)) if bytes == [5, 6])
        );
        assert_eq!(read(&[0x81, 0x83]).await.err(), Some(io::ErrorKind::FileTooLarge));
        assert_eq!(read(&[0x81, 0x01]).await.err(), Some(io::ErrorKind::InvalidData), "not masked");
        assert_eq!(read(&[0x89, 0xfe, 0, 126]).await.err(), Some(io::ErrorKind::InvalidData), "a long ping");
    }
}
