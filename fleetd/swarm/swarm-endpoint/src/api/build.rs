//! Serves `docker build` on a single machine, which the user can select with `--build-arg constraint:...` and
//! `affinity:...`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::json;
use swarm_api::{ApiError, Labels};

use super::{Call, images, survey};
use crate::Result;
use crate::client::Request;
use crate::schedule::{self, Expression, Kind, Needs};

pub(super) async fn build(mut call: Call<'_>) -> Result {
    let mut needs = Needs { expressions: take_expressions(&mut call.request)?, ..Needs::default() };
    let engines = call.engines.current().await;
    call.engines.up().await?;
    // Builds stay on one machine: it has their cache, and the images that later builds start from.
    let tag = call.request.parameter("t");
    if !tag.is_empty()
        && let Ok(holders) = images::find(call.engines, tag).await
    {
        needs.preferred.push(survey::ids(&holders));
    }
    let machines = survey::machines(&engines, true).await;
    let mut by_images: Vec<_> = machines.iter().collect();
    by_images.sort_by_key(|machine| Reverse(machine.images.len()));
    // Prefer managers, because a worker could claim to have many images and would then receive everyone's builds.
    by_images.sort_by_key(|machine| Reverse(machine.member.spec.role));
    needs.preferred.extend(by_images.iter().map(|machine| [machine.member.id.clone()].into()));
    let index = schedule::choose(&machines, &needs, call.engines.settings()?, 0)?;
    for (_, tag) in call.request.query.iter().filter(|(key, _)| key == "t") {
        images::note_built(&engines[index], tag);
    }
    call.forward(&engines[index]).await
}

/// Removes the placement expressions from the build arguments, and returns them. Each key and value must be joined
/// again first, because clients split `constraint:node==a` at its first `=`, like any build argument.
fn take_expressions(request: &mut Request) -> Result<Vec<Expression>> {
    let mut arguments: BTreeMap<String, Option<String>> = match request.parameter("buildargs") {
        "" | "null" => return Ok(Vec::new()),
        text => serde_json::from_str(text)
            .map_err(|error| ApiError::bad_request(format!("invalid buildargs: {error}")))?,
    };
    let mut variables =
        arguments.iter().map(|(key, value)| format!("{key}={}", value.as_deref().unwrap_or(""))).collect();
    arguments.retain(|key, _| Kind::of(key).is_none());
    request.set("buildargs", &json!(arguments).to_string());
    Expression::extract(&mut variables, &mut Labels::new())
}
