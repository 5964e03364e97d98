//! `docker ps`: which containers, and what of each.

use engine_core::filters::Filters;
use engine_core::record::{Mounted, Record};
use engine_core::{Result, list};
use engine_daemon::Daemon;
use engine_host::clock;
use serde_json::{Value, json};

/// What `GET /containers/json` was requested.
#[derive(Default)]
pub(super) struct ListOptions {
    pub(super) all: bool,
    pub(super) limit: Option<usize>,
    pub(super) size: bool,
    pub(super) filters: Filters,
    /// Show annotations, as since 1.46.
    pub(super) annotations: bool,
}

pub(super) fn list(d: &Daemon, mut options: ListOptions) -> Result<Vec<Value>> {
    let filters = std::mem::take(&mut options.filters);
    list::check_filters(&filters)?;
    let bounds = (created_of(d, &filters, "since")?, created_of(d, &filters, "before")?);
    let widened = options.all || options.limit.is_some() || filters.has("status");
    let in_range = |record: &&Record| {
        (widened || record.state.is_running())
            && bounds.0.is_none_or(|since| record.created > since)
            && bounds.1.is_none_or(|before| record.created < before)
    };
    let all = d.containers();
    let mut chosen: Vec<Record> =
        all.iter().filter_map(|c| Some(&*c.view()).filter(in_range).cloned()).collect();
    chosen.retain(|record| list::matches(record, &filters, |image| descends(d, record, image)));
    chosen.sort_by(|a, b| b.created.cmp(&a.created).then(a.id.cmp(&b.id)));
    chosen.truncate(options.limit.unwrap_or(usize::MAX));
    let link_names = link_names(d);
    let shown = |record: &Record| -> Result<Value> {
        let mut line = line(d, record, options.size, &link_names)?;
        if let Some(annotations) = record.host.annotations.as_ref().filter(|_| options.annotations) {
            line["HostConfig"]["Annotations"] = json!(annotations);
        }
        Ok(line)
    };
    chosen.iter().map(shown).collect()
}

/// The further names of every container that others are linked to, as (id, name).
fn link_names(d: &Daemon) -> Vec<(String, String)> {
    let mut names = Vec::new();
    for parent in d.containers() {
        let record = parent.view();
        for (other, alias) in d.linked(&record) {
            names.push((other.id().to_owned(), format!("/{}/{alias}", record.name)));
        }
    }
    names
}

fn created_of(d: &Daemon, filters: &Filters, key: &str) -> Result<Option<i64>> {
    match filters.values(key).next() {
        Some(name) => Ok(Some(d.container(name)?.view().created)),
        None => Ok(None),
    }
}

/// The container's image, or one that it was built on here, is the one named.
fn descends(d: &Daemon, record: &Record, name: &str) -> bool {
    let Ok(wanted) = d.image_store().lookup(name) else { return false };
    let own = record.image_id.parse().ok().and_then(|id| d.image_store().image(&id));
    let mut ancestors = std::iter::successors(own, |image| d.image_store().image(&image.parent?));
    ancestors.any(|image| image.id == wanted.id)
}

fn line(d: &Daemon, record: &Record, size: bool, link_names: &[(String, String)]) -> Result<Value> {
    let mut names = vec![format!("/{}", record.name)];
    names.extend(link_names.iter().filter(|(id, _)| *id == record.id).map(|(_, name)| name.clone()));
    names.sort_unstable();
    let mut networks = record.networks.clone();
    for settings in networks.values_mut() {
        settings.aliases = None;
        settings.links = None;
    }
    let mut mounts: Vec<_> = record.mounts.iter().filter(|m| !m.hidden).map(Mounted::shown).collect();
    for mount in mounts.iter_mut().filter(|m| m.kind == "volume") {
        mount.source.clear();
    }
    let mut line = json!({
        "Id": record.id,
        "Names": names,
        "Image": shown_image(d, record),
        "ImageID": record.image_id,
        "Command": list::command(record),
        "Created": record.created / 1_000_000_000,
        "Ports": list::ports(record),
        "Labels": record.config.labels.clone().unwrap_or_default(),
        "State": record.state.status(),
        "Status": list::status_text(&record.state, clock::now()),
        "HostConfig": { "NetworkMode": record.host.network_mode },
        "NetworkSettings": { "Networks": networks },
        "Mounts": mounts,
    });
    if size {
        let (rw, root) = d.sizes(record)?;
        if rw > 0 {
            line["SizeRw"] = rw.into();
        }
        line["SizeRootFs"] = root.into();
    }
    Ok(line)
}

/// The name it was made from, unless that means another image by now.
fn shown_image(d: &Daemon, record: &Record) -> String {
    match d.image_store().lookup(&record.config.image) {
        Ok(image) if image.id.to_string() == record.image_id => record.config.image.clone(),
        _ => record.image_id.clone(),
    }
}
