//! Serves the volume routes. `MACHINE/NAME` refers to a volume on one machine, and a plain name refers to that volume
//! on every machine.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use swarm_api::volumes::is_local_type;

use super::Call;
use super::call::field;
use super::survey::ids;
use crate::client::{Request, objects, text};
use crate::engine::Engine;
use crate::engines::{Answers, change_all, each, query_all};
use crate::{Result, lock};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Create {
    name: String,
}

pub(super) async fn list(mut call: Call<'_>) -> Result {
    let mut volumes = Vec::new();
    for (engine, mut list) in call.gather_selected().await? {
        for mut volume in objects(field(&mut list, "Volumes").take()) {
            volume["Name"] = format!("{}/{}", engine.name(), text(&volume, "Name")).into();
            volumes.push(volume);
        }
    }
    call.reply(StatusCode::OK, json!({ "Volumes": volumes, "Warnings": null })).await
}

pub(super) async fn create(mut call: Call<'_>) -> Result {
    let (mut document, create) = call.document::<Create>()?;
    let (scope, name) = call.engines.scope(&create.name).await?;
    *field(&mut document, "Name") = match name {
        "" => format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>()).into(),
        name => name.into(),
    };
    call.request.set_json(document.to_string());
    let mut created = change_all(&scope, &call.request).await?;
    for (engine, volume) in created.iter().filter(|(_, volume)| is_local(volume)) {
        lock(&engine.inventory).volumes.entry(text(volume, "Name").to_owned()).or_insert(false);
    }
    let (_, volume) = created.remove(0);
    call.reply(StatusCode::CREATED, volume).await
}

pub(super) async fn inspect(mut call: Call<'_>, name: &str) -> Result {
    let (scope, name) = call.engines.scope(name).await?;
    call.request.path = format!("/volumes/{name}");
    let (engine, mut volume) = query_all(&scope, &call.request).await?.remove(0);
    *field(&mut volume, "Engine") = engine.describe();
    call.reply(StatusCode::OK, volume).await
}

pub(super) async fn remove(mut call: Call<'_>, name: &str) -> Result {
    let (scope, name) = call.engines.scope(name).await?;
    call.request.path = format!("/volumes/{name}");
    for (engine, _) in change_all(&scope, &call.request).await? {
        lock(&engine.inventory).volumes.remove(name);
    }
    call.reply(StatusCode::NO_CONTENT, ()).await
}

/// Whether a volume keeps its data on its machine's disks.
pub(super) fn is_local(volume: &Value) -> bool {
    text(volume, "Driver") == "local" && is_local_type(text(&volume["Options"], "type"))
}

impl Engine {
    /// Remembers the engine's local volumes for the time when it is down.
    pub(crate) async fn note_volumes(&self) {
        let Ok(mut list) = self.query(&Request::get("/volumes")).await else { return };
        let mut inventory = lock(&self.inventory);
        let former = std::mem::take(&mut inventory.volumes);
        for volume in objects(field(&mut list, "Volumes").take()).into_iter().filter(is_local) {
            let name = text(&volume, "Name");
            inventory.volumes.insert(name.to_owned(), former.get(name) != Some(&false));
        }
    }

    /// Returns whether the engine's copy of a volume may have data, or `None` if it has no copy. The machine's own report
    /// covers the volumes that this endpoint has not seen, as after a restart.
    fn may_have_data(&self, name: &str) -> Option<bool> {
        let seen = lock(&self.inventory).volumes.get(name).copied();
        seen.or_else(|| self.cluster.has_reported_volume(&self.id, name).then_some(true))
    }
}

/// Returns the machines whose copy of a volume has data. `copies` are the answers of those `engines` that are up. A
/// machine that is down counts if its copy may have data, or if no other machine has one.
pub(super) async fn holders(
    name: &str,
    copies: &Answers<Value>,
    engines: &[Arc<Engine>],
) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for engine in engines.iter().filter(|engine| !engine.is_up()) {
        if engine.may_have_data(name).is_some_and(|may_have_data| may_have_data || copies.is_empty()) {
            found.insert(engine.id.clone());
        }
    }
    if found.is_empty() && copies.len() < 2 {
        return ids(copies);
    }
    found.extend(used_copies(name, copies).await);
    found
}

/// Returns the machines whose copy is in use or not empty. `docker volume create` puts an empty copy on every machine.
async fn used_copies(name: &str, copies: &Answers<Value>) -> BTreeSet<String> {
    let engines = Vec::from_iter(copies.iter().map(|(engine, _)| Arc::clone(engine)));
    let mut lists = each(&engines, Engine::containers).await;
    lists.retain(|(_, containers)| containers.iter().any(|it| it.has_volume(name)));
    if !lists.is_empty() {
        return ids(&lists);
    }
    // Sizes are the last resort, because an engine reads all of its volumes' directories for them.
    let request = &Request::get("/system/df").with("type", "volume");
    let mut usages =
        each(&engines, |engine| async move { engine.query(request).await.unwrap_or_default() }).await;
    usages.retain(|(_, usage)| {
        let mut volumes = usage["Volumes"].as_array().into_iter().flatten();
        !volumes.any(|it| it["Name"] == name && it["UsageData"]["Size"] == 0)
    });
    ids(&usages)
}
