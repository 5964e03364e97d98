//! Finds the `hostbox` build that matches a host's architecture. `hostbox` is the static program that contains all
//! daemons.
//!
//! Drivers pass on the path that [`find_hostbox`] returns. A build for another architecture is in the same directory,
//! under the name `hostbox-ARCH`.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use hostos_api::Arch;
use machine_core::driver::DriverError;

use crate::Shell;

/// Finds `hostbox` in `RMACHINE_HOSTBOX`, beside this program, or in this program's package.
#[must_use]
pub fn find_hostbox() -> Option<PathBuf> {
    if let Some(path) = std::env::var_os("RMACHINE_HOSTBOX") {
        return Some(path.into());
    }
    let own = std::env::current_exe().ok()?;
    let dirs = [own.parent()?.to_owned(), own.parent()?.join("../lib/rmachine")];
    let names = ["hostbox".to_owned()].into_iter().chain(Arch::ALL.map(file_name));
    names.flat_map(|name| dirs.clone().map(|dir| dir.join(&name))).find(|path| path.is_file())
}

/// Fails if no `hostbox` is available to install. Checking this first avoids paying for a server that cannot be
/// provisioned.
pub fn require_hostbox(hostbox: Option<&Path>) -> Result<(), DriverError> {
    if hostbox.is_some_and(Path::is_file) {
        return Ok(());
    }
    Err(DriverError::check("there is no `hostbox` to install on the host")
        .hint("install rmachine's package, or build one with `rmachine image build`"))
}

/// Returns the path of a `hostbox` program for `arch`. Tries the given path first, then the matching program beside it,
/// and then the build in the checkout that the given path belongs to.
pub fn hostbox_for(hostbox: Option<&Path>, arch: Arch) -> Result<PathBuf, DriverError> {
    require_hostbox(hostbox)?;
    let given = hostbox.unwrap_or(Path::new(""));
    let beside = given.with_file_name(file_name(arch));
    // Cargo marks its `target` directory with a `CACHEDIR.TAG` file.
    let targets = given.ancestors().skip(2).take(2).filter(|dir| dir.join("CACHEDIR.TAG").is_file());
    let built = targets.map(|target| target.join(arch.rust_target()).join("release/hostbox"));
    let mut candidates = [given.to_owned(), beside.clone()].into_iter().chain(built);
    candidates.find(|path| runs_on(path, arch)).ok_or_else(|| {
        DriverError::check(format!("the host is {arch}, and there is no `hostbox` for {arch} to install on it")).hint(
            format!(
                "copy usr/lib/rmachine/hostbox of the package rmachine-daemons for {arch} (unpack it with \
                 `dpkg-deb -x`) to {}, name it with RMACHINE_HOSTBOX, or build it with `cargo xtask image --arch {arch}`",
                beside.display()
            ),
        )
    })
}

/// Returns a host's architecture, if it is supported. Fails if it differs from `expected`.
pub fn host_arch(shell: &Shell, expected: Option<Arch>) -> Result<Option<Arch>, DriverError> {
    // Errors are ignored here, because the installation reports a host that does not answer.
    let found = shell.run("uname -sm").ok().and_then(|system| of_system(&system));
    match found.zip(expected) {
        Some((found, expected)) if found != expected => {
            Err(DriverError::check(format!("the host is {found}, not {expected}")).hint("leave out `--arch`"))
        }
        _ => Ok(found),
    }
}

/// Reads the output of `uname -sm`. Login scripts may have printed other lines first.
pub(crate) fn of_system(system: &str) -> Option<Arch> {
    system.lines().last()?.strip_prefix("Linux ")?.parse().ok()
}

fn file_name(arch: Arch) -> String {
    format!("hostbox-{arch}")
}

/// Returns whether a program is built for `arch`, judging by its ELF header. A file without an ELF header, such as a
/// script, is assumed to have this workstation's architecture.
fn runs_on(path: &Path, arch: Arch) -> bool {
    let mut head = Vec::new();
    if File::open(path).and_then(|file| file.take(20).read_to_end(&mut head)).is_err() {
        return false;
    }
    match head.as_slice() {
        [0x7f, b'E', b'L', b'F', .., 62, 0] => arch == Arch::Amd64,
        [0x7f, b'E', b'L', b'F', .., 183, 0] => arch == Arch::Arm64,
        [0x7f, b'E', b'L', b'F', ..] => false,
        _ => arch == Arch::NATIVE,
    }
}
