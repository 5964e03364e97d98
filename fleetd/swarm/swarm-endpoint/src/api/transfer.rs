//! Runs `docker pull`, `load` and `import` on all machines at once. An archive is forwarded as it arrives.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use serde_json::{Value, json};
use swarm_api::ApiError;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::ReaderStream;

use super::call::{JSON, client_error, line, note};
use super::{Call, login};
use crate::Result;
use crate::client::{self, Body, Messages, Request, broken, text};
use crate::engine::Engine;
use crate::engines::{Answers, each, successes};

/// How many chunks one engine may be behind the others.
const BACKLOG: usize = 4;

type Outlet = mpsc::Sender<io::Result<Frame<Bytes>>>;

pub(super) async fn to_all(mut call: Call<'_>) -> Result {
    let engines = call.engines.up().await?;
    match call.archive().await? {
        Some(archive) => upload(call, &engines, archive).await,
        None => download(call, &engines).await,
    }
}

/// Pulls an image for a request to create a container, with that request's platform and credentials.
pub(super) async fn pull(engines: &[Arc<Engine>], engine: &Engine, image: &str, create: &Request) -> Result {
    let has_tag = super::images::repository(image) != image;
    let mut request = Request::post("/images/create")
        .with("fromImage", image)
        .with("tag", if has_tag { "" } else { "latest" })
        .with("platform", create.parameter("platform"));
    request.headers = create.headers.clone();
    let pulled = pull_on(engine, &request).await.map(drop);
    if !lacks_login(engine, &request, &pulled) {
        return pulled;
    }
    let managers: Vec<_> = engines.iter().filter(|it| it.is_up() && it.is_manager()).cloned().collect();
    supply(&managers, engine, &request).await
}

/// Has one of the `managers` pull for `worker`, and copies the images.
async fn supply(managers: &[Arc<Engine>], worker: &Engine, pull: &Request) -> Result {
    let request = login::on_behalf_of(worker, pull);
    let mut failure = ApiError::new(503, "a private image needs a manager to pull it, and none is up");
    for manager in managers {
        match pull_on(manager, &request).await {
            Ok(messages) => {
                let images = messages.iter().find_map(|it| it["aux"].as_object());
                let images = images.ok_or_else(|| ApiError::new(500, "a manager's pull broke off"))?;
                let has_tag = images.keys().any(|name| !name.contains('@'));
                for (name, id) in images {
                    let copied = worker.copy_pulled(manager, name, id.as_str().unwrap_or_default()).await;
                    // An older worker takes no digest, which a pull by tag can do without.
                    if !(has_tag && name.contains('@')) {
                        copied?;
                    }
                }
                return Ok(());
            }
            // An engine of release 0.5.0 lacks the route.
            Err(error) if error.message == "page not found" => {}
            Err(error) if error.status == client::UNREACHABLE => failure = error,
            Err(error) => return Err(error),
        }
    }
    Err(failure)
}

async fn pull_on(engine: &Engine, request: &Request) -> Result<Vec<Value>> {
    finish(engine, begin(engine, request, client::full("")).await?).await
}

/// Returns whether a worker's pull may have failed because it did not get the request's login.
fn lacks_login(engine: &Engine, request: &Request, outcome: &Result) -> bool {
    let is_refused = outcome.as_ref().is_err_and(|error| error.status != client::UNREACHABLE);
    is_refused && !engine.is_manager() && !request.parameter("fromImage").is_empty() && login::is_in(request)
}

/// Gives a manager's copy of the image to the workers that could not pull it without the login.
async fn copy_to_workers(request: &Request, outcomes: Answers<Result>) -> Answers<Result> {
    let pulled = outcomes.iter().filter(|(engine, outcome)| engine.is_manager() && outcome.is_ok());
    let managers: Vec<Arc<Engine>> = pulled.map(|(engine, _)| Arc::clone(engine)).collect();
    let mut copies = Vec::new();
    for (engine, mut outcome) in outcomes {
        let needs_copy = !managers.is_empty() && lacks_login(&engine, request, &outcome);
        let managers = &managers;
        copies.push(async move {
            if needs_copy {
                outcome = supply(managers, &engine, request).await;
            }
            (engine, outcome)
        });
    }
    futures_util::future::join_all(copies).await
}

/// Runs a download on all `engines`, with one line of progress for each machine.
async fn download(call: Call<'_>, engines: &[Arc<Engine>]) -> Result {
    let request = &call.request;
    let mut begun =
        each(engines, |engine| async move { begin(&engine, request, client::full("")).await }).await;
    if begun.iter().all(|(_, messages)| messages.is_err()) {
        // A worker's error would only say that it has no login.
        if login::is_in(request) && engines.iter().any(|engine| engine.is_manager()) {
            begun.retain(|(engine, _)| engine.is_manager());
        }
        return successes(begun).map(drop);
    }
    let (sender, mut progress) = mpsc::channel(BACKLOG);
    let all = futures_util::future::join_all(
        begun.into_iter().map(move |(engine, messages)| report(engine, messages, sender.clone())),
    );
    let mut reply = call.exchange.stream(StatusCode::OK, JSON).await.map_err(client_error)?;
    let show = async {
        loop {
            let message = tokio::select! {
                message = progress.recv() => message,
                () = reply.closed() => return Err(io::Error::from(io::ErrorKind::ConnectionAborted)),
            };
            let Some(message) = message else { return Ok(()) };
            reply.send(&line(&message)).await?;
        }
    };
    let (outcomes, ()) = tokio::try_join!(async { Ok(all.await) }, show).map_err(client_error)?;
    let outcomes = copy_to_workers(request, outcomes).await;
    if let Some(failure) = failure(&outcomes) {
        reply.send(&line(&failure)).await.map_err(client_error)?;
    }
    reply.end().await.map_err(client_error)
}

