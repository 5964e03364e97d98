//! The API handlers that list, inspect, tag and remove images.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine_core::filters::Filters;
use engine_core::timestamp::{self, Nanos};
use engine_daemon::{Daemon, blocking};
use engine_host::clock;
use engine_image::{Image, Removed};
use http::StatusCode;
use serde_json::{Value, json};

use super::call::{ApiError, ApiResult, Call};

pub(super) async fn list(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let filters = Filters::parse(call.query.text("filters"))?;
    filters.check(&["before", "dangling", "label", "reference", "since", "until"])?;
    let all = call.query.flag("all");
    let dangling = filters.flag("dangling")?;
    let bound = |key: &str| -> Result<Option<i64>, ApiError> {
        let Some(name) = filters.values(key).next() else { return Ok(None) };
        Ok(Some(moment(&*d.image_store().lookup(name)?)))
    };
    let since = bound("since")?;
    let before = bound("before")?;
    let until = filters.until(clock::now())?;
    let legacy = !call.at_least(43);
    let old_filter = call.query.get("filter").filter(|name| !name.is_empty() && !call.at_least(41));
    let patterns: Vec<&str> = filters.values("reference").chain(old_filter).collect();
    let mut images = d.image_store().images();
    images.sort_by_key(|i| std::cmp::Reverse(moment(i)));
    let mut lines = Vec::new();
    let mut listed = Vec::new();
    for image in images {
        let tags = d.image_store().tags_of(&image.id);
        let digests = d.image_store().digests_of(&image.id);
        let labels = image.config.config.as_ref().and_then(|c| c.labels.clone());
        let untagged = tags.is_empty() && digests.is_empty();
        let hidden = untagged && !d.image_store().children(&image.id).is_empty() && !all;
        let fits = !hidden
            && dangling.is_none_or(|wanted| tags.is_empty() == wanted)
            && since.is_none_or(|s| moment(&image) > s)
            && before.is_none_or(|b| moment(&image) < b)
            && until.is_none_or(|u| moment(&image) < u)
            && filters.labels("label", &labels.clone().unwrap_or_default());
        if !fits {
            continue;
        }
        let named = |list: &[String]| -> Vec<String> {
            let fits =
                |name: &&String| patterns.is_empty() || patterns.iter().any(|p| reference_matches(name, p));
            list.iter().filter(fits).cloned().collect()
        };
        let mut tags = named(&tags);
        let mut digests = named(&digests);
        if !patterns.is_empty() && tags.is_empty() && digests.is_empty() {
            continue;
        }
        if legacy && untagged {
            tags = vec!["<none>:<none>".into()];
            digests = vec!["<none>@<none>".into()];
        }
        lines.push(line(&image, tags, digests, labels, call));
        listed.push(image);
    }
    if call.at_least(42) && call.query.flag("shared-size") {
        let listed: Vec<&Image> = listed.iter().map(|image| &**image).collect();
        for (line, shared) in lines.iter_mut().zip(d.image_store().shared_sizes(&listed)) {
            line["SharedSize"] = shared.into();
        }
    }
    call.ok_json(&lines).await
}

fn line(
    image: &Image,
    tags: Vec<String>,
    digests: Vec<String>,
    labels: Option<BTreeMap<String, String>>,
    call: &Call<'_>,
) -> Value {
    // API versions before 1.43 return null instead of an empty list.
    let listed =
        |list: Vec<String>| if list.is_empty() && !call.at_least(43) { Value::Null } else { json!(list) };
    let mut line = json!({
        "Containers": -1,
        "Created": created(image),
        "Id": image.id.to_string(),
        "Labels": labels,
        "ParentId": image.parent.map(|p| p.to_string()).unwrap_or_default(),
        "RepoDigests": listed(digests),
        "RepoTags": listed(tags),
        "SharedSize": -1,
        "Size": image.size,
    });
    if !call.at_least(44) {
        line["VirtualSize"] = image.size.into();
    }
    line
}

fn created(image: &Image) -> i64 {
    engine_image::config::unix_seconds(&image.config.created)
}

/// Returns an image's creation time in nanoseconds. Seconds are too coarse, because a script can create several images
/// per second.
fn moment(image: &Image) -> Nanos {
    timestamp::parse(&image.config.created).unwrap_or(Nanos::MIN)
}

/// Whether a pattern such as `busy*` or `*/x:1*` matches a familiar name, with or without its tag.
fn reference_matches(reference: &str, pattern: &str) -> bool {
    let bare = reference.split('@').next().unwrap_or(reference);
    let repository = match bare.rsplit_once(':') {
        Some((repo, tag)) if !tag.contains('/') => repo,
        _ => bare,
    };
    // Compare literally too, because a glob treats the brackets of a registry's IPv6 address as a character class.
    [reference, repository]
        .into_iter()
        .any(|name| name == pattern || go_glob::matches(pattern, name) == Some(true))
}

