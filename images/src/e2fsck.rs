//! Takes `e2fsck` out of Debian's package. It repairs the state disk.

use std::path::Path;
use std::{fs, io};

use hostos_api::Arch;

use crate::Progress;
use crate::notices::debian::Control;
use crate::notices::{Notices, Part};
use crate::package::{BASE_SUITE, Lists, PackageError, Unpacked, of_suite};

pub(crate) const IN_ROOT: &str = "usr/bin/e2fsck";

const LIBRARY_NOTE: &str = "Debian links this library statically into e2fsck. That package does not record the \
                            library's revision, so this is the current one of the same Debian release.";

/// The package, source package and licence of each library in the program.
const LIBRARIES: [(&str, &str, &str); 2] = [
    ("libc6", "glibc", "LGPL-2.1-or-later"),
    ("libblkid1", "util-linux", "LGPL-2.1-or-later AND BSD-3-Clause"),
];

pub(crate) struct Packages {
    program: Unpacked,
    /// The libraries' packages, which provide their notices, in the order of [`LIBRARIES`].
    libraries: Vec<Unpacked>,
}

pub(crate) fn fetch(arch: Arch, cache: &Path, progress: Progress<'_>) -> Result<Packages, PackageError> {
    let packages = of_suite(BASE_SUITE, arch.name(), Lists::MayBeOld, cache)?;
    let newest = |name| Unpacked::newest(name, &packages, progress);
    let libraries = LIBRARIES.iter().map(|(name, ..)| newest(name)).collect::<Result<_, _>>()?;
    Ok(Packages { program: newest("e2fsck-static")?, libraries })
}

/// Returns the program, and adds its notices.
pub(crate) fn take(packages: &Packages, notices: &mut Notices) -> io::Result<Vec<u8>> {
    let control = Control::of_debian(&packages.program.fields, BASE_SUITE);
    let mut program = control.component(Part::Tools, "e2fsck", Some("GPL-2.0-only"));
    program.sources = control.sources("e2fsprogs");
    notices.add(program.covering(&[IN_ROOT]), control.texts(&packages.program.dir)?)?;
    for (package, (name, source, license)) in packages.libraries.iter().zip(LIBRARIES) {
        let control = Control::of_debian(&package.fields, BASE_SUITE);
        let mut library = control.component(Part::Tools, name, Some(license)).with_note(LIBRARY_NOTE);
        library.sources = control.sources(source);
        notices.add(library, control.texts(&package.dir)?)?;
    }
    let path = packages.program.dir.join("sbin/e2fsck.static");
    fs::read(&path).map_err(crate::notices::cannot_read(&path))
}
