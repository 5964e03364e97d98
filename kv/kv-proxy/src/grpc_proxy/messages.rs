//! Rewrites the messages of a gRPC body as they pass through. Each message consists of a compression flag, a four-byte
//! length and the protobuf data.

use std::sync::{Arc, OnceLock};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::StreamExt as _;
use http_body::Frame;
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use prost::Message;
use tonic::{Status, body::Body};

const HEADER: usize = 5;
const MAX_MESSAGE: usize = 512 << 20;

/// A function that transforms one encoded message.
pub(super) type Edit = Box<dyn Fn(Bytes) -> Result<Vec<u8>, Status> + Send>;

/// Returns an edit that decodes a message as `M`, applies `change` to it, and encodes it again.
pub(super) fn edit<M: Message + Default>(change: impl Fn(&mut M) + Send + 'static) -> Edit {
    Box::new(move |bytes| {
        let mut message = M::decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))?;
        change(&mut message);
        Ok(message.encode_to_vec())
    })
}

/// Wraps `edit` so that it also rejects messages larger than `max` bytes. A `max` of 0 means no limit. `doing` is the
/// text that the error message starts with.
pub(super) fn limited(edit: Option<Edit>, max: usize, doing: &'static str) -> Option<Edit> {
    if max == 0 {
        return edit;
    }
    Some(Box::new(move |bytes| {
        if bytes.len() > max {
            let text = format!("{doing} message larger than max ({} vs. {max})", bytes.len());
            return Err(Status::resource_exhausted(text));
        }
        edit.as_ref().map_or_else(|| Ok(bytes.to_vec()), |edit| edit(bytes.clone()))
    }))
}

/// Applies an edit to a request body. If the edit fails, the member only sees a cancelled call, so the error is saved
/// in `refusal` to be returned to the client.
pub(super) fn request(
    body: hyper::body::Incoming,
    edit: Option<Edit>,
    refusal: Arc<OnceLock<Status>>,
) -> Body {
    Body::new(edited(Body::new(body), edit).map_err(move |status| refusal.get_or_init(|| status).clone()))
}

/// Applies an edit to a response body. An error becomes the status of the call.
pub(super) fn response(body: Body, edit: Option<Edit>) -> Body {
    if edit.is_none() || http_body::Body::is_end_stream(&body) {
        return body;
    }
    Body::new(StreamBody::new(BodyStream::new(edited(body, edit)).map(|frame| {
        frame.or_else(|status| {
            let mut trailers = http::HeaderMap::new();
            status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        })
    })))
}

/// Returns the body with each message edited; trailers pass unchanged.
fn edited(body: Body, edit: Option<Edit>) -> Body {
    // A gRPC error response consists only of headers, and must not gain a body.
    if http_body::Body::is_end_stream(&body) {
        return body;
    }
    let Some(edit) = edit else { return body };
    let mut pending = BytesMut::new();
    Body::new(StreamBody::new(BodyStream::new(body).map(move |frame| match frame?.into_data() {
        Ok(data) => {
            pending.extend_from_slice(&data);
            take_complete(&mut pending, &edit).map(Frame::data)
        }
        Err(trailers) => Ok(trailers),
    })))
}

fn take_complete(pending: &mut BytesMut, edit: &Edit) -> Result<Bytes, Status> {
    let mut out = BytesMut::new();
    while let Some(mut header) = pending.get(..HEADER) {
        let is_compressed = header.get_u8() != 0;
        let length = header.get_u32() as usize;
        if is_compressed || length > MAX_MESSAGE {
            return Err(Status::invalid_argument("the message is compressed or too large for the proxy"));
        }
        if pending.len() < HEADER + length {
            break;
        }
        let message = edit(pending.split_to(HEADER + length).freeze().slice(HEADER..))?;
        out.put_u8(0);
        out.put_u32(message.len() as u32);
        out.put_slice(&message);
    }
    Ok(out.freeze())
}