pub(super) async fn inspect(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let image = d.image_for(name, call.platform("platform")?.as_ref())?;
    let config = &image.config;
    let empty = engine_image::RunConfig::default();
    let mut body = json!({
        "Id": image.id.to_string(),
        "RepoTags": d.image_store().tags_of(&image.id),
        "RepoDigests": d.image_store().digests_of(&image.id),
        "Parent": image.parent.map(|p| p.to_string()).unwrap_or_default(),
        "Comment": config.history.last().map(|h| h.comment.clone()).unwrap_or_default(),
        "Created": config.created,
        "DockerVersion": config.docker_version,
        "Author": config.author,
        "Config": config.config,
        "Architecture": config.architecture,
        "Os": config.os,
        "Size": image.size,
        "GraphDriver": graph_driver(d, &image),
        "RootFS": { "Type": "layers", "Layers": config.rootfs.diff_ids.iter().map(ToString::to_string).collect::<Vec<_>>() },
        "Metadata": { "LastTagTime": if image.last_tagged.is_empty() { "0001-01-01T00:00:00Z" } else { &image.last_tagged } },
    });
    if !config.variant.is_empty() {
        body["Variant"] = config.variant.clone().into();
    }
    // Docker omits `ContainerConfig` since API 1.45. It is kept here because docker-compose 1 uses the newest API
    // version on offer, and reads the field whenever it recreates a container.
    body["ContainerConfig"] = json!(config.container_config.as_ref().unwrap_or(&empty));
    if !call.at_least(45) {
        body["Container"] = config.container.clone().into();
    }
    if !call.at_least(44) {
        body["VirtualSize"] = image.size.into();
    }
    call.ok_json(&body).await
}

fn graph_driver(d: &Daemon, image: &Image) -> Value {
    let dirs = d.image_store().lower_dirs(image).unwrap_or_default();
    let mut data = serde_json::Map::new();
    if let Some((top, rest)) = dirs.split_first() {
        if !rest.is_empty() {
            let lowers: Vec<String> = rest.iter().map(|p| p.display().to_string()).collect();
            data.insert("LowerDir".into(), lowers.join(":").into());
        }
        data.insert("UpperDir".into(), json!(top));
    }
    json!({ "Data": data, "Name": "overlay2" })
}

pub(super) async fn history(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let image = d.image_for(name, call.platform("platform")?.as_ref())?;
    let lines: Vec<Value> = d
        .image_store()
        .history(&image)
        .into_iter()
        .map(|h| {
            json!({
                "Comment": h.comment,
                "Created": h.created,
                "CreatedBy": h.created_by,
                "Id": h.id,
                "Size": h.size,
                "Tags": if h.tags.is_empty() { Value::Null } else { json!(h.tags) },
            })
        })
        .collect();
    call.ok_json(&lines).await
}

pub(super) async fn tag(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let reference =
        engine_image::reference::with_optional_tag(call.query.text("repo"), call.query.text("tag"))
            .map_err(engine_image::ImageError::from)?;
    if reference.digest().is_some() {
        return Err(ApiError::bad("refusing to create a tag with a digest reference"));
    }
    if reference.familiar_name() == "sha256" {
        return Err(ApiError::bad("refusing to create an ambiguous tag using digest algorithm as name"));
    }
    let daemon = d.clone();
    let name = name.to_owned();
    blocking(move || daemon.tag_image(&name, &reference)).await?;
    call.empty(StatusCode::CREATED).await
}

fn removed_json(removed: &[Removed]) -> Vec<Value> {
    removed
        .iter()
        .map(|r| match r {
            Removed::Untagged(name) => json!({ "Untagged": name }),
            Removed::Deleted(id) => json!({ "Deleted": id.to_string() }),
        })
        .collect()
}

pub(super) async fn remove(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let force = call.query.flag("force");
    let prune = !call.query.flag("noprune");
    if name.trim().is_empty() {
        return Err(ApiError::bad("image name cannot be blank"));
    }
    let removed = d.remove_image(name, call.platform("platforms")?, force, prune).await?;
    call.ok_json(&removed_json(&removed)).await
}

pub(super) async fn prune(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let filters = Filters::parse(call.query.text("filters"))?;
    filters.check(&["dangling", "label", "label!", "until"])?;
    let all = filters.flag("dangling")? == Some(false);
    let until = filters.until(clock::now())?;
    let daemon = d.clone();
    let (removed, freed) = blocking(move || {
        let wanted = |image: &Image| {
            let labels = image.config.config.as_ref().and_then(|c| c.labels.clone()).unwrap_or_default();
            filters.labels("label", &labels)
                && filters.not_labels("label!", &labels)
                && until.is_none_or(|u| created(image) < u / 1_000_000_000)
        };
        Ok(daemon.prune_images(all, &wanted))
    })
    .await?;
    let shown = removed_json(&removed);
    let deleted = if shown.is_empty() { Value::Null } else { json!(shown) };
    call.ok_json(&json!({ "ImagesDeleted": deleted, "SpaceReclaimed": freed })).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_by_pattern() {
        assert!(reference_matches("busybox:latest", "busy*"));
        assert!(reference_matches("busybox:latest", "busybox"));
        assert!(reference_matches("a/b:1", "*/b:*"));
        assert!(!reference_matches("a/b:1", "*b:1"));
        assert!(!reference_matches("busybox:latest", "box"));
    }
}
