//! Pulls the images of tasks. Tasks that need the same image at the same time share one pull.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use engine_client::{Error, Request};
use serde::Deserialize;
use swarm_core::platforms::{UNSUPPORTED_PLATFORM, image_architecture};
use tokio::time::{Instant, timeout};

use crate::ImageSource;
use crate::engine::{Engine, EngineError, Result, found, invalid};

/// How long a pull may go without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// How recently a pull must have begun for another task to reuse its result. An older pull may have missed a push to
/// the tag.
const SAME_TIME: Duration = Duration::from_millis(250);

/// The result of ensuring an image. `Ok(Some(error))` means that the pull failed but the machine already had the image.
type Outcome = Result<Option<String>>;
/// When the last pull began, and how it ended. Locked during a pull.
type LastPull = tokio::sync::Mutex<Option<(Instant, Outcome)>>;

/// The pulls in progress, by image and credentials.
pub(crate) struct Images {
    source: Option<ImageSource>,
    pulls: Mutex<BTreeMap<(String, String), Weak<LastPull>>>,
}

impl Images {
    pub(crate) fn new(source: Option<ImageSource>) -> Self {
        Self { source, pulls: Mutex::default() }
    }

    /// Pulls an image. A failed pull is not an error if the engine already has the image, because the image may have
    /// been built locally.
    pub(crate) async fn ensure(&self, engine: &Engine, image: &str, auth: &str) -> Outcome {
        let needed_at = Instant::now();
        let shared = self.shared(image, auth);
        let mut last = shared.lock().await;
        match &*last {
            Some((began, outcome)) if *began + SAME_TIME >= needed_at => outcome.clone(),
            _ => {
                if let Some(source) = &self.source
                    && !is_present(engine, image).await?
                {
                    source(image.to_owned()).await;
                }
                last.insert((Instant::now(), ensure(engine, image, auth).await)).1.clone()
            }
        }
    }

    fn shared(&self, image: &str, auth: &str) -> Arc<LastPull> {
        let mut pulls = self.pulls.lock().unwrap_or_else(PoisonError::into_inner);
        pulls.retain(|_, pull| pull.strong_count() > 0);
        let slot = pulls.entry((image.to_owned(), auth.to_owned())).or_default();
        let pull = slot.upgrade().unwrap_or_default();
        *slot = Arc::downgrade(&pull);
        pull
    }
}

async fn is_present(engine: &Engine, image: &str) -> Result<bool> {
    Ok(found(engine.client.call(&Request::get(format!("/images/{image}/json"))).await)?.is_some())
}

async fn ensure(engine: &Engine, image: &str, auth: &str) -> Outcome {
    if std::env::var_os("DOCKER_SERVICE_PREFER_OFFLINE_IMAGE").is_some_and(|value| value == "1") {
        return Ok(None);
    }
    let present = is_present(engine, image).await?;
    if present && (image.contains('@') || image.starts_with("sha256:")) {
        return Ok(None);
    }
    match pull(engine, image, auth).await {
        Err(EngineError::Status(_, error)) if present => {
            tracing::warn!(%image, %error, "pull failed, using the local image");
            Ok(Some(error))
        }
        Err(EngineError::Status(_, error)) => Err(invalid(format!("No such image: {image} ({error})"))),
        other => other.map(|()| None),
    }
}

/// Returns an error message if a container did not start because its image is for another architecture. The leader then
/// tries other nodes.
pub(crate) async fn platform_mismatch(engine: &Engine, image: &str, error: &str) -> Option<String> {
    /// The text of `ENOEXEC`, as Docker's API reports it.
    const EXEC_FORMAT_ERROR: &str = "exec format error";
    // A script without `#!` causes the same error, on every node.
    if !error.contains(EXEC_FORMAT_ERROR) {
        return None;
    }
    let found = engine.call(Request::get(format!("/images/{image}/json"))).await.ok()?;
    let found: serde_json::Value = serde_json::from_slice(&found).ok()?;
    let theirs = found["Architecture"].as_str()?;
    let own = image_architecture(std::env::consts::ARCH);
    (!["", own].contains(&image_architecture(theirs)))
        .then(|| format!("{UNSUPPORTED_PLATFORM}: the image is for {theirs}, and this node is {own}"))
}

async fn pull(engine: &Engine, image: &str, auth: &str) -> Result<()> {
    #[derive(Deserialize)]
    struct Progress {
        error: Option<String>,
    }
    let stalled = || invalid("the registry does not answer");
    // Without a tag the engine would pull all of them.
    let tag = if image.rsplit('/').next().is_some_and(|name| name.contains(':')) { "" } else { "latest" };
    let mut request = Request::post("/images/create").with("fromImage", image).with("tag", tag);
    request.headers.insert("x-registry-auth", auth.parse().map_err(invalid)?);
    let mut lines = match engine.client.with_timeout(STALL_TIMEOUT).messages(&request).await {
        Err(Error::Timeout(_)) => return Err(stalled()),
        other => other?,
    };
    while let Some(progress) =
        timeout(STALL_TIMEOUT, lines.next::<Progress>()).await.map_err(|_| stalled())??
    {
        if let Some(error) = progress.error {
            return Err(invalid(error));
        }
    }
    Ok(())
}
