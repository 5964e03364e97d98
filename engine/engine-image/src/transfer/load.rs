//! Implements `docker load` for `docker save` archives (with `manifest.json`) and OCI layouts.
//!
//! The stream is read once. Layers are unpacked as they arrive, and held until the manifest at the end assigns them to
//! images. Layers that no image uses are then removed.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io::{BufRead, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::oci;
use crate::archive::{self, Kind, NoWatch, Reader};
use crate::config::ImageConfig;
use crate::digest::{Digest, ImageId};
use crate::dirfd;
use crate::error::{ImageError, NO_TAR, Result};
use crate::event::{Event, Sink};
use crate::go_json;
use crate::platform::Platform;
use crate::reference::Reference;
use crate::store::{LayerHold, Store};

/// The maximum size of one JSON member.
const LARGEST_JSON: u64 = 8 << 20;
/// The maximum total size of all JSON members.
const LARGEST_SUM: usize = 64 << 20;
/// How many digits of an id `docker images` shows.
const SHORT_ID: usize = 12;

/// The members of the archive that have been read so far.
#[derive(Default)]
pub(super) struct Parts {
    /// JSON members by cleaned name.
    pub json: HashMap<PathBuf, Vec<u8>>,
    /// Layers by cleaned name.
    pub layers: HashMap<PathBuf, LayerHold>,
    /// The errors of blobs that could not be unpacked. An error matters only if the blob turns out to be an image's
    /// layer rather than an attachment.
    failures: RefCell<HashMap<PathBuf, ImageError>>,
    /// The archive's links, which old archives use for a repeated layer.
    pub links: HashMap<PathBuf, PathBuf>,
    /// The platform to load. Images for other platforms are skipped.
    pub platform: Option<Platform>,
    /// The protected names; see [`Store::load_protecting`].
    protected: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ManifestItem {
    config: PathBuf,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    #[serde(default)]
    layers: Option<Vec<PathBuf>>,
    #[serde(default)]
    parent: Option<String>,
}

impl Store {
    /// Loads every image in an archive. Reports a progress bar per layer unless `quiet` is set, and then `Loaded image:
    /// …`.
    pub fn load(&self, archive: impl BufRead + Send, quiet: bool, sink: &dyn Sink) -> Result<Vec<ImageId>> {
        self.load_for(archive, None, quiet, sink)
    }

    /// Works like [`Store::load`], but loads only the images of one platform. Fails if the archive has none.
    pub fn load_for(
        &self,
        archive: impl BufRead + Send,
        platform: Option<Platform>,
        quiet: bool,
        sink: &dyn Sink,
    ) -> Result<Vec<ImageId>> {
        self.load_protecting(archive, platform, None, quiet, sink)
    }

    /// Works like [`Store::load_for`]. If `protected` is given, the archive is treated as untrusted, and may not assign
    /// an image name in any of these cases:
    ///
    /// - The name's last component is listed in `protected`. An element `COMPONENT=USER` names what uses it.
    /// - `protected` has elements that end with a slash, and the name's first component is none of them.
    /// - The name looks like a digest or an ID.
    /// - The name currently refers to an image that was pulled from the name's registry.
    pub fn load_protecting(
        &self,
        archive: impl BufRead + Send,
        platform: Option<Platform>,
        protected: Option<Vec<String>>,
        quiet: bool,
        sink: &dyn Sink,
    ) -> Result<Vec<ImageId>> {
        let (_, archive) = archive::decompress(archive).map_err(ImageError::stream(NO_TAR))?;
        let mut parts = Parts { platform, protected, ..Parts::default() };
        let mut reader = Reader::new(archive, NoWatch);
        let failed = || ImageError::stream(NO_TAR);
        let mut sum = 0;
        while let Some(entry) = reader.next_entry().map_err(failed())? {
            let name = dirfd::clean(Path::new(std::ffi::OsStr::from_bytes(&entry.path)));
            match entry.kind {
                Kind::Symlink => {
                    let target = Path::new(std::ffi::OsStr::from_bytes(&entry.link));
                    let target = dirfd::clean(&name.parent().unwrap_or(Path::new("")).join(target));
                    parts.links.insert(name, target);
                }
                Kind::HardLink => {
                    let target = dirfd::clean(Path::new(std::ffi::OsStr::from_bytes(&entry.link)));
                    parts.links.insert(name, target);
                }
                Kind::File => self.take_member(name, &mut reader, &mut parts, &mut sum)?,
                _ => {}
            }
        }
        reader.finish().map_err(failed())?;
        self.assemble_images(&parts, quiet, sink)
    }

