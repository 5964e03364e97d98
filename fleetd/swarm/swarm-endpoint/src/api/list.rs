//! Serves `docker ps`, which lists the containers of all machines as `MACHINE/NAME`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use http::StatusCode;
use serde_json::{Value, json};

use super::Call;
use super::containers::set_host;
use crate::Result;
use crate::client::{objects, text};
use crate::engine::Engine;
use crate::engines::{Answers, each};
use crate::inventory::{self, Container, Containers};

pub(super) async fn containers(mut call: Call<'_>) -> Result {
    call.request.path = "/containers/json".to_owned();
    let engines = call.selected_engines().await?;
    let before = call.take_filter("before")?;
    let since = call.take_filter("since")?;
    let answers = call.gather(engines.clone()).await?;
    // Fetch the unfiltered lists too. They determine the order, and a machine's last list is shown once the machine is
    // down.
    let lists = each(&call.engines.known(), Engine::containers).await;
    let mut entries = Vec::new();
    if call.request.flag("all") && call.request.parameter("filters").is_empty() {
        for engine in engines.iter().filter(|engine| answers.iter().all(|(it, _)| it.id != engine.id)) {
            entries.extend(engine.last_containers().iter().map(|it| qualify(unreachable(it), engine)));
        }
    }
    for (engine, list) in answers {
        entries.extend(objects(list).into_iter().map(|entry| qualify(entry, &engine)));
    }
    let ranks = ranks(&lists).await;
    let rank_of = |name: &String| inventory::find(&lists, name).map(|(_, container)| ranks[&container.id]);
    let start = before.first().map(rank_of).transpose()?.map_or(0, |rank| rank + 1);
    let end = since.first().map(rank_of).transpose()?.unwrap_or(usize::MAX);
    entries.retain(|entry| ranks.get(text(entry, "Id")).is_some_and(|rank| (start..end).contains(rank)));
    entries.sort_by_key(|entry| ranks[text(entry, "Id")]);
    if let Ok(limit @ 1..) = call.request.parameter("limit").parse::<usize>() {
        entries.truncate(limit);
    }
    call.reply(StatusCode::OK, entries).await
}

/// Returns each container's position in newest-first order, by container id. Engines list creation times only in whole
/// seconds. If containers on different machines were created in the same second, they are inspected to get their exact
/// times.
async fn ranks(lists: &Answers<Containers>) -> BTreeMap<String, usize> {
    let mut machines_by_second = BTreeMap::<_, BTreeSet<_>>::new();
    for (engine, containers) in lists {
        for container in containers.iter() {
            machines_by_second.entry(container.created).or_default().insert(&engine.id);
        }
    }
    let mut all = Vec::new();
    for (engine, containers) in lists {
        for container in containers.iter() {
            let is_tied = machines_by_second[&container.created].len() > 1;
            let details = if is_tied { engine.details(&container.id).await.ok() } else { None };
            all.push(((container.created, details.map(|it| it.created)), container.id.clone()));
        }
    }
    all.sort_by_key(|(created, _)| Reverse(*created));
    all.into_iter().map(|(_, id)| id).zip(0..).collect()
}

fn unreachable(container: &Container) -> Value {
    json!({
        "Id": container.id, "Names": container.names, "Image": container.image, "Command": container.command,
        "Created": container.created, "Labels": container.labels, "State": container.state,
        "Status": "Host Down", "Ports": [],
    })
}

fn qualify(mut entry: Value, engine: &Engine) -> Value {
    for name in entry["Names"].as_array_mut().into_iter().flatten() {
        *name = format!("/{}{}", engine.name(), name.as_str().unwrap_or_default()).into();
    }
    set_host(&mut entry["Ports"], "IP", engine);
    entry
}
