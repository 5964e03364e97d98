//! Implements `docker save`. Like Docker 25 and later, it writes an OCI layout plus Docker's `manifest.json` and
//! `repositories`, which every Docker version can read.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::Write;
use std::sync::Arc;

use serde_json::{Value, json};

use super::oci::blob_path;
use crate::archive::{Entry, Kind, Writer};
use crate::config::unix_seconds;
use crate::digest::{DiffId, Digest, ImageId};
use crate::error::{ImageError, Result};
use crate::reference::Reference;
use crate::store::{Image, LayerHold, Store};

/// One image to be written, with the names to write for it.
pub struct SaveItem {
    image: Arc<Image>,
    references: BTreeSet<Reference>,
    /// Guards that keep the layers in the store, because the image may be removed while it is being written.
    _layers: Vec<LayerHold>,
    omitted: Vec<DiffId>,
}

impl SaveItem {
    /// Leaves the files of these layers out of the archive, because its receiver has them.
    pub fn omit_layers(&mut self, layers: &[DiffId]) {
        self.omitted.extend(layers);
    }
}

impl Store {
    /// Resolves each of `names` to the images to save. A name may be a repository (all its tags are saved), a
    /// reference, or an ID (the image is saved without names).
    ///
    /// This step is separate from [`Store::save`], so that a bad name can be reported as an HTTP error status before
    /// the archive starts streaming.
    pub fn plan_save(&self, names: &[String]) -> Result<Vec<SaveItem>> {
        let mut order: Vec<ImageId> = Vec::new();
        let mut found: HashMap<ImageId, SaveItem> = HashMap::new();
        let lease = self.lease();
        for name in names {
            for (image, reference) in lease.named(name)? {
                if !found.contains_key(&image.id) {
                    order.push(image.id);
                }
                let id = image.id;
                let item = found.entry(id).or_insert_with(|| {
                    let layers =
                        image.config.rootfs.diff_ids.iter().filter_map(|layer| self.hold_layer(layer));
                    SaveItem {
                        _layers: layers.collect(),
                        image,
                        references: BTreeSet::new(),
                        omitted: Vec::new(),
                    }
                });
                item.references.extend(reference);
            }
        }
        Ok(order.iter().filter_map(|id| found.remove(id)).collect())
    }

    fn named(&self, name: &str) -> Result<Vec<(Arc<Image>, Option<Reference>)>> {
        if let Ok(reference) = Reference::parse(name) {
            let matching: Vec<_> = self
                .references()
                .into_iter()
                .filter(|(known, _)| match reference.is_name_only() {
                    true => known.name() == reference.name() && known.tag().is_some(),
                    false => *known == reference,
                })
                .filter_map(|(known, id)| Some((self.image(&id)?, known.tag().is_some().then_some(known))))
                .collect();
            if !matching.is_empty() {
                return Ok(matching);
            }
        }
        // For a name without a tag or digest, the error quotes the name exactly as given.
        let is_bare = Reference::parse(name).map_or(true, |reference| reference.is_name_only());
        let found = self.lookup(name).map_err(|error| match error {
            ImageError::NoSuchImage(_) if is_bare => ImageError::NoSuchImage(name.to_owned()),
            ImageError::NoSuchImage(_) => ImageError::NotFound("reference does not exist".into()),
            other => other,
        })?;
        Ok(vec![(found, None)])
    }

