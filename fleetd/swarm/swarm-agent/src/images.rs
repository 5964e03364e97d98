//! Gets the images of tasks. A pinned image comes from the cluster and never from a registry. Any other image is pulled.
//! Tasks that need the same image at the same time share the work.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use engine_client::{Error, Request};
use serde::Deserialize;
use swarm_core::images::Need;
use swarm_core::platforms::{UNSUPPORTED_PLATFORM, image_architecture};
use tokio::time::{Instant, timeout};

use crate::ImageProvider;
use crate::engine::{Engine, EngineError, Result, found, invalid};

/// How long a pull may go without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// How recently a pull must have begun for another task to reuse its result. An older pull may have missed a push to
/// the tag.
const SAME_TIME: Duration = Duration::from_millis(250);

/// An image that the engine has.
#[derive(Clone, Default)]
pub(crate) struct Ready {
    /// The image's id, if its name may stand for another image or for none.
    pub(crate) id: Option<String>,
    /// Why the pull failed, if the task runs an image that the cluster already had.
    pub(crate) pull_error: Option<String>,
}

impl Ready {
    /// Returns what a new container must name as its image. That is `name` if possible, since `docker ps` shows it.
    pub(crate) async fn reference<'a>(&'a self, engine: &Engine, name: &'a str) -> Result<&'a str> {
        let Some(id) = &self.id else { return Ok(name) };
        Ok(if inspect(engine, name).await?.is_some_and(|image| image.id == *id) { name } else { id })
    }
}

type Outcome = Result<Ready>;
/// When the last pull began, and how it ended. Locked during a pull.
type LastPull = tokio::sync::Mutex<Option<(Instant, Outcome)>>;

/// The pulls and copies in progress, by image and credentials.
pub(crate) struct Images {
    provider: ImageProvider,
    pulls: Mutex<BTreeMap<(Need, String), Weak<LastPull>>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Image {
    id: String,
    #[serde(default)]
    architecture: String,
}

impl Images {
    pub(crate) fn new(provider: ImageProvider) -> Self {
        Self { provider, pulls: Mutex::default() }
    }

    /// Gives the engine an image.
    pub(crate) async fn ensure(&self, engine: &Engine, need: &Need, auth: &str) -> Outcome {
        let needed_at = Instant::now();
        let shared = self.shared(need, auth);
        let mut last = shared.lock().await;
        if let Some((began, outcome)) = &*last
            && *began + SAME_TIME >= needed_at
        {
            return outcome.clone();
        }
        let began = Instant::now();
        let outcome = if need.ids.is_empty() {
            self.ensure_named(engine, need, auth).await
        } else {
            self.ensure_pinned(engine, need).await.map(|id| Ready { id: Some(id), pull_error: None })
        };
        last.insert((began, outcome)).1.clone()
    }

    /// Returns the pinned id that this machine runs.
    async fn ensure_pinned(&self, engine: &Engine, need: &Need) -> Result<String> {
        let own = image_architecture(std::env::consts::ARCH);
        let mut foreign = None;
        for id in &need.ids {
            let Some(image) = inspect(engine, id).await?.filter(|image| image.id == *id) else { continue };
            if need.ids.len() == 1 || image_architecture(&image.architecture) == own {
                return Ok(image.id);
            }
            foreign = Some(image.id);
        }
        let provided = (self.provider)(need.clone()).await;
        let reason = provided.as_ref().err().map_or(
            "no machine that is up has the pinned image, nor has a backup; deploy or push it again",
            String::as_str,
        );
        let missing = invalid(format!("No such image: {} ({reason})", need.name));
        provided.ok().flatten().or(foreign).ok_or(missing)
    }

    async fn ensure_named(&self, engine: &Engine, need: &Need, auth: &str) -> Outcome {
        let has_digest = need.name.contains('@');
        // A spec from before the image's first push has no pin.
        if !has_digest && !is_present(engine, &need.name).await? {
            self.request(need).await;
        }
        match ensure(engine, &need.name, auth).await {
            Err(EngineError::Status(status, error)) if has_digest => match self.request(need).await {
                Some(id) => Ok(Ready { id: Some(id), pull_error: Some(error) }),
                None => Err(EngineError::Status(status, error)),
            },
            pulled => pulled.map(|pull_error| Ready { id: None, pull_error }),
        }
    }

    /// Requests an image that is probably in a registry. The task shows the registry's error, so this one is logged.
    async fn request(&self, need: &Need) -> Option<String> {
        (self.provider)(need.clone()).await.unwrap_or_else(|error| {
            tracing::info!(image = %need.name, %error, "could not look for an image in the cluster");
            None
        })
    }

    fn shared(&self, need: &Need, auth: &str) -> Arc<LastPull> {
        let mut pulls = self.pulls.lock().unwrap_or_else(PoisonError::into_inner);
        pulls.retain(|_, pull| pull.strong_count() > 0);
        let slot = pulls.entry((need.clone(), auth.to_owned())).or_default();
        let pull = slot.upgrade().unwrap_or_default();
        *slot = Arc::downgrade(&pull);
        pull
    }
}

/// Gives the engine an image in the same ways as for a task. Returns what a new container must name as its image.
///
/// # Errors
/// Fails if neither the cluster nor a registry has the image.
pub async fn provide_image(
    engine_socket: &std::path::Path,
    provider: ImageProvider,
    need: &Need,
    auth: &str,
) -> std::result::Result<String, EngineError> {
    let engine = Engine::new(engine_socket);
    let ready = Images::new(provider).ensure(&engine, need, auth).await?;
    Ok(ready.id.unwrap_or_else(|| need.name.clone()))
}

async fn inspect(engine: &Engine, image: &str) -> Result<Option<Image>> {
    found(engine.client.json(&Request::get(format!("/images/{image}/json"))).await)
}

async fn is_present(engine: &Engine, image: &str) -> Result<bool> {
    Ok(inspect(engine, image).await?.is_some())
}

/// Pulls an image. If the pull fails but the engine has the image, which may have been built locally, the result is
/// `Ok` with the pull's error.
async fn ensure(engine: &Engine, image: &str, auth: &str) -> Result<Option<String>> {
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
pub(crate) async fn platform_mismatch(engine: &Engine, container: &str, error: &str) -> Option<String> {
    /// The text of `ENOEXEC`, as Docker's API reports it.
    const EXEC_FORMAT_ERROR: &str = "exec format error";
    // A script without `#!` causes the same error, on every node.
    if !error.contains(EXEC_FORMAT_ERROR) {
        return None;
    }
    let container: serde_json::Value = engine.client.json(&Request::inspect(container)).await.ok()?;
    let theirs = &inspect(engine, container["Image"].as_str()?).await.ok()??.architecture;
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
