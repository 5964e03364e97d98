//! A call over a WebSocket (RFC 6455): the client's messages are the request's body, and each line of the response is
//! a text message. No extensions are offered.

use std::io;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use kv_listener::{Body, Upgrade};
use sha1::{Digest as _, Sha1};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    sync::{Mutex, mpsc},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const TEXT: u8 = 1;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;
const NORMAL_CLOSURE: u16 = 1000;
const PROTOCOL_ERROR: u16 = 1002;
const MESSAGE_TOO_BIG: u16 = 1009;
/// How long the client has to answer our close frame.
const CLOSE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

pub(super) fn is_handshake(request: &Request<Incoming>) -> bool {
    let upgrade = request.headers().get(header::UPGRADE);
    request.method() == Method::GET
        && upgrade.is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"))
        && request.headers().contains_key(header::SEC_WEBSOCKET_KEY)
}

/// Answers a handshake. `call` then gets the text that the client sends, in frames of at most `max_bytes`.
pub(super) fn accept<F: Future<Output = Response<Body>> + Send>(
    mut request: Request<Incoming>,
    max_bytes: usize,
    call: impl FnOnce(BoxStream<'static, Result<Bytes, Status>>) -> F + Send + 'static,
) -> Response<Body> {
    let Some(upgrade) = request.extensions_mut().remove::<Upgrade>() else {
        return super::failure(StatusCode::BAD_REQUEST, 3, "a WebSocket needs HTTP/1.1");
    };
    let sent = |name| request.headers().get(name).map_or(&[][..], HeaderValue::as_bytes);
    let mut response = Response::builder()
        .status(StatusCode::SWITCHING_PROTOCOLS)
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(
            header::SEC_WEBSOCKET_ACCEPT,
            STANDARD.encode(Sha1::digest([sent(header::SEC_WEBSOCKET_KEY), KEY_SUFFIX].concat())),
        );
    if sent(header::SEC_WEBSOCKET_PROTOCOL).starts_with(b"Bearer,") {
        response = response.header(header::SEC_WEBSOCKET_PROTOCOL, "Bearer");
    }
    let upgraded = hyper::upgrade::on(&mut request);
    upgrade.then(async move {
        let Ok(stream) = upgraded.await else { return };
        let (reader, writer) = tokio::io::split(TokioIo::new(stream));
        let (writer, (pieces, text)) = (Mutex::new(writer), mpsc::channel(1));
        let mut receiving = std::pin::pin!(receive(BufReader::new(reader), &writer, pieces, max_bytes));
        let responding =
            async { respond(call(ReceiverStream::new(text).boxed()).await.into_body(), &writer).await };
        let (code, waits) = tokio::select! {
            code = &mut receiving => (code, false),
            sent = responding => (sent.map(|()| NORMAL_CLOSURE), true),
        };
        let Ok(code) = code else { return };
        // Closing with unread data would reset the connection before the client has read the rest.
        let close = async {
            let code = code.to_be_bytes();
            let answer = async {
                if waits {
                    drop(receiving.await)
                }
            };
            drop(tokio::join!(send(&writer, CLOSE, &code), answer));
        };
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, close).await;
    });
    response.body(Body::default()).expect("headers of our own")
}

async fn respond(mut body: Body, writer: &Mutex<impl AsyncWrite + Unpin>) -> io::Result<()> {
    while let Some(Ok(frame)) = body.frame().await {
        if let Some(line) = frame.data_ref() {
            send(writer, TEXT, line.trim_ascii_end()).await?;
        }
    }
    Ok(())
}

async fn send(writer: &Mutex<impl AsyncWrite + Unpin>, opcode: u8, payload: &[u8]) -> io::Result<()> {
    let mut frame = vec![0x80 | opcode];
    match u16::try_from(payload.len()) {
        Ok(short @ ..=125) => frame.push(short as u8),
        Ok(length) => frame.extend([126].into_iter().chain(length.to_be_bytes())),
        Err(_) => frame.extend([127].into_iter().chain((payload.len() as u64).to_be_bytes())),
    }
    frame.extend_from_slice(payload);
    let mut writer = writer.lock().await;
    writer.write_all(&frame).await?;
    writer.flush().await
}

/// Passes data on and answers pings; returns the code to close with.
async fn receive(
    mut reader: impl AsyncRead + Unpin,
    writer: &Mutex<impl AsyncWrite + Unpin>,
    pieces: mpsc::Sender<Result<Bytes, Status>>,
    max_bytes: usize,
) -> io::Result<u16> {
    loop {
        let [first, second] = reader.read_u16().await?.to_be_bytes();
        let length = match second & 0x7f {
            126 => reader.read_u16().await?.into(),
            127 => reader.read_u64().await?,
            short => short.into(),
        };
        let (opcode, is_masked) = (first & 0x0f, second & 0x80 != 0);
        if !is_masked || opcode >= CLOSE && length > 125 {
            return Ok(PROTOCOL_ERROR);
        }
        if length > max_bytes as u64 {
            return Ok(MESSAGE_TOO_BIG);
        }
        let mask = reader.read_u32().await?.to_be_bytes();
        let mut payload = vec![0; length as usize];
        reader.read_exact(&mut payload).await?;
        payload.iter_mut().zip(mask.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
        match opcode {
            // A call of one message takes no more.
            ..CLOSE => drop(pieces.send(Ok(payload.into())).await),
            CLOSE => return Ok(NORMAL_CLOSURE),
            PING => send(writer, PONG, &payload).await?,
            _ => {}
        }
    }
}
