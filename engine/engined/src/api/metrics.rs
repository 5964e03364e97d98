//! `GET /metrics`, which is served on the API's sockets and as the only endpoint of `--metrics-addr`.

use std::sync::Arc;

use engine_daemon::Daemon;
use engine_http::{Exchange, Handler};
use http::{Method, StatusCode};

use super::Api;
use super::call::{ApiError, ApiResult, Call};

const TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(super) async fn metrics(_: &Daemon, call: &mut Call<'_>) -> ApiResult {
    Ok(call.ex.reply(StatusCode::OK, TEXT, call.api.metrics_page().as_bytes()).await?)
}

/// Serves the usage history of the last hours, for machines that run no fleetd.
pub(super) async fn history(_: &Daemon, call: &mut Call<'_>) -> ApiResult {
    let query = metrics_api::HistoryQuery::parse(|name| call.query.get(name).map(str::to_owned));
    call.ok_json(&call.api.recorder.history(&query.map_err(|error| ApiError::bad(error.to_string()))?)).await
}

/// A handler that serves only the metrics.
pub(crate) struct MetricsPage {
    api: Arc<Api>,
}

impl MetricsPage {
    pub(crate) fn new(api: Arc<Api>) -> MetricsPage {
        MetricsPage { api }
    }
}

impl Handler for MetricsPage {
    async fn handle(&self, ex: &mut Exchange) -> std::io::Result<()> {
        match (&ex.head.method, ex.head.path.as_str()) {
            (&(Method::GET | Method::HEAD), "/metrics") => {
                ex.reply(StatusCode::OK, TEXT, self.api.metrics_page().as_bytes()).await
            }
            _ => ex.reply(StatusCode::NOT_FOUND, "text/plain; charset=utf-8", b"404 page not found\n").await,
        }
    }
}
