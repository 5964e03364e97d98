//! Collects from the engines the facts that placement needs.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;

use crate::client::{Request, objects, text};
use crate::engine::Engine;
use crate::engines::{Answers, each};
use crate::lock;
use crate::schedule::Machine;

/// Collects the facts that placement needs about each engine's machine, in the order of `engines`.
pub(super) async fn machines(engines: &[Arc<Engine>], with_images: bool) -> Vec<Machine> {
    each(engines, |engine| machine(engine, with_images))
        .await
        .into_iter()
        .map(|(_, machine)| machine)
        .collect()
}

async fn machine(engine: Arc<Engine>, with_images: bool) -> Machine {
    let containers = Arc::clone(&engine).containers().await;
    let mut usage = Vec::new();
    let mut images = Vec::new();
    for container in containers.iter() {
        let details = if container.is_active() { engine.details(&container.id).await.ok() } else { None };
        usage.push(details.unwrap_or_default().usage);
    }
    if with_images && engine.is_up() {
        let list = engine.query(&Request::get("/images/json")).await.unwrap_or_default();
        images.extend(objects(list).iter().flat_map(image_names));
    }
    let member = lock(&engine.member).clone();
    let info = lock(&engine.info).clone();
    Machine { member, info, is_up: engine.is_up(), containers, usage, images }
}

fn image_names(image: &Value) -> Vec<String> {
    let id = text(image, "Id");
    let digits = id.trim_start_matches("sha256:");
    let tags = image["RepoTags"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let names = tags.flat_map(|tag| [tag, super::images::repository(tag)]);
    names.chain([id, digits, digits.get(..12).unwrap_or(digits)]).map(str::to_owned).collect()
}

/// The machines that answered.
pub(super) fn ids<T>(answers: &Answers<T>) -> BTreeSet<String> {
    answers.iter().map(|(engine, _)| engine.id.clone()).collect()
}
