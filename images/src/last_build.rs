//! Recognises a build that would only repeat the last one.
//!
//! Like cargo, it compares files by their metadata and does not read them. The running program is an input too, since
//! it contains the code that assembles a release.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use hostos_api::manifest::Manifest;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{Options, Release, sign};

/// The record of the last build, and the inputs of the current one.
pub(crate) struct LastBuild {
    file: PathBuf,
    inputs: String,
    output: PathBuf,
}

#[derive(Deserialize, Serialize)]
struct Record {
    inputs: String,
    output: String,
    manifest: Manifest,
    components: Vec<(String, u64)>,
}

impl LastBuild {
    /// Records the current state of the build's inputs. `settings` describes the inputs that `options` does not cover.
    pub(crate) fn new(file: PathBuf, options: &Options, settings: &str) -> Self {
        let mut paths = vec![
            options.workspace().join("Cargo.lock"),
            options.workspace().join("LICENSE"),
            options.recipes.join("modules"),
            options.recipes.join("rootfs"),
            options.programs.stage1.clone(),
            options.programs.hostbox.clone(),
            options.signing_key.clone(),
            options.signing_key.with_extension(sign::SPARE_PUBLIC),
        ];
        paths.extend(options.programs.engine_shim.clone());
        paths.extend(std::env::current_exe());
        let files: Vec<String> = paths.iter().map(|path| fingerprint(path)).collect();
        Self { file, inputs: format!("{options:?} {settings} {files:?}"), output: options.output.clone() }
    }

    /// Returns the release from the last build if neither that release nor any input has changed since.
    pub(crate) fn unchanged_release(&self) -> Option<Release> {
        let record: Record = serde_json::from_slice(&fs::read(&self.file).ok()?).ok()?;
        if record.inputs != self.inputs || record.output != fingerprint(&self.output) {
            return None;
        }
        Some(Release { dir: self.output.clone(), manifest: record.manifest, components: record.components })
    }

    pub(crate) fn record(self, release: &Release) -> io::Result<()> {
        let record = Record {
            inputs: self.inputs,
            output: fingerprint(&self.output),
            manifest: release.manifest.clone(),
            components: release.components.clone(),
        };
        fs::write(self.file, serde_json::to_vec(&record)?)
    }
}

/// A digest of the names, sizes, modes and modification times of a file, or of all files below a directory.
pub(crate) fn fingerprint(path: &Path) -> String {
    let mut digest = Sha256::new();
    let mut pending = Vec::from_iter(path.canonicalize());
    while let Some(path) = pending.pop() {
        let Ok(metadata) = fs::symlink_metadata(&path) else { continue };
        if metadata.is_dir() {
            let Ok(entries) = fs::read_dir(&path) else { continue };
            pending.extend(entries.flatten().map(|entry| entry.path()));
            pending.sort();
        } else {
            digest.update(format!(
                "{path:?} {} {} {:?}\n",
                metadata.len(),
                metadata.mode(),
                metadata.modified()
            ));
        }
    }
    hex::encode(digest.finalize())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::release::tests::{assembled, kernel, options};

    #[test]
    fn a_release_is_reused_until_it_or_an_input_changes() {
        let dir = tempfile::tempdir().unwrap();
        let options = options(dir.path(), &dir.path().join("key.pem"), &["etc/passwd"]);
        let release = assembled(&options, kernel()).unwrap();
        let last = |options: &Options, lists: &str| LastBuild::new(dir.path().join("record"), options, lists);
        for changed in [
            options.programs.hostbox.clone(),
            options.programs.stage1.clone(),
            options.programs.engine_shim.clone().unwrap(),
            options.recipes.join("rootfs/etc/passwd"),
            options.recipes.join("rootfs/etc/new"),
            options.signing_key.clone(),
            dir.path().join("key.spare.pub"),
            options.output.join("vmlinuz"),
        ] {
            last(&options, "lists").record(&release).unwrap();
            assert_eq!(last(&options, "lists").unchanged_release().unwrap().manifest, release.manifest);
            assert!(last(&options, "newer lists").unchanged_release().is_none());
            assert!(last(&Options { date: 1, ..options.clone() }, "lists").unchanged_release().is_none());
            fs::write(&changed, "something else").unwrap();
            assert!(last(&options, "lists").unchanged_release().is_none(), "{}", changed.display());
        }
    }
}
