//! `images` (ours): records which build of a tag all machines have received, so that the next deploy of that tag replaces its tasks.

use fleet_registry::RegistryError;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use serde::Deserialize;

use super::Api;
use super::api_error::{ApiError, api_error, body_of, understood};
use super::reply::{Reply, empty};

const MAX_BODY: usize = 1 << 10;

#[derive(Deserialize)]
struct Build {
    image: String,
    architecture: String,
    id: String,
}

impl Api {
    pub(super) async fn record_build(&self, request: Request<Incoming>) -> Result<Reply, ApiError> {
        if request.method() != Method::PUT {
            return Err(api_error(
                StatusCode::METHOD_NOT_ALLOWED,
                "only PUT supported against this resource",
            ));
        }
        let build: Build = understood(serde_json::from_slice(&body_of(request, MAX_BODY).await?))?;
        // A name with a digest has only one build.
        if let Some(prefix) = swarm_store::keys::builds_of(&build.image) {
            // The store refuses a worker, and the client then tries the next machine.
            let key = format!("{prefix}{}", build.architecture);
            self.registry.client().put(key, build.id).await.map_err(RegistryError::Store)?;
        }
        Ok(empty(StatusCode::NO_CONTENT))
    }
}
