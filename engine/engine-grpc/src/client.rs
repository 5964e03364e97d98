//! The gRPC client, which makes calls over an existing connection.

use bytes::Bytes;
use h2::client::SendRequest;
use prost::Message;

use super::{CONNECTION_WINDOW, FRAME_BUDGET, Receiver, STREAM_WINDOW, Sender, Status, Transport, peer_lost};

/// The client end of a gRPC connection.
#[derive(Clone)]
pub struct Channel {
    requests: SendRequest<Bytes>,
}

/// Opens a channel. The returned future drives the connection, and resolves when it closes.
pub async fn connect(transport: impl Transport) -> Result<(Channel, impl Future<Output = ()>), Status> {
    let handshake = h2::client::Builder::new()
        .initial_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .data_frame_budget(FRAME_BUDGET)
        .enable_push(false)
        .handshake(transport);
    let (requests, mut connection) = handshake.await?;
    let lost = peer_lost(connection.ping_pong());
    let driver = async move {
        tokio::select! {
            result = connection => tracing::debug!(?result, "session ended"),
            () = lost => tracing::debug!("session timed out"),
        }
    };
    Ok((Channel { requests }, driver))
}

impl Channel {
    /// Begins a gRPC call. Dropping both the returned sender and the receiver cancels the call.
    pub async fn open(
        &self,
        method: &str,
        metadata: &[(String, String)],
    ) -> Result<(Sender, Receiver), Status> {
        let mut request = http::Request::post(format!("http://localhost{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        for (name, value) in metadata {
            request = request.header(name, value);
        }
        let request = request.body(()).map_err(|error| format!("could not call {method}: {error}"))?;
        let (response, stream) = self.requests.clone().ready().await?.send_request(request, false)?;
        Ok((Sender::new(stream), Receiver::of_response(response)))
    }

    /// Makes a call with one request message and one response message.
    pub async fn unary<M: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<M, Status> {
        let (sender, mut receiver) = self.open(method, &[]).await?;
        // Sending may fail, because a server rejects an unknown method without reading the request. `receiver` then
        // reports the server's status.
        let _ = sender.send(request).await;
        sender.close();
        let response = receiver.expect().await?;
        receiver.end().await?;
        Ok(response)
    }
}