    /// Writes the archive.
    pub fn save(&self, items: &[SaveItem], out: &mut impl Write) -> Result<()> {
        let written = items.iter().flat_map(|item| &item.omitted).copied().collect();
        let mut saver = Saver { store: self, out: Writer::new(out), written };
        let mut index = Vec::new();
        let mut manifest = Vec::new();
        let mut repositories: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
        for SaveItem { image, references, .. } in items {
            let descriptor = saver.image(image)?;
            let layers = &image.config.rootfs.diff_ids;
            for reference in references {
                let tag = reference.tag().unwrap_or_default();
                let mut named = descriptor.clone();
                named["annotations"] = json!({
                    "io.containerd.image.name": reference.canonical(),
                    "org.opencontainers.image.ref.name": tag,
                });
                index.push(named);
                if let Some(last) = layers.last() {
                    let tags = repositories.entry(reference.familiar_name()).or_default();
                    tags.insert(tag.to_owned(), last.hex());
                }
            }
            if references.is_empty() {
                index.push(descriptor);
            }
            let tags: Vec<String> = references.iter().map(ToString::to_string).collect();
            let mut item = json!({
                "Config": blob_path(&image.id),
                "RepoTags": Some(tags).filter(|tags| !tags.is_empty()),
                "Layers": layers.iter().map(blob_path).collect::<Vec<_>>(),
            });
            if let Some(parent) = image.parent.filter(|id| items.iter().any(|item| item.image.id == *id)) {
                item["Parent"] = parent.to_string().into();
            }
            manifest.push(item);
        }
        saver.file("index.json", &line(&layout(INDEX, "manifests", index)), 0)?;
        saver.file("manifest.json", &line(&json!(manifest)), 0)?;
        saver.file("oci-layout", br#"{"imageLayoutVersion": "1.0.0"}"#, 0)?;
        if !repositories.is_empty() {
            saver.file("repositories", &line(&json!(repositories)), 0)?;
        }
        saver.out.finish().map_err(ImageError::stream("could not write the archive"))?;
        Ok(())
    }
}

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

fn layout(media_type: &str, key: &str, content: Vec<Value>) -> Value {
    json!({ "schemaVersion": 2, "mediaType": media_type, key: content })
}

fn descriptor(media_type: &str, digest: &Digest, size: u64) -> Value {
    json!({ "mediaType": media_type, "digest": digest.to_string(), "size": size })
}

struct Saver<'a, W: Write> {
    store: &'a Store,
    out: Writer<W>,
    /// The blobs that are already in the archive, or are left out of it.
    written: BTreeSet<Digest>,
}

impl<W: Write> Saver<'_, W> {
    /// Writes an image's blobs, and returns the descriptor of its manifest.
    fn image(&mut self, image: &Image) -> Result<Value> {
        let time = unix_seconds(&image.config.created).max(0);
        let mut layers = Vec::new();
        for diff_id in &image.config.rootfs.diff_ids {
            layers.push(self.layer(diff_id, time)?);
        }
        let config = "application/vnd.oci.image.config.v1+json";
        let mut manifest = layout(MANIFEST, "layers", layers);
        manifest["config"] = descriptor(config, &image.id, image.raw.len() as u64);
        let manifest = manifest.to_string().into_bytes();
        let digest = Digest::of(&manifest);
        for (digest, content) in [(&image.id, &image.raw), (&digest, &manifest)] {
            if self.written.insert(*digest) {
                self.file(&blob_path(digest).to_string_lossy(), content, time)?;
            }
        }
        Ok(descriptor(MANIFEST, &digest, manifest.len() as u64))
    }

    fn layer(&mut self, diff_id: &DiffId, time: i64) -> Result<Value> {
        let layer = self.store.layer(diff_id);
        let layer = layer.ok_or_else(|| ImageError::NotFound(format!("layer {diff_id} is missing")))?;
        if self.written.insert(*diff_id) {
            let mut entry = file(&blob_path(diff_id).to_string_lossy(), time);
            entry.size = layer.tar_size;
            self.out.entry(&entry).map_err(ImageError::stream("could not write the archive"))?;
            self.store.write_layer_tar(&layer, &mut self.out)?;
        }
        Ok(descriptor("application/vnd.oci.image.layer.v1.tar", diff_id, layer.tar_size))
    }

    fn file(&mut self, name: &str, content: &[u8], time: i64) -> Result<()> {
        let written = self.out.file(&file(name, time), content);
        written.map_err(ImageError::stream("could not write the archive"))
    }
}

fn file(name: &str, time: i64) -> Entry {
    let mut entry = Entry::new(name, Kind::File, 0o644);
    entry.mtime = time;
    entry
}

fn line(value: &Value) -> Vec<u8> {
    let mut bytes = value.to_string().into_bytes();
    bytes.push(b'\n');
    bytes
}
