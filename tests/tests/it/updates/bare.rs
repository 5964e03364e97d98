//! A computer with one raw disk, which QEMU runs without rmachine. Only its console is visible.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Result;

use super::{Process, read_log, wait_for_line};

/// The file of its disk, which is QEMU's drive `disk`.
pub(super) const DISK: &str = "disk.raw";

/// Dropping it cuts the power.
pub(super) struct Computer<'a> {
    qemu: Process,
    dir: &'a Path,
}

impl<'a> Computer<'a> {
    /// Turns it on in `dir`, with `hardware` as further arguments of QEMU.
    pub(super) fn start(dir: &'a Path, hardware: &str) -> Result<Self> {
        fs::write(dir.join("console"), "")?;
        let arguments = format!(
            "-nodefaults -display none -machine q35,sata=off -cpu max,erms=off,fsrm=off -m 1024 -serial file:console \
             -device virtio-rng-pci -drive if=none,id=disk,format=raw,file={DISK} {hardware}"
        );
        let mut qemu = Command::new("qemu-system-x86_64");
        qemu.args(arguments.split_whitespace()).current_dir(dir).stdin(Stdio::null());
        Ok(Self { qemu: Process(qemu.spawn()?), dir })
    }

    pub(super) fn console(&self) -> String {
        read_log(&self.dir.join("console"))
    }

    pub(super) fn shows(&self, parts: &[&str]) -> Result<()> {
        wait_for_line(parts, || self.console())
    }

    pub(super) fn is_off(&mut self) -> bool {
        matches!(self.qemu.0.try_wait(), Ok(Some(_)))
    }
}
