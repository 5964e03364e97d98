//! Rewrites a `docker save` archive without the layers that the receiving engine already has.
//!
//! Such a layer becomes an empty file, named by its digest. Our engine and Docker's classic store check whether they
//! have a layer before they read its file, and verify the digest of every layer that they do read. So if a layer is
//! omitted by mistake, the load fails but damages nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Seek as _, Write};
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use swarm_api::images::short_name;

const MANIFEST: &str = "manifest.json";
const MAX_JSON: u64 = 8 << 20;

/// A byte range of a file. Several threads can read ranges of the same file at once.
#[derive(Clone, Copy)]
pub(super) struct Extent<'a> {
    file: &'a File,
    start: u64,
    pub(super) size: u64,
}

/// An archive of `docker save`, with the start and the size of each member.
pub(super) struct Saved {
    file: File,
    size: u64,
    members: BTreeMap<PathBuf, (u64, u64)>,
}

/// The parts of an archive that one receiver gets.
pub(super) struct Selection<'a> {
    manifest: Vec<Value>,
    members: BTreeMap<String, Extent<'a>>,
    /// How many layers are left out.
    pub(super) omitted: usize,
}

impl Saved {
    pub(super) fn index(mut file: File) -> io::Result<Self> {
        let mut members = BTreeMap::new();
        let mut links = Vec::new();
        file.rewind()?;
        for entry in tar::Archive::new(&file).entries_with_seek()? {
            let entry = entry?;
            let name = clean(&entry.path()?);
            // Docker before 25 stores a repeated layer as a link.
            match entry.link_name()? {
                Some(target) if entry.header().entry_type().is_symlink() => {
                    links.push((clean(&name.join("..").join(target)), name));
                }
                Some(target) => links.push((clean(&target), name)),
                None => members.extend([(name, (entry.raw_file_position(), entry.size()))]),
            }
        }
        for (target, name) in links {
            if let Some(&place) = members.get(&target) {
                members.insert(name, place);
            }
        }
        Ok(Self { size: file.metadata()?.len(), file, members })
    }

    pub(super) fn whole(&self) -> Extent<'_> {
        Extent { file: &self.file, start: 0, size: self.size }
    }

    /// Selects the parts that a receiver lacks. `present` has the digests of the receiver's layers. Returns `None` if
    /// nothing can be omitted, or the layout is unknown.
    pub(super) fn select(&self, present: &BTreeSet<String>) -> Option<Selection<'_>> {
        let mut manifest = Vec::new();
        let mut members = BTreeMap::new();
        let mut omitted = BTreeSet::new();
        for image in self.json(MANIFEST)?.as_array()? {
            let config = image["Config"].as_str()?;
            members.insert(config.to_owned(), self.member(config)?);
            let mut layers = Vec::new();
            for (index, digest) in self.json(config)?["rootfs"]["diff_ids"].as_array()?.iter().enumerate() {
                let digest = digest.as_str()?;
                let mut name = image["Layers"][index].as_str()?.to_owned();
                let mut content = self.member(&name)?;
                if present.contains(digest) {
                    name = format!("blobs/{}", digest.replace(':', "/"));
                    content.size = 0;
                    omitted.insert(name.clone());
                }
                members.insert(name.clone(), content);
                layers.push(name);
            }
            let mut image = image.clone();
            image["Layers"] = json!(layers);
            manifest.push(image);
        }
        (!omitted.is_empty()).then_some(Selection { manifest, members, omitted: omitted.len() })
    }

    /// Returns the id of the archive's image with this name and architecture.
    pub(super) fn id_of(&self, name: &str, architecture: &str) -> Option<String> {
        let manifest = self.json(MANIFEST)?;
        let has_name = |image: &&Value| {
            let mut tags = image["RepoTags"].as_array().into_iter().flatten().filter_map(Value::as_str);
            tags.any(|tag| short_name(tag) == short_name(name))
        };
        let mut configs = manifest.as_array()?.iter().filter(has_name).filter_map(|it| it["Config"].as_str());
        let config =
            configs.find(|config| self.json(config).is_some_and(|it| it["architecture"] == architecture))?;
        let mut bytes = Vec::new();
        self.member(config)?.take(MAX_JSON).read_to_end(&mut bytes).ok()?;
        Some(format!("sha256:{}", hex::encode(Sha256::digest(bytes))))
    }

    fn member(&self, name: &str) -> Option<Extent<'_>> {
        let &(start, size) = self.members.get(&clean(Path::new(name)))?;
        Some(Extent { file: &self.file, start, size })
    }

    fn json(&self, name: &str) -> Option<Value> {
        serde_json::from_reader(io::BufReader::new(self.member(name)?.take(MAX_JSON))).ok()
    }
}

