//! The Docker Remote API: dispatches each request to its handler.
//!
//! Paths may start with `/vX.Y`. The endpoints are the rows of [`routes`].

mod build;
mod build_cache;
mod buildkit;
mod call;
mod containers;
mod detach;
mod disk_usage;
mod events;
mod files;
mod golang;
mod images;
mod info;
mod inspect;
mod list;
mod logs;
mod metrics;
mod networks;
mod node;
mod progress;
mod prometheus;
mod ps;
mod registry;
mod routes;
mod stats;
mod streams;
mod swarm;
mod swarm_networks;
mod system;
mod transfer;
mod unshared;
mod volumes;
mod websocket;
mod workstation;

use std::sync::Arc;

use engine_api::query::Query;
use engine_api::{API_VERSION, ApiVersion, MIN_API_VERSION};
use engine_core::{Error, mounts};
use engine_daemon::Daemon;
use engine_http::{Exchange, Handler};
use http::StatusCode;
use metrics_recorder::Recorder;

use call::{ApiError, ApiResult, Call};

pub(crate) use metrics::MetricsPage;

/// The headers that cross-origin scripts may send if `--api-cors-header` allows them.
const CORS_HEADERS: &str = "Origin, X-Requested-With, Content-Type, Accept, X-Registry-Auth";
const CORS_METHODS: &str = "HEAD, GET, POST, DELETE, PUT, OPTIONS";

/// The API of one engine.
pub(crate) struct Api {
    daemon: Arc<Daemon>,
    buildkit: engine_buildkit::BuildKit,
    metrics: Arc<prometheus::Metrics>,
    recorder: Recorder,
    network_names: swarm_networks::PendingNames,
}

impl Api {
    pub(crate) fn new(daemon: Arc<Daemon>, recorder: Recorder) -> Api {
        let metrics = Arc::new(prometheus::Metrics::default());
        let network_names = swarm_networks::PendingNames::default();
        Api { buildkit: buildkit::open(&daemon, &metrics), daemon, metrics, recorder, network_names }
    }

    async fn dispatch(&self, call: &mut Call<'_>) -> ApiResult {
        let found = routes::find(call.ex.head.method.as_str(), call.path);
        let (route, name) = found.ok_or_else(|| ApiError::missing("page not found"))?;
        let begun = std::time::Instant::now();
        let handler = route.handler.map_err(|reason| Error::new(StatusCode::NOT_IMPLEMENTED, reason))?;
        handler(&self.daemon, call, name).await?;
        if let Some(action) = route.metric {
            self.metrics.note_action(action, begun.elapsed());
        }
        Ok(())
    }
}

impl Handler for Api {
    async fn handle(&self, ex: &mut Exchange) -> std::io::Result<()> {
        let path = percent_encoding::percent_decode_str(&ex.head.path).decode_utf8_lossy().into_owned();
        let (version, rest) = split_version(&path);
        ex.set_header("server", &format!("Docker/{} (linux)", crate::version::ENGINE));
        ex.set_header("api-version", &API_VERSION.to_string());
        ex.set_header("ostype", "linux");
        let config = self.daemon.config();
        ex.set_header("docker-experimental", if config.experimental { "true" } else { "false" });
        if let Some(origin) = &config.cors {
            ex.set_header("access-control-allow-origin", origin);
            ex.set_header("access-control-allow-headers", CORS_HEADERS);
            ex.set_header("access-control-allow-methods", CORS_METHODS);
        }
        let clean = clean_path(&path);
        if clean != path {
            return redirect(ex, &clean).await;
        }
        let span = tracing::debug_span!("api", method = %ex.head.method, path = %path);
        span.in_scope(|| tracing::debug!("call"));
        let query = Query::parse(&ex.head.query);
        let mut call = Call { api: self, ex, path: rest, query, version: version.unwrap_or(API_VERSION) };

        let done = match check_version(version) {
            Ok(()) => self.dispatch(&mut call).await,
            Err(error) => Err(error),
        };

        answer_failure(&mut call, done).await
    }
}

