//! Copies an image from one engine to another. A manager runs the copy, since only managers reach other machines'
//! engines.
//!
//! The sender is not trusted. Its archive is rewritten on the way (`archive`), so that the receiver gets the image with
//! the requested id or nothing. Both engines may be of any release: an older sender reads all layers, and an older
//! receiver gets all.

mod archive;

use std::collections::BTreeSet;
use std::time::Duration;

use engine_client::{Client, Request};
use engine_image::Digest;
use engine_image::pipe::{pipe, pipe_out};
use http::StatusCode;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use serde::Deserialize;
use stall_timeout::StallTimeout;
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

/// How long the sender may be silent.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the receiver may take no data. After the last byte, it writes the whole image to its disk.
const STALL_TIMEOUT: Duration = Duration::from_mins(10);

/// Why an image was not copied.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CopyError {
    #[error("the sender does not have the image")]
    Missing,
    #[error("could not read the image from the sender")]
    Sender(#[source] engine_client::Error),
    #[error("could not load the image on the receiver")]
    Receiver(#[source] engine_client::Error),
}

/// What an engine says about an image.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Image {
    pub id: String,
    #[serde(default)]
    pub architecture: String,
    #[serde(rename = "RootFS")]
    root: Root,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Root {
    layers: Option<Vec<Digest>>,
}

/// Looks up an image by its name or id.
pub async fn inspect(engine: &Client, image: &str) -> Result<Option<Image>, engine_client::Error> {
    match engine.json(&Request::get(format!("/images/{image}/json"))).await {
        Err(engine_client::Error::Status(StatusCode::NOT_FOUND, _)) => Ok(None),
        image => image.map(Some),
    }
}

/// Adds a tag, such as `web:1`, to an image.
pub async fn tag(engine: &Client, id: &str, tag: &str) -> Result<(), engine_client::Error> {
    engine.call(&Request::post(format!("/images/{id}/tag")).with("repo", tag)).await.map(drop)
}

/// Gives `receiver` the image with this id, without any tag. Does nothing if the receiver has the image.
pub async fn copy(sender: &Client, receiver: &Client, id: &str) -> Result<(), CopyError> {
    if inspect(receiver, id).await.map_err(CopyError::Receiver)?.is_some_and(|image| image.id == id) {
        return Ok(());
    }
    let digest: Digest = id.parse().map_err(|_| CopyError::Missing)?;
    let image = inspect(sender, id).await.map_err(CopyError::Sender)?.ok_or(CopyError::Missing)?;
    let layers = image.root.layers.unwrap_or_default();
    let mut present: BTreeSet<Digest> = match receiver.json(&Request::get("/_node/layers")).await {
        Err(engine_client::Error::Status(StatusCode::NOT_FOUND, _)) => BTreeSet::new(),
        present => present.map_err(CopyError::Receiver)?,
    };
    present.retain(|layer| layers.contains(layer));
    let omitted = Vec::from_iter(present.iter().map(Digest::hex)).join(",");
    let request = Request::get(format!("/images/{id}/get")).with("omit-layers", &omitted);
    let mut saved = sender.stream(&request).await.map_err(CopyError::Sender)?;

    let (input, reader) = pipe();
    let (mut writer, output) = pipe_out();
    // The thread ends as soon as either pipe is closed. Its error ends the receiver's request.
    tokio::task::spawn_blocking(move || {
        if let Err(error) = archive::rewrite(reader, &mut writer, digest, &layers, &present) {
            writer.fail(error);
        }
    });
    let stall = StallTimeout::new(STALL_TIMEOUT);
    let read = async {
        while let Some(frame) = timeout(READ_TIMEOUT, saved.frame()).await? {
            stall.note_progress();
            let data = frame.map_err(std::io::Error::other)?.into_data().unwrap_or_default();
            if !input.send(data).await {
                break;
            }
        }
        input.finish().await;
        Ok::<_, engine_client::Error>(())
    };
    let body = StreamBody::new(ReceiverStream::new(output).map(|chunk| chunk.map(Frame::data)));
    let load = async { stall.run(receiver.load_images(body.boxed_unsync())).await? };
    let read = async { read.await.map_err(CopyError::Sender) };
    let load = async { load.await.map_err(CopyError::Receiver) };
    tokio::try_join!(read, load).map(drop)
}