async fn report(
    engine: Arc<Engine>,
    messages: Result<Messages>,
    progress: mpsc::Sender<Value>,
) -> (Arc<Engine>, Result) {
    let following = async {
        let mut messages = messages?;
        while let Some(mut message) = next(&engine, &mut messages).await? {
            if !text(&message, "id").is_empty() {
                message["status"] = format!("{}: {}", text(&message, "id"), text(&message, "status")).into();
            }
            message["id"] = engine.name().into();
            progress.send(message).await.map_err(broken)?;
        }
        Ok(())
    };
    let outcome = following.await;
    (engine, outcome)
}

/// Sends an archive to all `engines`. The response looks like a single engine's, since clients read names and ids from
/// it.
async fn upload(
    mut call: Call<'_>,
    engines: &[Arc<Engine>],
    archive: ReaderStream<engine_http::Body>,
) -> Result {
    let request = &call.request;
    let mut outlets = Vec::new();
    let all = each(engines, |engine| {
        let (outlet, chunks) = mpsc::channel(BACKLOG);
        outlets.push((Arc::clone(&engine), outlet));
        let body = StreamBody::new(ReceiverStream::new(chunks)).boxed_unsync();
        async move { finish(&engine, begin(&engine, request, body).await?).await }
    });
    let (outcomes, ()) = tokio::join!(all, distribute(archive, outlets));
    let failure = failure(&outcomes);
    let (_, messages) = successes(outcomes)?.remove(0);
    let lines: Vec<_> = messages.iter().chain(&failure).map(line).collect();
    note(&mut call.transcript, StatusCode::OK, &lines.concat(), true);
    let mut reply = call.exchange.stream(StatusCode::OK, JSON).await.map_err(client_error)?;
    for line in lines {
        reply.send(&line).await.map_err(client_error)?;
    }
    reply.end().await.map_err(client_error)
}

async fn distribute(mut archive: ReaderStream<engine_http::Body>, mut outlets: Answers<Outlet>) {
    while !outlets.is_empty()
        && let Some(chunk) = archive.next().await
    {
        for (engine, outlet) in std::mem::take(&mut outlets) {
            let copy =
                chunk.as_ref().map(|bytes| Frame::data(bytes.clone())).map_err(|error| error.kind().into());
            if engine.while_up(async { outlet.send(copy).await.map_err(broken) }).await.is_ok() {
                outlets.push((engine, outlet));
            }
        }
    }
}

async fn begin(engine: &Engine, request: &Request, body: Body) -> Result<Messages> {
    let request = &login::request_for(engine, request);
    engine
        .while_up(async { client::successful(engine.upload(request, body).await?).await })
        .await
        .map(client::messages)
}

/// Reads an engine's messages to the end. Returns its structured results, and the first 1000 other messages that are not
/// about the progress of a layer.
async fn finish(engine: &Engine, mut messages: Messages) -> Result<Vec<Value>> {
    const MAX_RESULTS: usize = 1000;
    let mut results = Vec::new();
    while let Some(message) = next(engine, &mut messages).await? {
        let has_room =
            results.len() < MAX_RESULTS || results.len() == MAX_RESULTS && message["aux"].is_object();
        if message["id"].is_null() && message["progress"].is_null() && has_room {
            results.push(message);
        }
    }
    Ok(results)
}

async fn next(engine: &Engine, messages: &mut Messages) -> Result<Option<Value>> {
    let message = engine.while_up(client::next_object(messages)).await?;
    match message.as_ref().and_then(|it| it["errorDetail"]["message"].as_str().or(it["error"].as_str())) {
        Some(error) => Err(ApiError::new(500, error)),
        None => Ok(message),
    }
}

/// Returns the final message that lists the machines' errors, or `None` if no machine failed. If at least one machine
/// succeeded and the failed machines were merely unreachable, the message is a status instead of an error.
fn failure<T>(outcomes: &Answers<Result<T>>) -> Option<Value> {
    let errors: Vec<_> =
        outcomes.iter().filter_map(|(engine, it)| Some(engine.blame(it.as_ref().err()?.clone()))).collect();
    let is_fatal =
        errors.len() == outcomes.len() || errors.iter().any(|error| error.status != client::UNREACHABLE);
    let message =
        errors.into_iter().map(|error| error.message).reduce(|all, next| format!("{all}; {next}"))?;
    Some(if is_fatal {
        json!({ "error": message, "errorDetail": { "message": message } })
    } else {
        json!({ "status": message })
    })
}
