//! Volumes.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine_core::Error;
use engine_core::filters::Filters;
use engine_data::volumes::Volume;
use engine_host::random;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::call::{ApiError, ApiResult, Call};
use crate::daemon::Daemon;
use crate::daemon::events::attributes;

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
    let (volume, new) = d.volumes.create(wanted).map_err(Error::from)?;
    if new {
        d.events.emit("volume", "create", &volume.name, attributes([("driver", "local")]));
    }
    call.reply_json(StatusCode::CREATED, &volume.json(d.volumes.root())).await
}

pub(super) async fn list(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let filters = Filters::parse(call.query.text("filters"))?;
    filters.check(&["dangling", "driver", "label", "name"])?;
    let dangling = filters.flag("dangling")?;
    let chosen: Vec<Value> = d
        .volumes
        .list()
        .into_iter()
        .filter(|v| {
            let labels = v.labels.clone().unwrap_or_default();
            dangling.is_none_or(|wanted| d.users_of_volume(&v.name).is_empty() == wanted)
                && filters.any("driver", |x| x == "local")
                && filters.matches_name("name", &[&v.name])
                && filters.labels("label", &labels)
        })
        .map(|v| v.json(d.volumes.root()))
        .collect();
    call.ok_json(&json!({ "Volumes": chosen, "Warnings": null })).await
}

pub(super) async fn inspect(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let volume =
        d.volumes.get(name).ok_or_else(|| ApiError::missing(format!("get {name}: no such volume")))?;
    call.ok_json(&volume.json(d.volumes.root())).await
}

pub(super) async fn remove(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let force = call.query.flag("force");
    d.finish_removals(|record| record.mounts.iter().any(|m| m.kind == "volume" && m.name == name)).await;
    let users = d.users_of_volume(name);
    if !users.is_empty() {
        return Err(ApiError::conflict(format!("remove {name}: volume is in use - [{}]", users.join(", "))));
    }
    match d.volumes.remove(name) {
        Ok(()) => d.emit_volume_destroyed(name),
        Err(engine_data::volumes::VolumeError::Missing(_)) if force => {}
        Err(error) => return Err(Error::from(error).into()),
    }
    call.empty(StatusCode::NO_CONTENT).await
}

pub(super) async fn prune(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let filters = Filters::parse(call.query.text("filters"))?;
    filters.check(&["all", "label", "label!"])?;
    let all = filters.flag("all")?.unwrap_or(false) || !call.at_least(42);
    let d = d.clone();
    let pruned = tokio::task::spawn_blocking(move || {
        let (mut gone, mut freed) = (Vec::new(), 0);
        for volume in d.volumes.list() {
            let labels = volume.labels.clone().unwrap_or_default();
            let wanted = (all || volume.anonymous)
                && filters.labels("label", &labels)
                && filters.not_labels("label!", &labels);
            if !wanted || !d.users_of_volume(&volume.name).is_empty() {
                continue;
            }
            let size = d.volumes.size(&volume);
            if d.volumes.remove(&volume.name).is_ok() {
                d.emit_volume_destroyed(&volume.name);
                freed += size;
                gone.push(volume.name);
            }
        }
        d.events.emit("volume", "prune", "", attributes([("reclaimed", &freed.to_string())]));
        json!({ "VolumesDeleted": gone, "SpaceReclaimed": freed })
    });
    let body = pruned.await.map_err(|e| ApiError::internal(e.to_string()))?;
    call.reply_json(StatusCode::OK, &body).await
}
