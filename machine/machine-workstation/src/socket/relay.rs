//! Relays one client's connection to the engine. Requests are passed on unchanged, except for the sources of bind
//! mounts. The relay may add `advice` to the response to a create, start or update request.
//!
//! Bodies are streamed in both directions at once. A response without a length turns the connection into a raw stream,
//! which is how attach, exec, `/grpc` and `/session` work; either side may then close its half.

use std::convert::Infallible;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use machine_control::failure::Failure;
use machine_core::binds::Call;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;

use super::advice::Advice;
use super::message::{self, Body, MAX_BODY, Request, Response};
use super::pool::Connection;
use super::reader::Reader;
use super::server::Server;
use super::shares::Prepared;
use super::{published, services};

/// The timeout between two requests, and for reading a body that is searched for binds.
const IDLE_LIMIT: Duration = Duration::from_secs(600);
/// How long to wait for a client to notice a response that arrives while the client is still sending. The same limit
/// applies when waiting for a client to read the head of a raw stream.
const LINGER: Duration = Duration::from_millis(500);
/// The timeout for a ping on an open connection. It is needed because a paused machine keeps its connections open but
/// never answers.
const PING_LIMIT: Duration = Duration::from_secs(3);

struct Client {
    reader: Reader<OwnedReadHalf>,
    writer: OwnedWriteHalf,
}

/// How a request ended.
enum Outcome {
    /// Both connections can carry another request.
    Reusable,
    /// Both connections are closed.
    Closed,
    /// The head of a raw stream is waiting in the engine's buffer, and has this length.
    Stream(usize),
    /// The client has received nothing.
    Unanswered(io::Error),
}

/// The status and message of an error response that comes from the relay itself, not from the engine.
type Rejection = (StatusCode, String);

/// Serves a connection until it closes. If the client or the engine fails, the connection is closed, and reporting the
/// error is left to the side that failed.
pub(super) async fn serve(server: Arc<Server>, stream: UnixStream) {
    let (reader, writer) = stream.into_split();
    let mut client = Client { reader: Reader::new(reader), writer };
    loop {
        let head = tokio::select! {
            biased;
            head = timeout(IDLE_LIMIT, client.reader.head(Request::parse)) => head,
            () = server.retired() => return,
        };
        let (method, result) = match head {
            Ok(Ok(request)) => (request.method.clone(), handle(&server, &mut client, request).await),
            Ok(Err(error)) if error.kind() == ErrorKind::InvalidData => {
                (String::new(), Err(bad_request(&error)))
            }
            _ => return,
        };
        match result {
            Ok(true) => continue,
            Ok(false) => {}
            Err((status, text)) => {
                drop(client.writer.write_all(&message::error(status, &method, &text)).await)
            }
        }
        // Closing with unread input would reset the connection, and the client could lose its response.
        let _ = client.writer.shutdown().await;
        let _ = timeout(LINGER, client.reader.forward_stream(&mut tokio::io::sink())).await;
        return;
    }
}

