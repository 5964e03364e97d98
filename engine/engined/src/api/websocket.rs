//! Handles `GET /containers/{id}/attach/ws`, which lets browsers attach to a container over a WebSocket (RFC 6455).
//!
//! Messages carry raw bytes without stream framing, so a client needs two WebSockets to separate stdout and stderr. The
//! client's messages are the container's input. Fragments and control frames are supported, but extensions are not.

use std::io;
use std::sync::Arc;

use engine_daemon::Daemon;
use engine_http::websocket::{self, BINARY, CLOSE, NORMAL, PONG, Piece, Reader, TEXT};
use engine_http::{BoxRead, BoxWrite};
use engine_runtime::Streams;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;

use super::call::{ApiError, ApiResult, Call};
use super::streams::{Attaching, Raw};

/// The size of the chunks in which bytes are relayed.
const PIECE: usize = 32 * 1024;

pub(super) async fn attach(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let streams = {
        let requested = |name: &str| call.query.flag(name) || !call.at_least(42);
        Streams { stdin: requested("stdin"), stdout: requested("stdout"), stderr: requested("stderr") }
    };
    let mut attaching = Attaching::prepare(d, &call.query, id, streams).await?;
    let Some(accepted) = websocket::accept(&call.ex.head) else {
        return Err(ApiError::bad(
            "this is not a WebSocket handshake: Upgrade or Sec-WebSocket-Key is missing",
        ));
    };
    attaching.options.tty = true;
    // API versions before 1.28 use text frames, even for binary data.
    let opcode = if call.at_least(28) { BINARY } else { TEXT };
    let fields = [("Sec-WebSocket-Accept", accepted.as_str())];
    let (reader, writer, head) = call.ex.upgrade("websocket", &fields).await?.into_parts();
    let (ours, theirs) = tokio::io::duplex(PIECE);
    let (from_client, to_client) = tokio::io::split(ours);
    let raw = Raw { reader: Box::new(from_client), writer: Box::new(to_client), head };
    let (program, bytes) = tokio::io::split(theirs);
    let relaying = relay(reader, writer, program, bytes, opcode);
    tokio::pin!(relaying);
    tokio::select! {
        done = attaching.relay(d, raw) => {
            // Send the remaining output and the close frame. This fails if the client is gone.
            let _ = relaying.await;
            done
        }
        _ = &mut relaying => Ok(()),
    }
}

/// Relays between WebSocket frames and a raw byte stream until either side closes.
async fn relay(
    reader: BoxRead,
    writer: BoxWrite,
    mut output: impl tokio::io::AsyncRead + Unpin,
    mut input: impl tokio::io::AsyncWrite + Unpin,
    opcode: u8,
) -> io::Result<()> {
    let writer = Mutex::new(writer);
    let outward = async {
        let mut piece = vec![0; PIECE];
        loop {
            match output.read(&mut piece).await? {
                0 => return send(&writer, CLOSE, &NORMAL).await,
                n => send(&writer, opcode, &piece[..n]).await?,
            }
        }
    };
    let inward = async {
        let mut reader = Reader::new(reader);
        loop {
            match reader.next().await? {
                Piece::Start(bytes) | Piece::More(bytes) => input.write_all(&bytes).await?,
                Piece::Ping(payload) => send(&writer, PONG, &payload).await?,
                Piece::Close(payload) => break send(&writer, CLOSE, &payload).await?,
            }
        }
        input.shutdown().await?;
        io::Result::Ok(())
    };
    let done = tokio::select! {
        done = outward => done,
        done = inward => done,
    };
    // It may be closed already.
    let _ = writer.lock().await.shutdown().await;
    done
}

/// Sends one message in one frame.
async fn send(writer: &Mutex<BoxWrite>, opcode: u8, bytes: &[u8]) -> io::Result<()> {
    let mut writer = writer.lock().await;
    writer.write_all(&websocket::frame(opcode, bytes)).await?;
    writer.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn frames_go_both_ways() {
        let (client, server) = tokio::io::duplex(1 << 20);
        let (reader, writer) = tokio::io::split(server);
        let (program, ours) = tokio::io::duplex(1 << 20);
        let (output, input) = tokio::io::split(ours);
        let carried = tokio::spawn(relay(Box::new(reader), Box::new(writer), output, input, BINARY));
        let (mut program_in, mut program_out) = tokio::io::split(program);
        let (mut from, mut to) = tokio::io::split(client);
        // "hello" in two fragments, a ping between them.
        to.write_all(&[0x01, 0x83, 1, 2, 3, 4, b'h' ^ 1, b'e' ^ 2, b'l' ^ 3]).await.unwrap();
        to.write_all(&[0x89, 0x81, 0, 0, 0, 0, b'!']).await.unwrap();
        to.write_all(&[0x80, 0x82, 9, 9, 9, 9, b'l' ^ 9, b'o' ^ 9]).await.unwrap();
        let mut read = [0; 5];
        program_in.read_exact(&mut read).await.unwrap();
        assert_eq!(&read, b"hello");
        let mut pong = [0; 3];
        from.read_exact(&mut pong).await.unwrap();
        assert_eq!(pong, [0x8a, 1, b'!']);
        program_out.write_all(&[7; 300]).await.unwrap();
        let mut frame = [0; 304];
        from.read_exact(&mut frame).await.unwrap();
        assert_eq!(frame[..5], [0x82, 126, 1, 44, 7]);
        program_out.shutdown().await.unwrap();
        let mut rest = Vec::new();
        from.read_to_end(&mut rest).await.unwrap();
        assert_eq!(rest, [0x88, 2, 3, 0xe8]);
        carried.await.unwrap().unwrap();
    }
}
