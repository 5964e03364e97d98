//! The WebSocket handshake of a request, and the frames that follow it.

pub use websocket_frames::{BINARY, CLOSE, NORMAL, PING, PONG, Piece, Reader, TEXT, frame};

use crate::Head;

/// The value of `Sec-WebSocket-Accept`, if this request is a WebSocket handshake.
pub fn accept(head: &Head) -> Option<String> {
    let key = head.header("sec-websocket-key").map(str::trim).filter(|key| !key.is_empty())?;
    let upgrades = head.header("upgrade")?.eq_ignore_ascii_case("websocket");
    upgrades.then(|| websocket_frames::accept_key(key.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_answered() {
        let request =
            b"GET / HTTP/1.1\r\nUpgrade: WebSocket\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
        let (head, _) = Head::parse(request).unwrap().unwrap();
        assert_eq!(accept(&head).unwrap(), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }
}
