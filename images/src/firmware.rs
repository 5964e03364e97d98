//! Firmware of devices and microcode of CPUs, from Debian's component `non-free-firmware`.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::modules::{Module, ModulesError};
use crate::notices::debian::Control;
use crate::notices::{Notices, Part};
use crate::package::{PackageError, Unpacked};
use crate::{Progress, cpio};

/// The microcode paths for each CPU vendor. The first path is the directory in Debian's packages. The second is the
/// initramfs file from which the kernel loads that microcode in early boot.
const MICROCODE: [(&str, &str); 2] = [
    ("amd-ucode", "kernel/x86/microcode/AuthenticAMD.bin"),
    ("intel-ucode", "kernel/x86/microcode/GenuineIntel.bin"),
];

/// The alignment of microcode in the archive. CPUs read it in place, from an aligned address.
pub(crate) const ALIGNMENT: usize = 16;

/// Unpacked packages of firmware.
pub(crate) struct Firmware {
    packages: Vec<Unpacked>,
}

impl Firmware {
    pub(crate) fn fetch(
        names: &[String],
        cache: &Path,
        progress: Progress<'_>,
    ) -> Result<Self, PackageError> {
        let mut packages = Vec::new();
        for name in names {
            match Unpacked::newest(name.trim_start_matches('?'), cache, progress) {
                Err(PackageError::Unknown { .. }) if name.starts_with('?') => {}
                found => packages.push(found?),
            }
        }
        Ok(Self { packages })
    }

    /// Returns the firmware files that the modules request, by name. Debian does not distribute all of them.
    pub(crate) fn files_of(&self, modules: &[Module]) -> Result<BTreeMap<String, Vec<u8>>, ModulesError> {
        let names = modules.iter().flat_map(|module| &module.firmware);
        names
            .filter_map(|name| Some(read(&self.find(name)?).map(|content| (name.clone(), content))))
            .collect()
    }

    /// Returns the CPU microcode as uncompressed archives for the start of an initramfs. The result is empty if there
    /// is no microcode.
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
        self.packages.iter().find_map(|package| find_in(package, name))
    }

    /// Adds the notices of the packages that provide microcode or one of `files`.
    pub(crate) fn add_notices(
        &self,
        notices: &mut Notices,
        files: &BTreeMap<String, Vec<u8>>,
        suite: &str,
    ) -> io::Result<()> {
        for package in &self.packages {
            let names = files.keys().map(String::as_str).chain(MICROCODE.map(|(dir, _)| dir));
            let provided = names.filter(|name| find_in(package, name).is_some());
            let paths: Vec<String> = provided.map(|name| format!("usr/lib/firmware/{name}")).collect();
            if paths.is_empty() {
                continue;
            }
            let control = Control::of_debian(&package.fields, suite);
            let component = control
                .component(Part::Kernel, control.name(), None)
                .with_note("This firmware is not free software. Its makers' terms apply to each file.");
            notices.add(component.covering(&paths), control.texts(&package.dir)?)?;
        }
        Ok(())
    }
}

fn find_in(package: &Unpacked, name: &str) -> Option<PathBuf> {
    ["usr/lib/firmware", "lib/firmware"]
        .iter()
        .map(|dir| package.dir.join(dir).join(name))
        .find(|path| path.exists())
}

fn read(path: &Path) -> Result<Vec<u8>, ModulesError> {
    fs::read(path).map_err(|source| ModulesError::Read { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_files_are_taken_and_microcode_is_joined_and_aligned() {
        let package = tempfile::tempdir().unwrap();
        let dir = package.path().join("lib/firmware");
        for (name, text) in [
            ("amd-ucode/a.bin", "<amd>"),
            ("intel-ucode/06-02.initramfs", "two>"),
            ("intel-ucode/06-01", "<one"),
            ("nic/1.2.fw", "code"),
        ] {
            fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
            fs::write(dir.join(name), text).unwrap();
        }
        std::os::unix::fs::symlink("1.2.fw", dir.join("nic/latest.fw")).unwrap();
        let firmware =
            Firmware { packages: vec![Unpacked { dir: package.path().to_owned(), fields: String::new() }] };
        let module = Module { firmware: vec!["nic/latest.fw".into(), "absent".into()], ..Module::default() };
        assert_eq!(
            firmware.files_of(&[module]).unwrap(),
            [("nic/latest.fw".into(), b"code".to_vec())].into()
        );
        let archives = String::from_utf8(firmware.microcode().unwrap()).unwrap();
        assert_eq!(["<amd>", "<onetwo>"].map(|code| archives.find(code).unwrap() % ALIGNMENT), [0, 0]);
    }
}
