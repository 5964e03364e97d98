//! Serves `images`, an extension to fleet's API. For each image tag, it records the build that all machines have
//! received. When a service with that tag is next deployed, its tasks are replaced if the build has changed.

use fleet_join::CertificateRole;
use fleet_registry::RegistryError;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use serde::Deserialize;

use super::api_error::{ApiError, api_error, body_of, understood};
use super::reply::{Reply, empty};
use super::{Api, Role};

const MAX_BODY: usize = 1 << 10;

#[derive(Deserialize)]
struct Build {
    image: String,
    architecture: String,
    id: String,
}

impl Build {
    /// Validates the architecture, which becomes part of a key, and the id, which becomes a service label.
    fn is_valid(&self) -> bool {
        let digits = self.id.strip_prefix("sha256:").unwrap_or_default();
        digits.len() == 64
            && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
            && self.architecture.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    }
}

impl Api {
    pub(super) async fn record_build(
        &self,
        role: &Role,
        request: Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        if request.method() != Method::PUT {
            return Err(api_error(
                StatusCode::METHOD_NOT_ALLOWED,
                "only PUT supported against this resource",
            ));
        }
        let build: Build = understood(serde_json::from_slice(&body_of(request, MAX_BODY).await?))?;
        if !build.is_valid() {
            return Err(api_error(StatusCode::BAD_REQUEST, "the image's id or architecture is not valid"));
        }
        let mut entry = self.audit_entry(role, "record a build");
        entry.details = format!("image {}@{:.12}", build.image, build.id.trim_start_matches("sha256:"));
        let user = self.user().await.map_err(|reason| api_error(StatusCode::FORBIDDEN, &reason))?;
        if let Some(scope) = user.and_then(|user| user.scope) {
            entry.refusal = scope.check_image(&build.image).err();
        } else if *role != Role::Known(CertificateRole::Admin) {
            let unavailable = |message: &str| api_error(StatusCode::SERVICE_UNAVAILABLE, message);
            let node = self.node().ok_or_else(|| unavailable("this machine does not serve swarm mode"))?;
            let protected = node.protected_images().await.map_err(|message| unavailable(&message))?;
            entry.refusal = protected.check(&build.image).err();
        }
        if let Some(refusal) = entry.refusal.clone() {
            self.record_entry(entry);
            return Err(api_error(StatusCode::FORBIDDEN, &refusal));
        }
        self.record_entry(entry);
        // A name with a digest has only one build.
        if let Some(prefix) = swarm_store::keys::builds_of(&build.image) {
            // On a worker, the store rejects this write, and the client then tries the next machine.
            let key = format!("{prefix}{}", build.architecture);
            self.registry.client().put(key, build.id).await.map_err(RegistryError::Store)?;
        }
        Ok(empty(StatusCode::NO_CONTENT))
    }
}
