//! Rebuilds a finished release with Debian's newest kernel. Its programs, files, trusted keys and boot loader are
//! unchanged.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use hostos_api::Arch;
use hostos_api::manifest::{FORMAT, MANIFEST_FILE, Manifest, ROOT_OFFSET};

use crate::kernel::{self, Kernel, KernelError};
use crate::module_list::Wanted;
use crate::notices::{self, Notices, Part};
use crate::package::Lists;
use crate::release::{self, Parts};
use crate::squashfs::Packing;
use crate::tree::{Node, Tree};
use crate::{BuildError, Progress, Release, Series, initramfs, revocations, rootfs, series, sign, squashfs};

/// The prefix of the argument that `image publish --version` appends to the kernel command line.
const OTHER_VERSION: &str = " rmachine.version=";

/// Why a release cannot get another kernel.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RebuildError {
    /// A file of the release could not be read.
    #[error("cannot read {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// The release is damaged, or of an incompatible version.
    #[error("the release in {} cannot be rebuilt: {}", .0.display(), .1)]
    Unusable(PathBuf, String),
    /// The new kernel could not be obtained.
    #[error(transparent)]
    Kernel(#[from] KernelError),
}

/// An unpacked release, and the new kernel for it.
pub struct Rebuild {
    parts: Parts,
}

/// A release without its kernel.
struct Original {
    manifest: Manifest,
    files: BTreeMap<String, Vec<u8>>,
    root: Tree,
    date: u32,
    stage1: Vec<u8>,
    arch: Arch,
    wanted: Wanted,
    notices: Notices,
}

impl Rebuild {
    /// Reads the release in `dir`, refreshes the package lists in `cache`, and fetches the newest kernel of `series`,
    /// which defaults to the release's own series. Fails if the lists cannot be refreshed.
    pub fn prepare(
        dir: &Path,
        series: Option<Series>,
        cache: &Path,
        progress: Progress<'_>,
    ) -> Result<Self, RebuildError> {
        let original = Original::read(dir)?;
        let series = series.map_or_else(|| original.manifest.kernel_version.parse(), Ok);
        let series = series.map_err(|reason| RebuildError::Unusable(dir.to_owned(), reason))?;
        let kernel = kernel::take(
            original.manifest.flavor,
            original.arch,
            series,
            Lists::Current,
            &original.wanted,
            cache,
            progress,
        )?;
        Ok(original.with(kernel))
    }

    /// Returns the manifest with the version and flavour of the new release. Its list of files still describes the old
    /// release.
    #[must_use]
    pub fn manifest(&self) -> &Manifest {
        &self.parts.manifest
    }

    /// The notices that the new release will have.
    #[must_use]
    pub fn notices(&self) -> &Notices {
        &self.parts.notices
    }

    /// Fails if Secure Boot may refuse the boot loader, which the new release takes from the old one.
    pub fn check_loader(&self) -> io::Result<()> {
        revocations::check(&self.parts.files)
    }

    /// Replaces `output` with the new release. `key` signs the manifest, and is generated if it is missing.
    pub fn write(self, output: &Path, key: &Path, progress: Progress<'_>) -> Result<Release, BuildError> {
        release::finish(self.parts, output, &sign::load_or_make(key)?, &Packing::default(), progress)
    }
}

impl Original {
    fn read(dir: &Path) -> Result<Self, RebuildError> {
        let unusable = |reason: String| RebuildError::Unusable(dir.to_owned(), reason);
        let read =
            |name: &str| fs::read(dir.join(name)).map_err(|error| RebuildError::Read(dir.join(name), error));
        let manifest: Manifest = serde_json::from_slice(&read(MANIFEST_FILE)?)
            .map_err(|error| unusable(format!("its manifest is not valid: {error}")))?;
        if manifest.format != FORMAT {
            return Err(unusable(format!(
                "it has format {}; use the source of its version",
                manifest.format
            )));
        }
        let arch = manifest.arch_name().parse::<Arch>().map_err(|error| unusable(error.to_string()))?;
        let mut files = BTreeMap::new();
        for (name, expected) in &manifest.files {
            let bytes = read(name)?;
            if name.contains('/') || release::describe(&bytes) != *expected {
                return Err(unusable(format!("{name} differs from the manifest; fetch the release again")));
            }
            files.insert(name.clone(), bytes);
        }
        let too_old = || unusable("it does not list its modules; start from a later release".to_owned());
        let stage1 = initramfs::stage1_of(&files).ok_or_else(too_old)?;
        let packed = files.get(&manifest.initramfs).and_then(|file| file.get(ROOT_OFFSET as usize..));
        let (root, date) = squashfs::read(packed.ok_or_else(too_old)?)
            .map_err(|error| unusable(format!("its root is not valid: {error}")))?;
        let Some(Node::File(list)) = root.get(rootfs::MODULE_LIST) else { return Err(too_old()) };
        let mut wanted = Wanted::default();
        wanted
            .add(&String::from_utf8_lossy(list), rootfs::MODULE_LIST.as_ref(), arch)
            .map_err(KernelError::from)?;
        let notices = match files.get(notices::LIST_FILE) {
            Some(file) => Notices::decode(file)
                .map_err(|error| unusable(format!("its notices are not valid: {error}")))?,
            None => Notices::default(),
        };
        Ok(Self { manifest, files, root, date, stage1, arch, wanted, notices })
    }

