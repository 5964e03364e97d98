//! Installs the QEMU releases that the tests use, regardless of this computer's own QEMU.
//!
//! Each release has a directory `qemu-N` among the reference programs, with its own libraries and firmware, and is in
//! the tests' `PATH` as `qemu-N`. The current release is also the tests' `qemu-system-x86_64`.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use hostos_api::Arch;

use crate::{cargo, fetch, private_apt, setup};

/// A QEMU release for the tests. It comes from the last Debian suite in `suites`.
pub(crate) struct Qemu {
    name: &'static str,
    suites: &'static [&'static str],
}

pub(crate) const OLDEST: Qemu = Qemu { name: "qemu-7", suites: &["bookworm"] };
pub(crate) const CURRENT: Qemu = Qemu { name: "qemu-10", suites: &["trixie"] };
/// The newest QEMU, which only long tests use.
pub(crate) const NEWEST: Qemu = Qemu { name: "qemu-11", suites: &["trixie", "trixie-backports"] };

const PROGRAM: &str = "bin/qemu-system-x86_64";

/// The script that trims the packages unpacked in `root`. It keeps only the files that QEMU needs to run an x86
/// machine. Tests copy the result to make it accessible to ordinary users.
const SELECT: &str = r#"
    mkdir -p bin lib share
    libraries=root/usr/lib/x86_64-linux-gnu:root/lib/x86_64-linux-gnu
    mv root/usr/bin/qemu-system-x86_64 lib
    find root -type f \( -name ld-linux-x86-64.so.2 -o -name libgcc_s.so.1 -o -name accel-tcg-x86_64.so \) -exec cp {} lib \;
    cp -L $(lib/ld-linux-x86-64.so.2 --library-path $libraries --list lib/qemu-system-x86_64 | grep -o 'root/[^ ]*') lib
    find root -type f \( -name '*.bin' -o -name '*.rom' \) -exec cp {} share \;
    rm -r root"#;

const LAUNCHER: &str = r#"#!/bin/sh
own=$(readlink -f "$0"); own=${own%/bin/*}
export QEMU_MODULE_DIR="$own/lib"
exec "$own/lib/ld-linux-x86-64.so.2" --library-path "$own/lib" "$own/lib/qemu-system-x86_64" -L "$own/share" "$@"
"#;

impl Qemu {
    /// Returns the directory with this release's `qemu-system-x86_64`.
    pub(crate) fn bin_dir(&self) -> PathBuf {
        setup::references_dir().join(self.name).join("bin")
    }

    /// Unpacks this QEMU release if it is missing. Does nothing on an arm64 computer, where the tests use the
    /// computer's own QEMU.
    pub(crate) fn install(&self) -> Result<()> {
        let links = setup::references_dir().join("usr/bin");
        let link = links.join(self.name);
        if link.exists() || !Arch::NATIVE.is_amd64() {
            return Ok(());
        }
        let suite = self.suites.last().expect("each has a suite");
        eprintln!("unpacking the QEMU of {suite}");
        let dir = setup::references_dir().join(self.name);
        let download =
            ["install", "-y", "--download-only", "--no-install-recommends", "-t", suite, "qemu-system-x86"];
        private_apt::unpack(&dir.join("root"), self.suites, &download)?;
        cargo::run(Command::new("sh").args(["-ec", SELECT]).current_dir(&dir))?;
        let launcher = dir.join(PROGRAM);
        fs::write(&launcher, LAUNCHER).with_context(|| format!("could not write {}", launcher.display()))?;
        fetch::make_executable(&launcher)?;
        if link.is_symlink() {
            return Ok(());
        }
        fs::create_dir_all(&links)
            .and_then(|()| symlink(Path::new("../..").join(self.name).join(PROGRAM), &link))
            .with_context(|| format!("could not create {}", link.display()))
    }
}
