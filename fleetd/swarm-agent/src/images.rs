//! Pulls the images of tasks. Tasks that need the same image at the same time share one pull.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use http::{Method, Request};
use serde::Deserialize;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::engine::{Engine, EngineError, JsonLines, Result, escape, found, invalid};

/// How long a registry may take to answer when the machine has an image of that name already.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a pull may go without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The pulls in progress, by image and credentials.
#[derive(Default)]
pub(crate) struct Images(Mutex<BTreeMap<(String, String), Weak<OnceCell<Result<()>>>>>);

impl Images {
    /// Succeeds if the image is there afterwards, even when the pull failed: it may have been built locally.
    pub(crate) async fn ensure(&self, engine: &Engine, image: &str, auth: &str) -> Result<()> {
        self.shared(image, auth).get_or_init(|| ensure(engine, image, auth)).await.clone()
    }

    fn shared(&self, image: &str, auth: &str) -> Arc<OnceCell<Result<()>>> {
        let mut pulls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pulls.retain(|_, pull| pull.strong_count() > 0);
        let slot = pulls.entry((image.to_owned(), auth.to_owned())).or_default();
        let pull = slot.upgrade().unwrap_or_default();
        *slot = Arc::downgrade(&pull);
        pull
    }
}

async fn ensure(engine: &Engine, image: &str, auth: &str) -> Result<()> {
    if std::env::var_os("DOCKER_SERVICE_PREFER_OFFLINE_IMAGE").is_some_and(|value| value == "1") {
        return Ok(());
    }
    let present = found(engine.call(Method::GET, &format!("/images/{image}/json")).await)?.is_some();
    if present && (image.contains('@') || image.starts_with("sha256:")) {
        return Ok(());
    }
    match pull(engine, image, auth, if present { REFRESH_TIMEOUT } else { STALL_TIMEOUT }).await {
        Err(EngineError::Status(_, error)) if present => {
            tracing::info!(%image, %error, "pull failed, using the local image");
            Ok(())
        }
        Err(EngineError::Status(_, error)) => Err(invalid(format!("No such image: {image} ({error})"))),
        other => other,
    }
}

async fn pull(engine: &Engine, image: &str, auth: &str, first_response: Duration) -> Result<()> {
    #[derive(Deserialize)]
    struct Progress {
        error: Option<String>,
    }
    let stalled = |_| invalid("the registry does not answer");
    // Without a tag the engine would pull all of them.
    let tag =
        if image.rsplit('/').next().is_some_and(|name| name.contains(':')) { "" } else { "&tag=latest" };
    let request = Request::post(format!("/images/create?fromImage={}{tag}", escape(image)));
    let response = timeout(first_response, engine.stream(request.header("X-Registry-Auth", auth)));
    let mut lines = JsonLines::new(response.await.map_err(stalled)??);
    while let Some(progress) = timeout(STALL_TIMEOUT, lines.next::<Progress>()).await.map_err(stalled)?? {
        if let Some(error) = progress.error {
            return Err(invalid(error));
        }
    }
    Ok(())
}
