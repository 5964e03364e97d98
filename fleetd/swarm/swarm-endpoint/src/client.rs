//! Reads the responses of an engine. Documents stay untyped, so that fields which the endpoint does not know are passed on.

use std::fmt::Display;

use bytes::Bytes;
use engine_client::Error;
pub(crate) use engine_client::{Messages, Request};
use hyper::body::Incoming;
use net_transport::body::BodyError;
pub(crate) use net_transport::body::{Body, full};
use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_api::ApiError;

use crate::Result;

/// The status of errors that mean that an engine did not answer.
pub(crate) const UNREACHABLE: u16 = 502;
pub(crate) const LONGEST_DOCUMENT: usize = 32 << 20;

pub(crate) type Response = http::Response<Incoming>;

pub(crate) fn broken(error: impl Display) -> ApiError {
    ApiError::new(UNREACHABLE, error)
}

/// Turns an error status into an error with the engine's message.
pub(crate) async fn successful(response: Response) -> Result<Response> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let message = engine_client::error_message(&read(response).await.unwrap_or_default());
    Err(ApiError::new(status.as_u16(), message.unwrap_or_else(|| status.to_string())))
}

/// Reads the whole body as JSON. An empty body is null.
pub(crate) async fn read_json(response: Response) -> Result<Value> {
    let text = read(response).await?;
    if text.is_empty() { Ok(Value::Null) } else { serde_json::from_slice(&text).map_err(broken) }
}

async fn read(response: Response) -> Result<Bytes> {
    let text = net_transport::body::read(response.into_body(), LONGEST_DOCUMENT).await;
    text.map_err(|error| unreadable(error.into()))
}

/// A body of JSON objects, one on each line.
pub(crate) fn messages(response: Response) -> Messages {
    Messages::new(response.into_body(), LONGEST_DOCUMENT)
}

/// Reads the next JSON object, skipping lines that are not objects.
pub(crate) async fn next_object(messages: &mut Messages) -> Result<Option<Value>> {
    Ok(messages.next_valid().await.map_err(unreadable)?.map(Value::Object))
}

fn unreadable(error: Error) -> ApiError {
    match error {
        Error::Body(BodyError::TooLong) => broken("its answer is too long"),
        other => broken(other),
    }
}

/// Decodes the fields that the endpoint needs from an engine's document. The document itself is still passed on whole.
pub(crate) fn fields<T: DeserializeOwned>(document: &Value) -> Result<T> {
    engine_api::lenient::from_value(document).map_err(broken)
}

/// Returns the objects in a JSON array, or nothing if `list` is not an array.
pub(crate) fn objects(list: Value) -> Vec<Value> {
    let Value::Array(items) = list else { return Vec::new() };
    items.into_iter().filter(Value::is_object).collect()
}

/// Returns a string field, or an empty string if it is missing.
pub(crate) fn text<'a>(document: &'a Value, field: &str) -> &'a str {
    document[field].as_str().unwrap_or_default()
}
