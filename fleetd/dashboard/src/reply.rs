//! Builds HTTP responses, each with the security headers that restrict the page.

use std::convert::Infallible;

use bytes::Bytes;
use fleet_api::{ErrorBody, ErrorReply};
use http::{HeaderValue, Response, header};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, BodyStream, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use crate::error::Error;

/// A response to a browser.
pub type Reply = Response<BoxBody<Bytes, Infallible>>;

/// The content security policy. With trusted types, the browser itself refuses to parse a string as markup.
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'";
const BINARY: &str = "application/octet-stream";

fn with_body(content_type: &'static str, body: BoxBody<Bytes, Infallible>) -> Reply {
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    let mut reply = Response::new(body);
    reply.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    reply
}

pub(crate) fn whole(content_type: &'static str, body: Bytes) -> Reply {
    with_body(content_type, Full::new(body).boxed())
}

pub(crate) fn json_line(value: &impl serde::Serialize) -> Bytes {
    let mut line = serde_json::to_vec(value).expect("all keys of maps are strings");
    line.push(b'\n');
    line.into()
}

pub(crate) fn json(value: &impl serde::Serialize) -> Reply {
    whole("application/json", json_line(value))
}

pub(crate) fn error(error: Error) -> Reply {
    let mut reply =
        json(&ErrorReply { error: ErrorBody { code: error.status().as_u16(), message: error.to_string() } });
    *reply.status_mut() = error.status();
    reply
}

/// Returns a response that streams what `produce` sends. `produce` is cancelled when the browser disconnects.
pub(crate) fn stream<F>(produce: impl FnOnce(mpsc::Sender<Bytes>) -> F) -> Reply
where
    F: Future<Output = Option<()>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(1);
    let producer = produce(sender.clone());
    tokio::spawn(async move {
        tokio::select! {
            _ = producer => {}
            () = sender.closed() => {}
        }
    });
    with_body(
        BINARY,
        StreamBody::new(ReceiverStream::new(receiver).map(|data| Ok(Frame::data(data)))).boxed(),
    )
}

/// Forwards only the status and the body, so that no machine can control how the browser treats a response.
pub(crate) fn relay(response: Response<Incoming>) -> Reply {
    let (head, body) = response.into_parts();
    let frames = BodyStream::new(body).map_while(Result::ok).filter(Frame::is_data).map(Ok);
    let mut reply = with_body(BINARY, StreamBody::new(frames).boxed());
    *reply.status_mut() = head.status;
    reply
}
