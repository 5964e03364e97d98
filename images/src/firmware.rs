//! Firmware of devices and microcode of CPUs, from Debian's component `non-free-firmware`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::modules::{Module, ModulesError};
use crate::package::{self, PackageError};
use crate::{Progress, cpio};

/// Directories of the packages, and the files in which the kernel looks for their content at its very start.
const MICROCODE: [(&str, &str); 2] = [
    ("amd-ucode", "kernel/x86/microcode/AuthenticAMD.bin"),
    ("intel-ucode", "kernel/x86/microcode/GenuineIntel.bin"),
];

/// CPUs read their microcode in place, from an address that is a multiple of this.
pub(crate) const ALIGNMENT: usize = 16;

/// The `lib/firmware` directories of unpacked packages.
pub(crate) struct Firmware(Vec<PathBuf>);

impl Firmware {
    pub(crate) fn fetch(
        names: &[String],
        cache: &Path,
        progress: Progress<'_>,
    ) -> Result<Self, PackageError> {
        let mut dirs = Vec::new();
        for name in names {
            let package = match package::candidate(name.trim_start_matches('?'), cache) {
                Err(PackageError::Unknown { .. }) if name.starts_with('?') => continue,
                found => found?,
            };
            let dir = package::unpacked(&package, cache, progress)?;
            dirs.extend([dir.join("usr/lib/firmware"), dir.join("lib/firmware")]);
        }
        Ok(Self(dirs))
    }

    /// The files that the modules name, by that name. Debian does not distribute all of them.
    pub(crate) fn files_of(&self, modules: &[Module]) -> Result<BTreeMap<String, Vec<u8>>, ModulesError> {
        let names = modules.iter().flat_map(|module| &module.firmware);
        names
            .filter_map(|name| Some(read(&self.find(name)?).map(|content| (name.clone(), content))))
            .collect()
    }

    /// Uncompressed archives for the start of an initramfs; empty without microcode.
    pub(crate) fn microcode(&self) -> Result<Vec<u8>, ModulesError> {
        let mut archives = Vec::new();
        for (dir, name) in MICROCODE {
            let Some(dir) = self.find(dir) else { continue };
            let entries = fs::read_dir(&dir).map_err(|source| ModulesError::Read { path: dir, source })?;
            let mut files: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
            files.retain(|path| path.extension().is_none_or(|extension| extension != "asc"));
            files.sort();
            let content = files.iter().map(|path| read(path)).collect::<Result<Vec<_>, _>>()?.concat();
            let offset = (cpio::HEADER + name.len() + 1).next_multiple_of(ALIGNMENT);
            archives.extend(cpio::write_aligned(name, &content, offset));
            archives.resize(archives.len().next_multiple_of(ALIGNMENT), 0);
        }
        Ok(archives)
    }

    fn find(&self, name: &str) -> Option<PathBuf> {
        self.0.iter().map(|dir| dir.join(name)).find(|path| path.exists())
    }
}

fn read(path: &Path) -> Result<Vec<u8>, ModulesError> {
    fs::read(path).map_err(|source| ModulesError::Read { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_files_are_taken_and_microcode_is_joined_and_aligned() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("amd-ucode/a.bin", "<amd>"),
            ("intel-ucode/06-02.initramfs", "two>"),
            ("intel-ucode/06-01", "<one"),
            ("nic/1.2.fw", "code"),
        ] {
            fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
            fs::write(dir.path().join(name), text).unwrap();
        }
        std::os::unix::fs::symlink("1.2.fw", dir.path().join("nic/latest.fw")).unwrap();
        let firmware = Firmware(vec![dir.path().to_owned()]);
        let module = Module { firmware: vec!["nic/latest.fw".into(), "absent".into()], ..Module::default() };
        assert_eq!(
            firmware.files_of(&[module]).unwrap(),
            [("nic/latest.fw".into(), b"code".to_vec())].into()
        );
        let archives = String::from_utf8(firmware.microcode().unwrap()).unwrap();
        assert_eq!(["<amd>", "<onetwo>"].map(|code| archives.find(code).unwrap() % ALIGNMENT), [0, 0]);
    }
}