    fn with(self, kernel: Kernel) -> Rebuild {
        let Self { mut manifest, files, mut root, date, stage1, notices, .. } = self;
        let mut notices = notices.of_parts(|part| part != Part::Kernel);
        notices.extend(kernel.notices.clone());
        manifest.version = series::with_kernel(&manifest.version, &kernel.stamp);
        manifest.kernel_version.clone_from(&kernel.release);
        manifest.cmdline.truncate(manifest.cmdline.find(OTHER_VERSION).unwrap_or(manifest.cmdline.len()));
        rootfs::set_kernel(&mut root, &kernel, &manifest.version);
        Rebuild { parts: Parts { manifest, files, root, date, stage1, kernel, notices } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::release::tests::{assembled, kernel, module, notice, options};

    fn newer() -> Kernel {
        Kernel {
            release: "6.1.0-next".into(),
            stamp: "6.1.10.1.20270101".into(),
            image: vec![8; 100_000],
            late: vec![module("other")],
            notices: notice(Part::Kernel, "the next linux", &["usr/lib/modules"]),
            ..kernel()
        }
    }

    #[test]
    fn a_release_without_notices_gets_those_of_its_new_kernel() {
        let dir = tempfile::tempdir().unwrap();
        let options = options(dir.path(), &dir.path().join("key.pem"), &["etc/shadow"]);
        let mut old = assembled(&options, kernel()).unwrap();
        old.manifest.files.remove(notices::LIST_FILE).unwrap();
        fs::write(old.dir.join(MANIFEST_FILE), serde_json::to_vec(&old.manifest).unwrap()).unwrap();
        let text = Original::read(&old.dir).unwrap().with(newer()).notices().to_text();
        assert!(text.contains("only its new kernel is listed") && text.contains("Terms of the next linux"));
    }

    #[test]
    fn a_rebuild_has_the_bytes_of_a_build_with_that_kernel() {
        let dir = tempfile::tempdir().unwrap();
        let options = options(dir.path(), &dir.path().join("key.pem"), &["etc/shadow", "usr/lib/a"]);
        let old = assembled(&options, kernel()).unwrap();
        let rebuild = Original::read(&old.dir).unwrap().with(newer());
        let rebuilt = rebuild.write(&dir.path().join("new"), &options.signing_key, &|_| {}).unwrap();
        assert_eq!(rebuilt.manifest, assembled(&options, newer()).unwrap().manifest);

        assert_eq!(rebuilt.manifest.version, "1.2.3+6.1.10.1.20270101");
        let root = Original::read(&rebuilt.dir).unwrap().root;
        let Some(Node::File(text)) = root.get("usr/lib/os-release") else { panic!("no os-release") };
        assert!(String::from_utf8_lossy(text).contains("VERSION_ID=\"1.2.3+6.1.10.1.20270101\"\n"));
        let Some(Node::File(text)) = root.get(notices::IN_ROOT) else { panic!("no notices") };
        let has_terms_of = |name| String::from_utf8_lossy(text).contains(&format!("Terms of {name}"));
        assert_eq!(["the rest", "the next linux", "linux"].map(has_terms_of), [true, true, false]);

        fs::write(rebuilt.dir.join("loader"), "other").unwrap();
        let error = Original::read(&rebuilt.dir).err().unwrap().to_string();
        assert!(error.contains("loader differs from the manifest"), "{error}");

        let text = fs::read_to_string(old.dir.join(MANIFEST_FILE)).unwrap();
        fs::write(
            rebuilt.dir.join(MANIFEST_FILE),
            text.replace(&format!("arch={}", Arch::NATIVE), "arch=riscv64"),
        )
        .unwrap();
        let error = Original::read(&rebuilt.dir).err().unwrap().to_string();
        assert!(error.contains(r#""riscv64" is not a supported architecture"#), "{error}");
    }
}
