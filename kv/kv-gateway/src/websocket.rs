//! A call over a WebSocket (RFC 6455): the client's messages are the request's body, and each line of the response is
//! a text message. No extensions are offered.

use std::io;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream::BoxStream};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use kv_listener::{Body, Upgrade};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt as _, BufReader},
    sync::{Mutex, mpsc},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use websocket_frames::{CLOSE, PONG, Piece, Reader, TEXT, accept_key, frame};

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

/// Answers a WebSocket handshake, and then passes the client's text to `call` as a stream. Each frame from the client
/// is limited to `max_bytes`.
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
        .header(header::SEC_WEBSOCKET_ACCEPT, accept_key(sent(header::SEC_WEBSOCKET_KEY)));
    if sent(header::SEC_WEBSOCKET_PROTOCOL).starts_with(b"Bearer,") {
        response = response.header(header::SEC_WEBSOCKET_PROTOCOL, "Bearer");
    }
    let upgraded = hyper::upgrade::on(&mut request);
    upgrade.then(async move {
        let Ok(stream) = upgraded.await else { return };
        let (reader, writer) = tokio::io::split(TokioIo::new(stream));
        let mut reader = Reader::new(Box::new(BufReader::new(reader)));
        reader.longest_frame = max_bytes as u64;
        let writer = Mutex::new(writer);
        let (pieces, text) = mpsc::channel(1);
        let mut receiving = std::pin::pin!(receive(reader, &writer, pieces));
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
    let mut writer = writer.lock().await;
    writer.write_all(&frame(opcode, payload)).await?;
    writer.flush().await
}

/// Forwards incoming data and answers pings. Returns the WebSocket close code.
async fn receive(
    mut reader: Reader,
    writer: &Mutex<impl AsyncWrite + Unpin>,
    pieces: mpsc::Sender<Result<Bytes, Status>>,
) -> io::Result<u16> {
    loop {
        match reader.next().await {
            // A failed send is ignored, because a call that takes a single message stops receiving after it.
            Ok(Piece::Start(text) | Piece::More(text)) => drop(pieces.send(Ok(text.into())).await),
            Ok(Piece::Ping(payload)) => send(writer, PONG, &payload).await?,
            Ok(Piece::Close(_)) => return Ok(NORMAL_CLOSURE),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return Ok(PROTOCOL_ERROR),
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => return Ok(MESSAGE_TOO_BIG),
            Err(error) => return Err(error),
        }
    }
}
