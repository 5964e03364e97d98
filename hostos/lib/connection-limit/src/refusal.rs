//! Sends a refused client the reason, in the protocol that the client's first bytes indicate.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::Full;

const DEADLINE: Duration = Duration::from_secs(1);
const TLS_HANDSHAKE: u8 = 0x16;
/// A fatal TLS alert of the type `internal_error`. An alert has no room for text.
const TLS_ALERT: [u8; 7] = [0x15, 3, 3, 0, 2, 2, 80];
const HTTP2_SETTINGS: u8 = 4;
const HTTP2_GOAWAY: u8 = 7;
const HTTP2_REFUSED_STREAM: u32 = 7;

/// Sends the refusal. It first waits for the request, because clients discard a response that arrives before their
/// request is sent. It then waits for the client to close, because closing with unread data resets the connection.
pub(crate) async fn send(mut socket: impl AsyncRead + AsyncWrite + Unpin, full: Full) {
    let exchange = async {
        let mut request = [0; 16];
        let length = socket.read(&mut request).await?;
        socket.write_all(&answer(&request[..length], &full.to_string())).await?;
        socket.shutdown().await?;
        tokio::io::copy(&mut socket, &mut tokio::io::sink()).await
    };
    // The client is disconnected however this ends.
    let _ = tokio::time::timeout(DEADLINE, exchange).await;
}

fn answer(request: &[u8], reason: &str) -> Vec<u8> {
    if request.first() == Some(&TLS_HANDSHAKE) {
        return TLS_ALERT.to_vec();
    }
    if request.starts_with(b"PRI ") {
        let no_stream_served = 0_u32.to_be_bytes();
        let goaway = [&no_stream_served, &HTTP2_REFUSED_STREAM.to_be_bytes(), reason.as_bytes()].concat();
        return [frame(HTTP2_SETTINGS, &[]), frame(HTTP2_GOAWAY, &goaway)].concat();
    }
    format!(
        "HTTP/1.1 503 Service Unavailable\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n\
         Retry-After: 1\r\nConnection: close\r\n\r\n{reason}\n",
        reason.len() + 1
    )
    .into_bytes()
}

/// A frame of HTTP/2 without flags, on stream 0.
fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
    let [.., high, middle, low] = payload.len().to_be_bytes();
    [&[high, middle, low, kind, 0, 0, 0, 0, 0], payload].concat()
}