/// Handles one request, and returns whether the client may send another request.
async fn handle(server: &Arc<Server>, client: &mut Client, mut request: Request) -> Result<bool, Rejection> {
    let unavailable = |failure: Failure| (StatusCode::SERVICE_UNAVAILABLE, server.explain(&failure));
    let call = Call::of(&request.method, &request.target);
    let is_safe = matches!(request.method.as_str(), "GET" | "HEAD") && request.body.is_done();
    let mut repeat = is_safe.then(|| client.reader.buffer[..request.length].to_vec());
    server.start_machine_once().await;
    server.requests.send_replace(());
    // Connect before sharing anything, so that a stopped machine is the first error to be reported.
    let mut engine = if let Some(open) = server.pool.take() {
        open
    } else {
        repeat = None;
        server.pool.connect().await.map_err(unavailable)?
    };
    let unanswered = |error: io::Error| {
        server.pool.reset();
        unavailable(Failure::because("its engine did not answer", &error))
    };
    let checked = if !server.shares.are_possible() {
        Ok(Ok(Advice::default()))
    } else if let Some(call) = call {
        let prepared = share_binds(server, client, &mut request, call.clone()).await?;
        match call {
            Call::CreateContainer => Ok(Ok(Advice::for_create(server, prepared))),
            Call::Start(container) => published::check(server, &mut engine, &container).await,
            Call::CreateService => services::check_create(server, &prepared.body).await,
            _ => Ok(Ok(Advice::default())),
        }
    } else if let Some(update) = services::Update::of(&request.method, &request.target) {
        let (head, body) = take_request(client, &request).await?;
        put_request(client, &mut request, &head, &body);
        services::check_update(server, &mut engine, &update, &body).await
    } else {
        Ok(Ok(Advice::default()))
    };
    let advice =
        checked.map_err(unanswered)?.map_err(|conflict| (StatusCode::INTERNAL_SERVER_ERROR, conflict))?;
    if !advice.is_empty() {
        return exchange_with(&advice, server, client, engine, &request).await.map_err(unanswered);
    }
    loop {
        let limit = (repeat.is_some() && request.target.ends_with("/_ping")).then_some(PING_LIMIT);
        match exchange(client, &mut engine, &request, limit).await {
            Outcome::Reusable => {
                server.pool.put(engine);
                return Ok(true);
            }
            Outcome::Closed => return Ok(false),
            Outcome::Stream(head) => {
                let _ = stream(client, &mut engine, head).await;
                return Ok(false);
            }
            Outcome::Unanswered(error) => {
                server.pool.reset();
                // Repeat a safe request once, because a restart of the machine silently kills the pooled connections.
                let Some(head) = repeat.take() else {
                    return Err(unavailable(Failure::because("its engine did not answer", &error)));
                };
                client.reader.buffer.splice(..0, head);
                engine = server.pool.connect().await.map_err(unavailable)?;
            }
        }
    }
}

/// Shares the sources of a request's binds, and rewrites the request in the client's buffer for the engine.
async fn share_binds(
    server: &Arc<Server>,
    client: &mut Client,
    request: &mut Request,
    call: Call,
) -> Result<Prepared, Rejection> {
    let (head, body) = take_request(client, request).await?;
    let server = server.clone();
    let prepared = tokio::task::spawn_blocking(move || server.shares.prepare(&call, body)).await;
    let prepared = prepared.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    let prepared = prepared.map_err(|reason| (StatusCode::BAD_REQUEST, reason))?;
    put_request(client, request, &head, &prepared.body);
    Ok(prepared)
}

/// Reads a whole request, and removes it from the client's buffer. Returns the request's head and body.
async fn take_request(client: &mut Client, request: &Request) -> Result<(Vec<u8>, Vec<u8>), Rejection> {
    let head: Vec<u8> = client.reader.buffer.drain(..request.length).collect();
    if request.expects_continue {
        client
            .writer
            .write_all(b"HTTP/1.1 100 Continue\r\n\r\n")
            .await
            .map_err(|error| bad_request(&error))?;
    }
    let body = timeout(IDLE_LIMIT, client.reader.content(request.body, MAX_BODY)).await;
    let body = body.map_err(|error| bad_request(&error))?.map_err(|error| bad_request(&error))?;
    Ok((head, body))
}

/// Puts a whole request back at the start of the client's buffer.
fn put_request(client: &mut Client, request: &mut Request, head: &[u8], body: &[u8]) {
    let whole = message::with_body(head, body);
    request.length = whole.len();
    request.body = Body::Bytes(0);
    client.reader.buffer.splice(..0, whole);
}

/// Sends a request to the engine, and adds advice to the response. The whole request must already be in the client's
/// buffer.
async fn exchange_with(
    advice: &Advice,
    server: &Server,
    client: &mut Client,
    mut engine: Connection,
    request: &Request,
) -> io::Result<bool> {
    let whole: Vec<u8> = client.reader.buffer.drain(..request.length).collect();
    let reply = engine.call(&whole).await?;
    let keeps_alive = reply.keeps_alive && request.keeps_alive;
    if keeps_alive {
        server.pool.put(engine);
    }
    let response = if reply.body.is_empty() {
        reply.head
    } else {
        message::with_body(&reply.head, &advice.add_to(reply.body))
    };
    Ok(client.writer.write_all(&response).await.is_ok() && keeps_alive)
}

