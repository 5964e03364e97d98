//! Serves `backups`, an extension to fleet's API. Its routes report on this manager's backups, request a new backup,
//! and read or change the cluster's backup settings. The routes for the backups of volumes begin here too.

use std::time::Duration;

use anyhow::anyhow;
use backup_core::{SETTINGS_KEY, Settings};
use backup_store::s3::S3;
use fleet_join::CertificateRole;
use fleet_registry::RegistryError;
use http::{Method, Request, StatusCode};
use hyper::body::Incoming;
use serde_json::json;

use super::api_error::{ApiError, api_error, body_of, understood};
use super::reply::{self, Reply};
use super::{Api, Role};
use crate::backups::{self, upload};

const ONLY_ON_MANAGERS: &str = "backups are taken by the running managers of an rmachine cluster";
const MAX_BODY: usize = 16 << 10;
/// The timeout for probing a bucket, which is shorter than rmachine's timeout for the response.
const PROBE_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns whether a path below fleet's base is one of the routes for the backups of volumes.
pub(super) fn is_about_volumes(inside: &str) -> bool {
    matches!(
        segments(inside)[..],
        ["volume-backups"] | ["volumes", _, "backup" | "backups" | "checked-backup" | "backup-password"]
    )
}

fn segments(inside: &str) -> Vec<&str> {
    inside.trim_start_matches('/').split('/').collect()
}

impl Api {
    pub(super) async fn volume_backups(
        &self,
        inside: &str,
        role: &Role,
        request: Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        if *role != Role::Known(CertificateRole::Admin) {
            return Err(api_error(StatusCode::FORBIDDEN, "only an administrator may manage backups"));
        }
        let (Some(_), Some(node)) = (self.backups.get(), self.node()) else {
            return Err(api_error(StatusCode::SERVICE_UNAVAILABLE, ONLY_ON_MANAGERS));
        };
        let method = request.method().clone();
        Ok(node.answer_about_backups(&method, &segments(inside), body_of(request, MAX_BODY).await?).await)
    }

    pub(super) async fn backups(
        &self,
        item: Option<&str>,
        role: &Role,
        request: Request<Incoming>,
    ) -> Result<Reply, ApiError> {
        let Some(own) = self.backups.get() else {
            return Err(api_error(StatusCode::SERVICE_UNAVAILABLE, ONLY_ON_MANAGERS));
        };
        match (request.method(), item) {
            (&Method::GET, None) => Ok(reply::json(&own.report())),
            _ if *role != Role::Known(CertificateRole::Admin) => {
                Err(api_error(StatusCode::FORBIDDEN, "only an administrator may manage backups"))
            }
            (&Method::POST, None) => Ok(reply::json(&json!({ "time": own.request() }))),
            (&Method::GET, Some("settings")) => match backups::settings(self).await {
                Ok(settings) => Ok(reply::json(&settings)),
                Err(error) => Err(api_error(StatusCode::SERVICE_UNAVAILABLE, &format!("{error:#}"))),
            },
            (&Method::PUT, Some("settings")) => {
                let settings = understood(serde_json::from_slice(&body_of(request, MAX_BODY).await?))?;
                let warning = Box::pin(self.set_backups(&settings)).await?;
                own.wake.notify_one();
                Ok(reply::json(&json!({ "warning": warning })))
            }
            _ => Err(api_error(StatusCode::METHOD_NOT_ALLOWED, "method not supported against this resource")),
        }
    }

    async fn set_backups(&self, settings: &Settings) -> Result<Option<String>, ApiError> {
        // With this status, a client tries no other manager.
        let refusal = |message: String| api_error(StatusCode::UNPROCESSABLE_ENTITY, &message);
        settings.check().map_err(refusal)?;
        let mut warning = None;
        if let Some(target) = &settings.upload {
            let outcome = tokio::time::timeout(PROBE_TIMEOUT, upload::probe(self, target)).await;
            let outcome = outcome.unwrap_or_else(|_| Err(anyhow!("the server does not answer")));
            let location = &target.bucket.location;
            warning =
                outcome.map_err(|error| refusal(format!("the managers cannot use {location}: {error:#}")))?;
        }
        if let Some(source) = &settings.source {
            let list = async { S3::new(source)?.list().await };
            let outcome = tokio::time::timeout(PROBE_TIMEOUT, list).await;
            let outcome = outcome.unwrap_or_else(|_| Err(anyhow!("the server does not answer")));
            outcome.map_err(|error| {
                refusal(format!("the managers cannot read {}: {error:#}", source.location))
            })?;
        }
        self.registry
            .client()
            .put(SETTINGS_KEY, json!(settings).to_string())
            .await
            .map_err(RegistryError::Store)?;
        tracing::info!("backup settings changed");
        Ok(warning)
    }
}
