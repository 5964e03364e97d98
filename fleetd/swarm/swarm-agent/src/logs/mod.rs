//! `docker service logs`: each machine [`serve`]s the logs of its tasks, and a manager [`gather`]s them.

mod gather;
mod lines;

use std::convert::Infallible;
use std::path::Path;

use bytes::Bytes;
use engine_client::Request;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use tokio::sync::mpsc;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;

use crate::engine::{Engine, EngineError, Result, found, invalid};
pub use gather::{Fetch, gather};

/// The path prefix of log requests. A task's id and the query of `docker logs` follow it.
const PATH: &str = "/swarm-node/logs/";
/// A machine's response for a container that exists and has not started.
const NOT_STARTED: StatusCode = StatusCode::TOO_EARLY;

/// The body of a response.
pub type Body = BoxBody<Bytes, Infallible>;

/// Answers a manager's request for the log of a task. Other containers' logs cannot be read this way.
pub async fn serve(engine_socket: &Path, path_and_query: &str) -> Response<Body> {
    match open(&Engine::new(engine_socket), path_and_query).await {
        Ok(body) => Response::new(body),
        Err(EngineError::Status(status, message)) => error(status, &message),
        Err(other) => error(StatusCode::SERVICE_UNAVAILABLE, &other.to_string()),
    }
}

/// Opens a task's log in the engine. The log of a removed container is empty.
async fn open(engine: &Engine, path_and_query: &str) -> Result<Body> {
    let request = path_and_query.strip_prefix(PATH).and_then(|rest| rest.split_once('?'));
    let (task, query) = request.ok_or_else(|| invalid(format!("expected {PATH}TASK?QUERY")))?;
    let Some(id) = engine.task_containers(Some(task)).await?.remove(task) else { return Ok(Body::default()) };
    if engine.inspect(&id).await?.is_some_and(|container| container.state.status == "created") {
        return Err(EngineError::Status(NOT_STARTED, format!("task {task} has not started")));
    }
    let request = Request::get(format!("/containers/{id}/logs")).with_query(query);
    let log = found(engine.client.stream(&request).await)?;
    let chunks = log.map(|log| log.into_data_stream().map_while(|chunk| chunk.ok()));
    Ok(chunks.map(streaming).unwrap_or_default())
}

fn streaming(chunks: impl tokio_stream::Stream<Item = Bytes> + Send + Sync + 'static) -> Body {
    StreamBody::new(chunks.map(|chunk| Ok(Frame::data(chunk)))).boxed()
}

/// Creates a streaming body, and the sender that feeds it.
fn channel() -> (mpsc::Sender<Bytes>, Body) {
    let (sender, receiver) = mpsc::channel(16);
    (sender, streaming(ReceiverStream::new(receiver)))
}

fn error(status: StatusCode, message: &str) -> Response<Body> {
    let body = serde_json::json!({ "message": message }).to_string();
    response(status, "application/json", Full::from(body).boxed())
}

fn response(status: StatusCode, content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