fn bad_request(error: &dyn std::error::Error) -> Rejection {
    (StatusCode::BAD_REQUEST, error.to_string())
}

/// Sends the request in the client's buffer, and passes the response on. `limit` is the timeout for the response's
/// head.
async fn exchange(
    client: &mut Client,
    engine: &mut Connection,
    request: &Request,
    limit: Option<Duration>,
) -> Outcome {
    let mut download = pin!(respond(&mut engine.reader, &mut client.writer, &request.method, limit));
    let (mut is_whole, early) = {
        let mut upload = pin!(client.reader.forward(request.length, request.body, &mut engine.writer));
        tokio::select! {
            biased;
            sent = &mut upload => (sent.is_ok(), None),
            outcome = &mut download => (matches!(timeout(LINGER, upload).await, Ok(Ok(()))), Some(outcome)),
        }
    };
    let outcome = match early {
        Some(outcome) => outcome,
        None => tokio::select! {
            biased;
            outcome = &mut download => outcome,
            never = pass_hangup(&mut client.reader, &mut engine.writer, &mut is_whole) => match never {},
        },
    };
    match outcome {
        Outcome::Reusable if !(is_whole && request.keeps_alive) => Outcome::Closed,
        outcome => outcome,
    }
}

/// Notifies the engine when the client stops sending. The engine relies on this notification to end `docker events` or
/// a cancelled build.
async fn pass_hangup(
    client: &mut Reader<OwnedReadHalf>,
    engine: &mut (impl AsyncWrite + Unpin),
    is_whole: &mut bool,
) -> Infallible {
    // Any bytes after the request belong to the next request or to a stream. They stay buffered until the response has
    // arrived.
    if !*is_whole || (client.buffer.is_empty() && client.fill().await.is_err()) {
        *is_whole = false;
        let _ = engine.shutdown().await;
    }
    pending().await
}

async fn respond(
    engine: &mut Reader<impl AsyncRead + Unpin>,
    client: &mut OwnedWriteHalf,
    method: &str,
    limit: Option<Duration>,
) -> Outcome {
    loop {
        let head = engine.head(|bytes| Response::parse(bytes, method));
        let head = match limit {
            Some(limit) => timeout(limit, head).await.unwrap_or_else(|elapsed| Err(elapsed.into())),
            None => head.await,
        };
        let response = match head {
            Ok(response) => response,
            Err(error) => return Outcome::Unanswered(error),
        };
        let Some(body) = response.body else { return Outcome::Stream(response.length) };
        match engine.forward(response.length, body, client).await {
            Ok(()) if response.status < 200 => {}
            Ok(()) if response.keeps_alive => return Outcome::Reusable,
            _ => return Outcome::Closed,
        }
    }
}

async fn stream(client: &mut Client, engine: &mut Connection, head: usize) -> io::Result<()> {
    engine.reader.pass(head, &mut client.writer).await?;
    let download = async {
        until_read(client.writer.as_ref()).await;
        engine.reader.forward_stream(&mut client.writer).await
    };
    // A container that has stopped reading may still have output.
    let upload = async {
        let _ = client.reader.forward_stream(&mut engine.writer).await;
        Ok(())
    };
    tokio::try_join!(download, upload).map(drop)
}

/// Waits until the client has read what was just written. Docker's Python SDK reads the head of a stream through a
/// buffer and then bypasses that buffer, so it would lose output that arrives together with the head.
///
/// A unix socket signals that it is writable each time its peer has consumed a write.
async fn until_read(socket: &UnixStream) {
    let _ = socket.try_io(Interest::WRITABLE, || Err::<(), _>(ErrorKind::WouldBlock.into()));
    let _ = timeout(LINGER, socket.writable()).await;
}
