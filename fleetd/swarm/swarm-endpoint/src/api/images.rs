//! Serves the image routes. An image is listed once no matter how many machines have it. Reading an image uses one
//! machine, whereas tagging or removing it applies to every machine that has it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use http::StatusCode;
use serde::Deserialize;
use serde_json::Value;
use swarm_api::{ApiError, Timestamp};

use super::{Call, split_action, survey};
use crate::client::{Request, fields, objects, text};
use crate::engine::Engine;
use crate::engines::{Answers, Engines, change_all, query_all};
use crate::{Result, lock};

/// The fields that we read from `GET /images/NAME/json`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Image {
    pub(super) id: String,
    parent: String,
    created: Timestamp,
    pub(super) architecture: String,
    pub(super) repo_digests: Vec<String>,
}

/// Returns the machines that have an image. The list is never empty, and its first machine has the authoritative
/// version, which is the newest among trusted machines. If that version was built in the cluster, machines with other
/// versions are omitted.
pub(super) async fn find(engines: &Engines, name: &str) -> Result<Answers<Image>> {
    let answers = query_all(&engines.up().await?, &Request::get(format!("/images/{name}/json"))).await?;
    let mut found: Answers<Image> =
        answers.into_iter().map(|(engine, it)| (engine, fields(&it).unwrap_or_default())).collect();
    found.sort_by_cached_key(|(engine, image)| Reverse((is_trusted(engine, name), image.created)));
    if !found[0].1.parent.is_empty() {
        let built = found[0].1.id.clone();
        found.retain(|(_, image)| image.id == built);
    }
    Ok(found)
}

/// Returns whether an engine's copy of an image is trusted. Managers are always trusted. A worker could claim to have
/// any image, so it is trusted only for images that a user built on that worker.
pub(super) fn is_trusted(engine: &Engine, image: &str) -> bool {
    engine.is_manager() || lock(&engine.inventory).built.contains(repository(image))
}

pub(super) fn note_built(engine: &Engine, image: &str) {
    lock(&engine.inventory).built.insert(repository(image).to_owned());
}

/// The name without its tag.
pub(super) fn repository(image: &str) -> &str {
    image.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(image, |(repository, _)| repository)
}

/// Finds an image like [`find`], but a name without a tag matches any tag of the repository.
async fn find_any_tag(engines: &Engines, name: &str) -> Result<Answers<Image>> {
    let missing = match find(engines, name).await {
        Err(error) if error.status == 404 => error,
        outcome => return outcome,
    };
    let request = Request::get("/images/json").with_filters(&[("reference", &[name])]);
    let mut lists = query_all(&engines.up().await?, &request).await?;
    lists.retain(|(_, list)| !list[0].is_null());
    lists.sort_by_cached_key(|(engine, _)| !is_trusted(engine, name));
    if lists.is_empty() {
        Err(missing)
    } else {
        Ok(lists.into_iter().map(|(engine, _)| (engine, Image::default())).collect())
    }
}

pub(super) async fn list(mut call: Call<'_>) -> Result {
    let mut by_id = BTreeMap::new();
    for image in call.gather_selected().await?.into_iter().flat_map(|(_, list)| objects(list)) {
        let merged = by_id.entry(text(&image, "Id").to_owned()).or_insert_with(|| image.clone());
        for key in ["RepoTags", "RepoDigests"] {
            let both = [&merged[key], &image[key]].into_iter().filter_map(Value::as_array).flatten();
            let names = distinct(
                both.filter(|it| it.as_str().is_some_and(|name| !name.starts_with("<none>"))).cloned(),
            );
            if !names.is_empty() {
                merged[key] = names.into();
            }
        }
    }
    let mut images: Vec<_> = by_id.into_values().collect();
    images.sort_by_key(|image| Reverse(image["Created"].as_i64()));
    call.reply(StatusCode::OK, images).await
}

pub(super) async fn act(mut call: Call<'_>, rest: &str) -> Result {
    let (name, action) = split_action(rest)?;
    if action == "tag" {
        change_all(&call.engines.up().await?, &call.request).await?;
        return call.reply(StatusCode::CREATED, ()).await;
    }
    let engine = match (action, call.request.parameter("tag")) {
        ("push", "") => find_any_tag(call.engines, name).await?.remove(0).0,
        ("push", tag) => find(call.engines, &format!("{name}:{tag}")).await?.remove(0).0,
        _ => find(call.engines, name).await?.remove(0).0,
    };
    call.forward(&engine).await
}

pub(super) async fn save(mut call: Call<'_>) -> Result {
    let names: Vec<_> =
        call.request.query.iter().filter(|(key, _)| key == "names").map(|(_, name)| name.clone()).collect();
    let (first, others) =
        names.split_first().ok_or_else(|| ApiError::bad_request("no image is given in `names`"))?;
    let mut holders = find_any_tag(call.engines, first).await?;
    for name in others {
        let ids = survey::ids(&find_any_tag(call.engines, name).await?);
        holders.retain(|(engine, _)| ids.contains(&engine.id));
    }
    let scattered =
        || ApiError::new(404, format!("no machine has all of {}: save them one by one", names.join(", ")));
    call.forward(&holders.first().ok_or_else(scattered)?.0).await
}

pub(super) async fn remove(mut call: Call<'_>) -> Result {
    let answers = change_all(&call.engines.up().await?, &call.request).await?;
    let steps = distinct(answers.into_iter().flat_map(|(_, list)| objects(list)));
    call.reply(StatusCode::OK, steps).await
}

fn distinct(values: impl Iterator<Item = Value>) -> Vec<Value> {
    let mut seen = std::collections::HashSet::new();
    values.filter(|value| seen.insert(value.to_string())).collect()
}