    fn take_member<R: BufRead + Send>(
        &self,
        name: PathBuf,
        reader: &mut Reader<R, NoWatch>,
        parts: &mut Parts,
        sum: &mut usize,
    ) -> Result<()> {
        let size = reader.content_left();
        if let Some(hold) = oci::blob_digest(&name).and_then(|digest| self.hold_layer(&digest)) {
            parts.layers.insert(name, hold);
            return Ok(());
        }
        let mut content = reader.content_stream();
        let failed = || ImageError::stream(NO_TAR);
        let start = content.fill_buf().map_err(failed())?;
        if looks_like_json(&name, start, size) {
            let mut bytes = Vec::new();
            content.read_to_end(&mut bytes).map_err(failed())?;
            *sum += bytes.len();
            if *sum > LARGEST_SUM {
                return Err(ImageError::Invalid("the archive's descriptions are too large".into()));
            }
            parts.json.insert(name, bytes);
        } else if size > 0 && looks_like_layer(&name) {
            let expected = oci::blob_digest(&name);
            match self.take_layer(content, oci::LAYER_GZIP, expected.as_ref(), None) {
                Ok(hold) => drop(parts.layers.insert(name, hold)),
                Err(error) if expected.is_some() => drop(parts.failures.get_mut().insert(name, error)),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn assemble_images(&self, parts: &Parts, quiet: bool, sink: &dyn Sink) -> Result<Vec<ImageId>> {
        if let Some(manifest) = parts.json.get(Path::new("manifest.json")) {
            let mut items: Vec<ManifestItem> = go_json::read(manifest).map_err(|error| {
                ImageError::Invalid(format!("manifest.json of the archive cannot be read: {error}"))
            })?;
            items.retain(|item| parts.is_wanted(&item.config));
            if items.is_empty() && parts.platform.is_some() {
                return Err(parts.none_fits());
            }
            let ids: Vec<_> =
                items.iter().map(|item| self.add_item(item, parts, quiet, sink)).collect::<Result<_>>()?;
            // Set the parents in a second pass, because the manifest may list a parent after its children.
            for (id, item) in ids.iter().zip(&items) {
                if let Some(parent) = item.parent.as_deref().and_then(|parent| parent.parse::<Digest>().ok())
                {
                    self.set_parent(id, &parent)?;
                }
            }
            return Ok(ids);
        }
        if parts.json.contains_key(Path::new("index.json")) {
            return self.load_layout(parts, quiet, sink);
        }
        if parts.json.contains_key(Path::new("repositories")) {
            return Err(ImageError::Invalid(
                "the archive is of Docker before 1.10 (no manifest.json); load and save it once with Docker"
                    .into(),
            ));
        }
        Err(ImageError::Invalid(
            "the archive is not an image: neither manifest.json nor index.json is in it".into(),
        ))
    }

    fn add_item(&self, item: &ManifestItem, parts: &Parts, quiet: bool, sink: &dyn Sink) -> Result<ImageId> {
        let config = parts.json_of(&item.config)?;
        let layers = item.layers.as_deref().unwrap_or_default();
        let id = self.add_loaded(config, layers, parts, quiet, sink)?;
        let tags = item.repo_tags.as_deref().unwrap_or_default();
        self.tag_loaded(&id, tags, parts, sink)?;
        Ok(id)
    }

    /// Adds an image whose configuration and layers have been read from the archive.
    pub(super) fn add_loaded(
        &self,
        config: &[u8],
        layers: &[PathBuf],
        parts: &Parts,
        quiet: bool,
        sink: &dyn Sink,
    ) -> Result<ImageId> {
        let parsed: ImageConfig = go_json::read(config).map_err(|error| {
            ImageError::Invalid(format!("an image's configuration cannot be read: {error}"))
        })?;
        let expected = &parsed.rootfs.diff_ids;
        if expected.len() != layers.len() {
            return Err(ImageError::Invalid(format!(
                "invalid manifest, layers length mismatch: expected {}, got {}",
                expected.len(),
                layers.len()
            )));
        }
        for (at, (expected, name)) in expected.iter().zip(layers).enumerate() {
            let hold = parts.layer_of(name)?;
            if hold.diff_id() != expected {
                return Err(ImageError::Invalid(format!(
                    "invalid diffID for layer {at}: expected \"{expected}\", got \"{}\"",
                    hold.diff_id()
                )));
            }
            if !quiet {
                let size = hold.layer().tar_size;
                let id = Some(expected.short());
                sink.event(Event::Progress { id, status: "Loading layer", current: size, total: size });
            }
        }
        Ok(self.add_image(config.to_vec(), None)?.id)
    }

    fn check_unprotected(&self, id: &ImageId, reference: &Reference, protected: &[String]) -> Result<()> {
        let present = self.resolve(reference);
        if present == Some(*id) {
            return Ok(());
        }
        let name = reference.familiar_name();
        let last_part = name.rsplit('/').next().unwrap_or_default();
        let is_like_id =
            name == "sha256" || (name.len() >= SHORT_ID && name.bytes().all(|it| it.is_ascii_hexdigit()));
        let owned: Vec<&str> = protected.iter().filter_map(|it| it.strip_suffix('/')).collect();
        let first_part = name.split('/').next().unwrap_or_default();
        let digests = present.map(|present| self.digests_of(&present)).unwrap_or_default();
        let reason = if is_like_id || reference.digest().is_some() {
            "which passes for a digest or an id".to_owned()
        } else if let Some(own) = owned.first()
            && !owned.contains(&first_part)
        {
            format!("which is not named after a stack of the credential, as `{own}` and `{own}/NAME` are")
        } else if protected.iter().any(|it| it == last_part) {
            let user = protected.iter().find_map(|it| it.strip_prefix(last_part)?.strip_prefix('='));
            let user = user.unwrap_or("a unit or a container");
            format!("since {user} uses the name `{last_part}` with access to a host")
        } else if digests.iter().any(|digest| digest.starts_with(&format!("{name}@"))) {
            "which this machine has from its registry".to_owned()
        } else {
            return Ok(());
        };
        Err(ImageError::Conflict(format!(
            "the role `deploy` does not allow the tag {reference}, {reason}: that needs the role `admin`"
        )))
    }

    pub(super) fn tag_loaded(
        &self,
        id: &ImageId,
        tags: &[String],
        parts: &Parts,
        sink: &dyn Sink,
    ) -> Result<()> {
        for tag in tags {
            let reference = Reference::parse(tag)?.with_default_tag();
            if let Some(protected) = &parts.protected {
                self.check_unprotected(id, &reference, protected)?;
            }
            if let Some(old) = self.resolve(&reference).filter(|old| old != id) {
                let line = format!(
                    "The image {reference} already exists, renaming the old one with ID {old} to empty string\n"
                );
                sink.event(Event::stream(line));
            }
            self.tag(id, &reference)?;
            sink.event(Event::stream(format!("Loaded image: {reference}\n")));
        }
        if tags.is_empty() {
            sink.event(Event::stream(format!("Loaded image ID: {id}\n")));
        }
        Ok(())
    }
}

impl Parts {
    /// Whether to load the image with this configuration. An unreadable configuration gives true, so that loading
    /// reports the error.
    pub(super) fn is_wanted(&self, config: &Path) -> bool {
        let Some(wanted) = &self.platform else { return true };
        let parsed = self.json_of(config).ok().and_then(|json| go_json::read::<ImageConfig>(json).ok());
        parsed.is_none_or(|config| wanted.runs(&config.platform()))
    }

    pub(super) fn none_fits(&self) -> ImageError {
        ImageError::Invalid(match &self.platform {
            Some(wanted) => format!("no image of the archive fits the platform {wanted}"),
            None => "no image of the archive fits this machine's platform".into(),
        })
    }

    pub(super) fn json_of(&self, name: &Path) -> Result<&[u8]> {
        let name = dirfd::clean(name);
        let found = self.json.get(&name).map(Vec::as_slice);
        found.ok_or_else(|| ImageError::Invalid(format!("{} is missing in the archive", name.display())))
    }

    fn layer_of(&self, name: &Path) -> Result<&LayerHold> {
        let mut name = dirfd::clean(name);
        for _ in 0..8 {
            if let Some(hold) = self.layers.get(&name) {
                return Ok(hold);
            }
            match self.links.get(&name) {
                Some(target) => name.clone_from(target),
                None => break,
            }
        }
        let missing = || ImageError::Invalid(format!("layer {} is missing in the archive", name.display()));
        Err(self.failures.borrow_mut().remove(&name).unwrap_or_else(missing))
    }
}

fn looks_like_json(name: &Path, start: &[u8], size: u64) -> bool {
    let is_tar = start.len() > 262 && &start[257..262] == b"ustar";
    let brace =
        start.iter().find(|byte| !byte.is_ascii_whitespace()).is_some_and(|byte| matches!(byte, b'{' | b'['));
    let named =
        name.extension().is_some_and(|extension| extension == "json") || name.ends_with("repositories");
    size <= LARGEST_JSON && !is_tar && (brace || named)
}

/// Whether an archive member may be a layer, judging by its name. Returns false for metadata files such as `ID/VERSION`
/// and `oci-layout`.
fn looks_like_layer(name: &Path) -> bool {
    oci::blob_digest(name).is_some()
        || name.extension().is_some_and(|extension| extension == "tar" || extension == "gz")
}
