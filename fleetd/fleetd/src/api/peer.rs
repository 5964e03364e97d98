//! Calls another machine's daemon over mutual TLS.

use std::convert::Infallible;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use super::Identity;

/// The timeout until the head of the response arrives.
const LIMIT: Duration = Duration::from_secs(5);
/// The header that marks a request between daemons. The receiver must not forward such a request again.
pub(super) const PASSED_ON: &str = "x-fleet-passed-on";

pub(crate) type Body = BoxBody<Bytes, Infallible>;

/// A request to another machine's daemon.
pub(crate) struct PeerRequest<'a> {
    /// The daemon's address, as `IP:PORT`.
    pub(crate) address: &'a str,
    pub(crate) method: Method,
    pub(crate) path: &'a str,
    pub(crate) body: Bytes,
    /// Whether to request HTTP trailers, which the caller must then be able to handle.
    pub(crate) trailers: bool,
}

impl<'a> PeerRequest<'a> {
    /// Creates a `GET` request.
    pub(crate) fn get(address: &'a str, path: &'a str) -> Self {
        Self { address, method: Method::GET, path, body: Bytes::new(), trailers: false }
    }

    /// Sends the request. The response body streams without a timeout, and ends silently if the connection breaks.
    pub(crate) async fn send(self, identity: Identity) -> anyhow::Result<(StatusCode, Body)> {
        let trailers = self.trailers;
        let (head, body) = self.open(identity).await?.into_parts();
        let frames =
            BodyStream::new(body).map_while(Result::ok).filter(move |frame| trailers || frame.is_data());
        Ok((head.status, BodyExt::boxed(StreamBody::new(frames.map(Ok::<_, Infallible>)))))
    }

    /// Sends the request. Reading the response body fails if the connection breaks.
    pub(crate) async fn open(self, identity: Identity) -> anyhow::Result<Response<Incoming>> {
        self.open_within(LIMIT, identity).await
    }

    /// Sends the request like [`open`](Self::open), with another timeout for the head of the response.
    pub(crate) async fn open_within(
        self,
        limit: Duration,
        identity: Identity,
    ) -> anyhow::Result<Response<Incoming>> {
        tokio::time::timeout(limit, exchange(self, identity)).await.context("it does not answer")?
    }
}

async fn exchange(request: PeerRequest<'_>, identity: Identity) -> anyhow::Result<Response<Incoming>> {
    let address: std::net::SocketAddr = request.address.parse()?;
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let name = rustls::pki_types::ServerName::IpAddress(address.ip().into());
    let stream = net_transport::dial::tls(stream, identity.client, name).await?;
    let request = fleet_client::Request::verbatim(request.method, request.path).with_body(request.body);
    let mut request = request.encode()?;
    request.headers_mut().insert(PASSED_ON, HeaderValue::from_static("1"));
    Ok(net_transport::client::exchange(stream, request).await?)
}

/// Streams a response body from a channel. If `trailers` is false, the body ends before the trailer frame. This is
/// needed for clients that did not request trailers, because hyper would otherwise write neither the trailers nor the
/// end of the body.
pub(crate) fn streaming(receive: mpsc::Receiver<Frame<Bytes>>, trailers: bool) -> Body {
    let frames = ReceiverStream::new(receive).filter(move |frame| trailers || frame.is_data());
    let frames = frames.map(Ok::<_, Infallible>);
    BodyExt::boxed(StreamBody::new(frames))
}
