//! `docker ps`: selects containers and serialises their summaries.
//!
//! Each list entry is serialised directly from its record. Copying the record or building a tree of JSON values would
//! be several times slower.

use std::collections::{BTreeMap, HashMap};

use engine_api::network::EndpointSettings;
use engine_core::filters::Filters;
use engine_core::record::{Mounted, Record};
use engine_core::{Error, Result, list};
use engine_daemon::Daemon;
use engine_host::clock;
use serde::ser::{SerializeMap, Serializer as _};

/// The typical size of one container's entry, in bytes.
const USUAL_LINE: usize = 1024;

/// The parameters of `GET /containers/json`.
#[derive(Default)]
pub(super) struct ListOptions {
    pub(super) all: bool,
    pub(super) limit: Option<usize>,
    pub(super) size: bool,
    pub(super) filters: Filters,
    /// Whether to include annotations, as API 1.46 and later do.
    pub(super) annotations: bool,
}

/// Returns the list of containers as a JSON array followed by a newline.
pub(super) fn list(d: &Daemon, options: ListOptions) -> Result<Vec<u8>> {
    let filters = &options.filters;
    list::check_filters(filters)?;
    let since = created_of(d, filters, "since")?;
    let before = created_of(d, filters, "before")?;
    let widened = options.all || options.limit.is_some() || filters.has("status");
    let is_wanted = |record: &Record| {
        (widened || record.state.is_running())
            && since.is_none_or(|since| record.created > since)
            && before.is_none_or(|before| record.created < before)
            && list::matches(record, filters, |image| descends(d, record, image))
    };
    let mut lines = Lines { d, options: &options, link_names: HashMap::new(), images: HashMap::new() };
    let mut chosen = Vec::new();
    for container in d.containers() {
        let record = container.view();
        for (other, alias) in d.linked(&record) {
            let names = lines.link_names.entry(other.id().to_owned()).or_default();
            names.push(format!("/{}/{alias}", record.name));
        }
        if is_wanted(&record) {
            chosen.push((std::cmp::Reverse(record.created), container.clone()));
        }
    }
    // The sort is stable, so containers with the same creation time stay in ID order.
    chosen.sort_by_key(|(created, _)| *created);
    chosen.truncate(options.limit.unwrap_or(usize::MAX));
    let mut text = Vec::with_capacity(chosen.len() * USUAL_LINE);
    text.push(b'[');
    for (_, container) in chosen {
        // Measure with a copy of the record, because measuring is too slow to do while holding the original.
        let copy = options.size.then(|| Record::clone(&container.view()));
        let sizes = copy.map(|copy| d.sizes(&copy)).transpose()?;
        let record = container.view();
        // The container may have changed since it was chosen.
        if is_wanted(&record) {
            text.extend((text.len() > 1).then_some(b','));
            lines.write(&mut text, &record, sizes).map_err(|error| Error::from_error(&error))?;
        }
    }
    text.extend(b"]\n");
    Ok(text)
}

fn created_of(d: &Daemon, filters: &Filters, key: &str) -> Result<Option<i64>> {
    match filters.values(key).next() {
        Some(name) => Ok(Some(d.container(name)?.view().created)),
        None => Ok(None),
    }
}

/// Whether `name` refers to the container's image or to one of its local ancestors.
fn descends(d: &Daemon, record: &Record, name: &str) -> bool {
    let Ok(wanted) = d.image_store().lookup(name) else { return false };
    let own = record.image_id.parse().ok().and_then(|id| d.image_store().image(&id));
    let mut ancestors = std::iter::successors(own, |image| d.image_store().image(&image.parent?));
    ancestors.any(|image| image.id == wanted.id)
}

/// The state that all entries of one container listing share.
struct Lines<'a> {
    d: &'a Daemon,
    options: &'a ListOptions,
    /// The additional names that links give each container, by container ID.
    link_names: HashMap<String, Vec<String>>,
    /// A cache of the current ID for each image name.
    images: HashMap<String, Option<String>>,
}

impl Lines<'_> {
    fn write(
        &mut self,
        text: &mut Vec<u8>,
        record: &Record,
        sizes: Option<(u64, u64)>,
    ) -> serde_json::Result<()> {
        let mut names = self.link_names.remove(&record.id).unwrap_or_default();
        names.push(format!("/{}", record.name));
        names.sort_unstable();
        let shown =
            |settings: &EndpointSettings| EndpointSettings { aliases: None, links: None, ..settings.clone() };
        let networks: BTreeMap<_, _> = record.networks.iter().map(|(name, it)| (name, shown(it))).collect();
        let mounts: Vec<_> = record.mounts.iter().filter(|m| !m.hidden).map(Mounted::shown).collect();
        let host = HostConfig {
            annotations: if self.options.annotations { record.host.annotations.as_ref() } else { None },
            network_mode: &record.host.network_mode,
        };
        let mut serializer = serde_json::Serializer::new(text);
        let mut line = serializer.serialize_map(None)?;
        line.serialize_entry("Command", &list::command(record))?;
        line.serialize_entry("Created", &(record.created / 1_000_000_000))?;
        line.serialize_entry("HostConfig", &host)?;
        line.serialize_entry("Id", &record.id)?;
        line.serialize_entry("Image", self.shown_image(record))?;
        line.serialize_entry("ImageID", &record.image_id)?;
        line.serialize_entry("Labels", record.config.labels.as_ref().unwrap_or(&BTreeMap::new()))?;
        line.serialize_entry("Mounts", &mounts)?;
        line.serialize_entry("Names", &names)?;
        line.serialize_entry("NetworkSettings", &BTreeMap::from([("Networks", networks)]))?;
        line.serialize_entry("Ports", &list::ports(record))?;
        if let Some((own, with_image)) = sizes {
            line.serialize_entry("SizeRootFs", &with_image)?;
            if own > 0 {
                line.serialize_entry("SizeRw", &own)?;
            }
        }
        line.serialize_entry("State", record.state.status())?;
        line.serialize_entry("Status", &list::status_text(&record.state, clock::now()))?;
        line.end()
    }

    /// Returns the name of the container's image. If that name no longer refers to the same image, returns the image's
    /// ID instead.
    fn shown_image<'r>(&mut self, record: &'r Record) -> &'r str {
        let name = &record.config.image;
        let store = self.d.image_store();
        let look_up = || store.lookup(name).ok().map(|image| image.id.to_string());
        let meant = self.images.entry(name.clone()).or_insert_with(look_up);
        if meant.as_ref() == Some(&record.image_id) { name } else { &record.image_id }
    }
}

#[derive(serde::Serialize)]
#[serde(rename_all = "PascalCase")]
struct HostConfig<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    annotations: Option<&'a BTreeMap<String, String>>,
    network_mode: &'a str,
}
