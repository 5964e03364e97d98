//! The `/volumes` endpoints.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine_core::filters::Filters;
use engine_daemon::Daemon;
use engine_data::volumes::Volume;
use engine_host::random;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::call::{ApiError, ApiResult, Call};

#[derive(Debug, Default, Deserialize)]
#[serde(rename(deserialize = "volume.CreateOptions"), rename_all = "PascalCase", default)]
struct Create {
    name: String,
    driver: String,
    driver_opts: Option<BTreeMap<String, String>>,
    labels: Option<BTreeMap<String, String>>,
}

pub(super) async fn create(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let body: Create = call.json().await?;
    if !matches!(body.driver.as_str(), "" | "local") {
        let name = if body.name.is_empty() { random::id() } else { body.name };
        return Err(ApiError::missing(format!(
            "create {name}: error looking up volume plugin {0}: plugin \"{0}\" not found",
            body.driver
        )));
    }
    if body.name.len() == 1 {
        return Err(ApiError::bad(format!(
            "create {}: volume name is too short, names should be at least two alphanumeric characters",
            body.name
        )));
    }
    let wanted =
        Volume { name: body.name, labels: body.labels, options: body.driver_opts, ..Volume::default() };
    let (volume, _) = d.create_volume(wanted)?;
    call.reply_json(StatusCode::CREATED, &volume.json(d.volume_store().root())).await
}

pub(super) async fn list(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let filters = Filters::parse(call.query.text("filters"))?;
    filters.check(&["dangling", "driver", "label", "name"])?;
    let dangling = filters.flag("dangling")?;
    let chosen: Vec<Value> = d
        .volume_store()
        .list()
        .into_iter()
        .filter(|v| {
            let labels = v.labels.clone().unwrap_or_default();
            dangling.is_none_or(|wanted| d.is_volume_unused(&v.name) == wanted)
                && filters.any("driver", |x| x == "local")
                && filters.matches_name("name", &[&v.name])
                && filters.labels("label", &labels)
        })
        .map(|v| v.json(d.volume_store().root()))
        .collect();
    call.ok_json(&json!({ "Volumes": chosen, "Warnings": null })).await
}

pub(super) async fn inspect(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let volume =
        d.volume_store().get(name).ok_or_else(|| ApiError::missing(format!("get {name}: no such volume")))?;
    call.ok_json(&volume.json(d.volume_store().root())).await
}

pub(super) async fn remove(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    d.remove_volume(name, call.query.flag("force")).await?;
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn prune(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let filters = Filters::parse(call.query.text("filters"))?;
    filters.check(&["all", "label", "label!"])?;
    let all = filters.flag("all")?.unwrap_or(false) || !call.at_least(42);
    let d = d.clone();
    let pruned = tokio::task::spawn_blocking(move || {
        let (gone, freed) = d.prune_volumes(&|volume| {
            let labels = volume.labels.clone().unwrap_or_default();
            // As in Docker: removing a volume with options frees nothing, and forgets where its data is.
            volume.options.as_ref().is_none_or(BTreeMap::is_empty)
                && (all || volume.anonymous)
                && filters.labels("label", &labels)
                && filters.not_labels("label!", &labels)
        });
        json!({ "VolumesDeleted": gone, "SpaceReclaimed": freed })
    });
    let body = pruned.await.map_err(|e| ApiError::internal(e.to_string()))?;
    call.reply_json(StatusCode::OK, &body).await
}
