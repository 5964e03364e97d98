//! Runs a program of Debian 13 on any Linux, with Debian's own dynamic linker and libraries.

use std::path::{Path, PathBuf};
use std::process::Command;

use hostos_api::Arch;

use super::{Lists, PackageError, candidate, of_suite, unpacked};
use crate::Progress;
use crate::loader::SUITE;

/// Fetches a package of Debian 13 for this computer's architecture. Returns the command that runs the package's file
/// `program`, and the directory of the package's files. `libraries` are the packages that the program needs besides the
/// C library.
pub fn debian13_program(
    package: &str,
    program: &str,
    libraries: &[&str],
    cache: &Path,
    progress: Progress<'_>,
) -> Result<(Command, PathBuf), PackageError> {
    let cache = of_suite(SUITE, Arch::NATIVE.name(), Lists::MayBeOld, cache)?;
    let files = |name: &str| unpacked(&candidate(name, &cache)?, &cache, progress);
    let directory = format!("usr/lib/{}-linux-gnu", Arch::NATIVE.uname());
    let libc = files("libc6")?.join(&directory);
    let linker = if Arch::NATIVE == Arch::Amd64 { "ld-linux-x86-64.so.2" } else { "ld-linux-aarch64.so.1" };
    let mut search = libc.clone().into_os_string();
    for name in libraries {
        search.push(":");
        search.push(files(name)?.join(&directory));
    }
    let package = files(package)?;
    let mut command = Command::new(libc.join(linker));
    command.arg("--library-path").arg(search).arg(package.join(program));
    Ok((command, package))
}
