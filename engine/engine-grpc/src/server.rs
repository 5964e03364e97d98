//! Serves the gRPC calls of one connection. Each call runs on its own task, which ends when the client cancels the call
//! or disconnects.

use bytes::Bytes;
use http::{HeaderMap, Response};
use tokio::task::JoinSet;

use super::{
    CONNECTION_WINDOW, FRAME_BUDGET, PEER_TIMEOUT, Receiver, STREAM_WINDOW, Sender, Status, Transport,
    peer_lost,
};

/// The maximum number of concurrent calls on one connection. A build uses three or four.
const MAX_CALLS: u32 = 4096;

/// A call that a client has begun.
pub struct Call {
    /// The method's path, as `/package.Service/Method`.
    pub method: String,
    pub metadata: HeaderMap,
    pub receiver: Receiver,
    pub sender: Sender,
}

/// Serves calls until the connection closes.
pub async fn serve<F>(transport: impl Transport, handle: impl Fn(Call) -> F)
where
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let handshake = h2::server::Builder::new()
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .data_frame_budget(FRAME_BUDGET)
        .max_concurrent_streams(MAX_CALLS)
        // Ctrl-C during a large bake cancels many calls at once.
        .max_pending_accept_reset_streams(MAX_CALLS as usize)
        .handshake::<_, Bytes>(transport);
    // A failed handshake is normal, because buildx opens some connections only to test that it can connect.
    let Ok(Ok(mut connection)) = tokio::time::timeout(PEER_TIMEOUT, handshake).await else { return };
    let mut lost = std::pin::pin!(peer_lost(connection.ping_pong()));
    let mut calls = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = connection.accept() => accepted,
            Some(_) = calls.join_next() => continue,
            () = &mut lost => return,
        };
        let (request, mut respond) = match accepted {
            Some(Ok(accepted)) => accepted,
            Some(Err(error)) => return tracing::debug!(%error, "gRPC connection failed"),
            None => return,
        };
        let mut head = Response::new(());
        head.headers_mut().insert("content-type", http::HeaderValue::from_static("application/grpc"));
        let Ok(stream) = respond.send_response(head, false) else { continue };
        let sender = Sender::new(stream);
        let (request, body) = request.into_parts();
        let work = handle(Call {
            method: request.uri.path().to_owned(),
            metadata: request.headers,
            receiver: Receiver::of_request(body),
            sender: sender.clone(),
        });
        calls.spawn(async move {
            tokio::select! {
                result = work => sender.finish(&result),
                () = sender.canceled() => {}
            }
        });
    }
}
