//! Takes `drbdsetup` and `drbdmeta` out of Debian's package. They configure the kernel's DRBD for replicated volumes.
//!
//! Debian has no static build of them. They get a directory of their own with the C library and its loader, so that the
//! root still has no loader at the usual path.

use std::path::Path;
use std::{fs, io};

use hostos_api::Arch;

use crate::Progress;
use crate::notices::debian::Control;
use crate::notices::{Notices, Part};
use crate::package::{BASE_SUITE, Lists, PackageError, Unpacked, of_suite};

const DIRECTORY: &str = "usr/lib/drbd";

pub(crate) struct Packages {
    programs: Unpacked,
    library: Unpacked,
}

pub(crate) fn fetch(arch: Arch, cache: &Path, progress: Progress<'_>) -> Result<Packages, PackageError> {
    let packages = of_suite(BASE_SUITE, arch.name(), Lists::MayBeOld, cache)?;
    let newest = |name| Unpacked::newest(name, &packages, progress);
    Ok(Packages { programs: newest("drbd-utils")?, library: newest("libc6")? })
}

/// Returns the executable files by their paths in the root, and adds their notices.
pub(crate) fn take(
    packages: &Packages,
    arch: Arch,
    notices: &mut Notices,
) -> io::Result<Vec<(String, Vec<u8>)>> {
    let (libc, loader) = if arch == Arch::Arm64 {
        ("lib/aarch64-linux-gnu/libc.so.6", "lib/aarch64-linux-gnu/ld-linux-aarch64.so.1")
    } else {
        ("lib/x86_64-linux-gnu/libc.so.6", "lib/x86_64-linux-gnu/ld-linux-x86-64.so.2")
    };
    // The kernel's DRBD is version 8.4, for which the package has a separate `drbdsetup`.
    let programs = [("drbdsetup", "lib/drbd/drbdsetup-84"), ("drbdmeta", "sbin/drbdmeta")];
    let libraries = [("libc.so.6", libc), ("ld.so", loader)];
    let mut files = Vec::new();
    for (package, name, license, contents) in [
        (&packages.programs, "drbd-utils", "GPL-2.0-or-later", programs),
        (&packages.library, "glibc for drbd-utils", "LGPL-2.1-or-later", libraries),
    ] {
        let paths = contents.map(|(name, _)| format!("{DIRECTORY}/{name}"));
        let control = Control::of_debian(&package.fields, BASE_SUITE);
        let mut component = control.component(Part::Tools, name, Some(license));
        component.sources = control.sources(name);
        notices.add(component.covering(&paths), control.texts(&package.dir)?)?;
        for (path, (_, source)) in paths.into_iter().zip(contents) {
            let source = package.dir.join(source);
            files.push((path, fs::read(&source).map_err(crate::notices::cannot_read(&source))?));
        }
    }
    Ok(files)
}