impl Selection<'_> {
    /// Returns the size of the selected layers and configurations, in bytes.
    pub(super) fn size(&self) -> u64 {
        self.members.values().map(|member| member.size).sum()
    }

    pub(super) fn write(&self, output: impl Write) -> io::Result<()> {
        let mut archive = tar::Builder::new(output);
        for (name, member) in &self.members {
            archive.append_data(&mut header(member.size), name, *member)?;
        }
        let manifest = serde_json::to_vec(&self.manifest)?;
        archive.append_data(&mut header(manifest.len() as u64), MANIFEST, manifest.as_slice())?;
        archive.finish()
    }
}

impl Read for Extent<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = buffer.len().min(self.size.try_into().unwrap_or(usize::MAX));
        let count = self.file.read_at(&mut buffer[..wanted], self.start)?;
        self.start += count as u64;
        self.size -= count as u64;
        Ok(count)
    }
}

fn header(size: u64) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Regular);
    header.set_size(size);
    header.set_mode(0o644);
    header
}

fn clean(path: &Path) -> PathBuf {
    let mut clean = PathBuf::new();
    for component in path.components() {
        if let Component::Normal(name) = component {
            clean.push(name);
        } else if component == Component::ParentDir {
            clean.pop();
        }
    }
    clean
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_of_an_old_docker_loses_only_the_layers_that_the_receiver_has() {
        let mut archive = tar::Builder::new(tempfile::tempfile().unwrap());
        let mut link = header(0);
        link.set_entry_type(tar::EntryType::Symlink);
        archive.append_link(&mut link, "3/layer.tar", "../2/layer.tar").unwrap();
        for (name, text) in [
            ("1/layer.tar", "base"),
            ("2/layer.tar", "new"),
            ("c.json", r#"{"architecture":"arm64","rootfs":{"diff_ids":["sha256:a","sha256:b"]}}"#),
            (
                MANIFEST,
                r#"[{"Config":"c.json","RepoTags":["web:1"],"Layers":["1/layer.tar","3/layer.tar"]}]"#,
            ),
        ] {
            archive.append_data(&mut header(text.len() as u64), name, text.as_bytes()).unwrap();
        }
        let saved = Saved::index(archive.into_inner().unwrap()).unwrap();
        let config = io::read_to_string(saved.member("c.json").unwrap()).unwrap();
        let id = format!("sha256:{}", hex::encode(Sha256::digest(config)));
        assert_eq!([saved.id_of("library/web:1", "arm64"), saved.id_of("web", "arm64")], [Some(id), None]);
        assert!(saved.select(&["sha256:other".into()].into()).is_none());

        let output = tempfile::tempfile().unwrap();
        saved.select(&["sha256:a".into()].into()).unwrap().write(&output).unwrap();
        let sent = Saved::index(output).unwrap();
        let layers = ["blobs/sha256/a", "3/layer.tar"];
        assert_eq!(
            sent.json(MANIFEST).unwrap(),
            json!([{"Config": "c.json", "RepoTags": ["web:1"], "Layers": layers}])
        );
        assert_eq!(layers.map(|name| io::read_to_string(sent.member(name).unwrap()).unwrap()), ["", "new"]);
        assert_eq!(sent.members.len(), 4);
    }
}
