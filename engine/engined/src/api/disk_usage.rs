//! The API handler for `docker system df`.

use std::sync::Arc;

use engine_buildkit::BuildKit;
use engine_core::Error;
use engine_daemon::{Daemon, blocking};
use serde_json::{Value, json};

use super::call::{ApiError, ApiResult, Call};
use super::{build_cache, list};

pub(super) async fn df(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    const TYPES: [&str; 4] = ["container", "image", "volume", "build-cache"];
    let requested: Vec<String> = call.query.all("type").map(str::to_owned).collect();
    let wanted = if call.at_least(42) { requested } else { Vec::new() };
    if let Some(unknown) = wanted.iter().find(|t| !TYPES.contains(&t.as_str())) {
        return Err(ApiError::bad(format!("unknown object type: {unknown}")));
    }
    let daemon = d.clone();
    let buildkit = call.api.buildkit.clone();
    let legacy = !call.at_least(44);
    let mut body = blocking(move || disk_usage(&daemon, &buildkit, legacy)).await?;
    if !wanted.is_empty() {
        for (kind, key) in TYPES.into_iter().zip(["Containers", "Images", "Volumes", "BuildCache"]) {
            if !wanted.iter().any(|w| w == kind) {
                body[key] = Value::Null;
            }
        }
        if !wanted.iter().any(|w| w == "image") {
            body["LayersSize"] = 0.into();
        }
    }
    call.ok_json(&body).await
}

fn disk_usage(d: &Daemon, buildkit: &BuildKit, legacy: bool) -> Result<Value, Error> {
    let mut layers = std::collections::BTreeMap::new();
    let mut images = Vec::new();
    let mut listed = d.image_store().images();
    listed.retain(|image| {
        !d.image_store().tags_of(&image.id).is_empty() || d.image_store().children(&image.id).is_empty()
    });
    listed.sort_by_key(|image| std::cmp::Reverse(engine_image::config::unix_seconds(&image.config.created)));
    let shared = d.image_store().shared_sizes(&listed.iter().map(|image| &**image).collect::<Vec<_>>());
    for (image, shared) in listed.into_iter().zip(shared) {
        for layer in image.config.rootfs.diff_ids.iter().filter_map(|l| d.image_store().layer(l)) {
            layers.insert(layer.diff_id, layer.size);
        }
        let users = d.users_of_image(&image.id).len();
        let mut line = json!({
            "Containers": users,
            "Created": engine_image::config::unix_seconds(&image.config.created),
            "Id": image.id.to_string(),
            "Labels": image.config.config.as_ref().and_then(|c| c.labels.clone()),
            "ParentId": image.parent.map(|p| p.to_string()).unwrap_or_default(),
            "RepoDigests": d.image_store().digests_of(&image.id),
            "RepoTags": d.image_store().tags_of(&image.id),
            "SharedSize": shared,
            "Size": image.size,
        });
        if legacy {
            line["VirtualSize"] = image.size.into();
        }
        images.push(line);
    }
    let containers = list::list(d, list::ListOptions { all: true, size: true, ..Default::default() })?;
    let containers: Value = serde_json::from_slice(&containers).map_err(|error| Error::from_error(&error))?;
    let volumes: Vec<Value> = d
        .volume_store()
        .list()
        .into_iter()
        .map(|v| {
            let mut line = v.json(d.volume_store().root());
            let size = d.volume_store().size(&v);
            line["UsageData"] = json!({ "RefCount": d.users_of_volume(&v.name).len(), "Size": size });
            line
        })
        .collect();
    let cache = buildkit.usage();
    Ok(json!({
        "LayersSize": layers.values().sum::<u64>(),
        "Images": images,
        "Containers": containers,
        "Volumes": volumes,
        "BuildCache": cache.iter().map(build_cache::record_json).collect::<Vec<_>>(),
        "BuilderSize": build_cache::own_size(&cache),
    }))
}
