//! OCI image layouts inside archives, and the Docker and OCI media types.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::load::Parts;
use crate::digest::{Digest, ImageId};
use crate::error::{ImageError, Result};
use crate::event::Sink;
use crate::go_json;
use crate::platform::Platform;
use crate::reference::Reference;
use crate::store::Store;

pub(crate) const LAYER_GZIP: &str = "application/vnd.docker.image.rootfs.diff.tar.gzip";

#[derive(Deserialize)]
struct Index {
    #[serde(default)]
    manifests: Vec<Descriptor>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Descriptor {
    #[serde(default)]
    media_type: String,
    digest: Digest,
    #[serde(default)]
    annotations: std::collections::BTreeMap<String, String>,
    #[serde(default)]
    platform: Option<Platform>,
}

#[derive(Deserialize)]
struct Manifest {
    config: Descriptor,
    #[serde(default)]
    layers: Vec<Descriptor>,
}

impl Manifest {
    /// Whether this describes an artifact, such as a signature or an SBOM, instead of an image.
    fn is_artifact(&self) -> bool {
        let config = &self.config.media_type;
        let is_foreign = |layer: &Descriptor| layer.media_type.ends_with("json");
        (config.starts_with("application/vnd.") && !config.contains(".image."))
            || self.layers.iter().any(is_foreign)
    }
}

impl Store {
    pub(super) fn load_layout(&self, parts: &Parts, quiet: bool, sink: &dyn Sink) -> Result<Vec<ImageId>> {
        let index: Index = read(parts, Path::new("index.json"))?;
        let mut loaded = Vec::new();
        let mut known = BTreeSet::new();
        for descriptor in fitting(&index.manifests, parts.platform.as_ref()) {
            let names = names_of(descriptor);
            // If several platforms share a name, load only the first, which is the best match.
            if !names.is_empty() && !known.insert(names.clone()) {
                continue;
            }
            if let Some(id) = self.load_manifest(descriptor, parts, quiet, sink, 0)? {
                self.tag_loaded(&id, &names, parts, sink)?;
                loaded.push(id);
            }
        }
        if loaded.is_empty() {
            return Err(parts.none_fits());
        }
        Ok(loaded)
    }

    fn load_manifest(
        &self,
        descriptor: &Descriptor,
        parts: &Parts,
        quiet: bool,
        sink: &dyn Sink,
        depth: u32,
    ) -> Result<Option<ImageId>> {
        if depth > 4 {
            return Ok(None);
        }
        let path = blob_path(&descriptor.digest);
        if descriptor.media_type.ends_with("index.v1+json")
            || descriptor.media_type.ends_with("manifest.list.v2+json")
        {
            let nested: Index = read(parts, &path)?;
            for descriptor in fitting(&nested.manifests, parts.platform.as_ref()) {
                if let Some(id) = self.load_manifest(descriptor, parts, quiet, sink, depth + 1)? {
                    return Ok(Some(id));
                }
            }
            return Ok(None);
        }
        let manifest: Manifest = read(parts, &path)?;
        let config = blob_path(&manifest.config.digest);
        if manifest.is_artifact() || !parts.is_wanted(&config) {
            return Ok(None);
        }
        let config = parts.json_of(&config)?;
        let layers: Vec<PathBuf> = manifest.layers.iter().map(|layer| blob_path(&layer.digest)).collect();
        self.add_loaded(config, &layers, parts, quiet, sink).map(Some)
    }
}

/// Returns the descriptors that can run on `platform` (by default this machine), best first. Images for an older
/// compatible architecture are included only if there is no native image.
fn fitting<'a>(descriptors: &'a [Descriptor], platform: Option<&Platform>) -> Vec<&'a Descriptor> {
    let here = platform.cloned().unwrap_or_else(Platform::best_here);
    let rank = |descriptor: &Descriptor| match &descriptor.platform {
        Some(platform) => here.rank(platform),
        None => Some(usize::MAX),
    };
    let mut fitting: Vec<_> = descriptors.iter().filter_map(|one| Some((rank(one)?, one))).collect();
    let is_own = |one: &Descriptor| one.platform.as_ref().is_none_or(|p| p.architecture == here.architecture);
    if fitting.iter().any(|(_, one)| is_own(one)) {
        fitting.retain(|(_, one)| is_own(one));
    }
    fitting.sort_by_key(|(rank, _)| *rank);
    fitting.into_iter().map(|(_, one)| one).collect()
}

fn names_of(descriptor: &Descriptor) -> Vec<String> {
    let annotation = |key: &str| descriptor.annotations.get(key);
    let full = annotation("io.containerd.image.name");
    let short = annotation("org.opencontainers.image.ref.name").filter(|name| name.contains(['/', ':']));
    full.or(short).filter(|name| Reference::parse(name).is_ok()).cloned().into_iter().collect()
}

fn read<T: serde::de::DeserializeOwned>(parts: &Parts, path: &Path) -> Result<T> {
    let bytes = parts.json_of(path)?;
    if let Some(digest) = blob_digest(path) {
        let found = Digest::of(bytes);
        if found != digest {
            let what = path.display().to_string();
            return Err(ImageError::Mismatch { what, expected: digest, found });
        }
    }
    go_json::read(bytes).map_err(|error| {
        ImageError::Invalid(format!("{} of the archive cannot be read: {error}", path.display()))
    })
}

pub(super) fn blob_path(digest: &Digest) -> PathBuf {
    Path::new("blobs/sha256").join(digest.hex())
}

/// Parses the digest in an archive member's name.
pub(super) fn blob_digest(name: &Path) -> Option<Digest> {
    let hex = name.strip_prefix("blobs/sha256").ok()?.to_str()?;
    Digest::from_hex(hex).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_gives_the_image_that_suits_best() {
        let here = Platform::here();
        let index = |platforms: &[&str]| -> Vec<Descriptor> {
            let one = |platform: &&str| Descriptor {
                media_type: String::new(),
                digest: Digest::of(platform.as_bytes()),
                annotations: Default::default(),
                platform: (!platform.is_empty()).then(|| Platform::parse(platform).expect("fine")),
            };
            platforms.iter().map(one).collect()
        };
        let own = here.to_string();
        let chosen = |platforms: &[&str]| -> Vec<String> {
            let index = index(platforms);
            let shown = |one: &Descriptor| one.platform.as_ref().map(ToString::to_string).unwrap_or_default();
            fitting(&index, None).into_iter().map(shown).collect()
        };
        assert_eq!(chosen(&["linux/386", "", &own, "linux/s390x"]), [own.as_str(), ""]);
        assert_eq!(chosen(&["linux/s390x"]), Vec::<String>::new());
        if here.architecture == "amd64" {
            assert_eq!(chosen(&["linux/386"]), ["linux/386"]);
        }
    }
}