/// Redirects a client to the canonical path.
async fn redirect(ex: &mut Exchange, path: &str) -> std::io::Result<()> {
    let query = if ex.head.query.is_empty() { String::new() } else { format!("?{}", ex.head.query) };
    ex.set_header("location", &(call::encode_path(path) + &query));
    ex.reply(StatusCode::MOVED_PERMANENTLY, "", b"").await
}

/// The path without `.`, `..` and doubled slashes; a slash at its end stays.
fn clean_path(path: &str) -> String {
    let clean = mounts::clean(path);
    if path.len() > 1 && path.ends_with('/') && clean != "/" { clean + "/" } else { clean }
}

async fn answer_failure(call: &mut Call<'_>, done: ApiResult) -> std::io::Result<()> {
    match done {
        Ok(()) => Ok(()),
        Err(ApiError::Disconnected(error)) => Err(error),
        Err(ApiError::Status(status, message)) => {
            if call.ex.answered() {
                // The reply has begun: cutting it is the only way left to say that it failed.
                tracing::warn!(path = %call.ex.head.path, error = message, "reply cut off");
                return Err(std::io::Error::other(message));
            }
            if status.is_server_error() && status != StatusCode::SERVICE_UNAVAILABLE {
                tracing::error!(path = %call.ex.head.path, "{message}");
            }
            let body = serde_json::json!({ "message": message }).to_string() + "\n";
            call.ex.reply(status, "application/json", body.as_bytes()).await
        }
    }
}

/// Splits a path such as `/v1.41/info` into its version and `/info`. A prefix that is not a version stays in the path.
fn split_version(path: &str) -> (Option<ApiVersion>, &str) {
    let Some(after) = path.strip_prefix("/v") else { return (None, path) };
    let (first, rest) = match after.find('/') {
        Some(slash) => after.split_at(slash),
        None => (after, "/"),
    };
    // `/v1/` is a version too, if an old one.
    match ApiVersion::parse(first).or_else(|| ApiVersion::parse(&format!("{first}.0"))) {
        Some(version) => (Some(version), rest),
        None => (None, path),
    }
}

fn check_version(version: Option<ApiVersion>) -> Result<(), ApiError> {
    match version {
        Some(v) if v > API_VERSION => Err(ApiError::bad(format!(
            "client version {v} is too new. Maximum supported API version is {API_VERSION}"
        ))),
        Some(v) if v < MIN_API_VERSION => Err(ApiError::bad(format!(
            "client version {v} is too old. Minimum supported API version is {MIN_API_VERSION}, please upgrade your client to a newer version"
        ))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_cleaned() {
        for (path, clean) in [
            ("/containers//json", "/containers/json"),
            ("//info", "/info"),
            ("/a/../info/", "/info/"),
            ("/", "/"),
            ("//", "/"),
            ("/images/a/b:1/json", "/images/a/b:1/json"),
        ] {
            assert_eq!(clean_path(path), clean, "{path}");
        }
    }

    #[test]
    fn versions_in_paths() {
        assert_eq!(split_version("/v1.41/info"), (Some(ApiVersion::v1(41)), "/info"));
        assert_eq!(split_version("/info"), (None, "/info"));
        assert_eq!(split_version("/volumes"), (None, "/volumes"));
        assert_eq!(split_version("/v1.x/info"), (None, "/v1.x/info"));
        assert_eq!(split_version("/v1/info").1, "/info");
        assert_eq!(split_version("/v1.41"), (Some(ApiVersion::v1(41)), "/"));
        assert!(check_version(Some(ApiVersion::v1(51))).is_err());
        assert!(check_version(Some(ApiVersion::v1(23))).is_err());
        assert!(check_version(Some(ApiVersion::v1(24))).is_ok());
    }
}
