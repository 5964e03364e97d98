//! A computer with one raw disk, which QEMU runs without rmachine. Only its console is visible.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::Result;

use super::{Process, read_log, wait_for_line};

/// The file of the computer's disk, which is QEMU's drive `disk`.
pub(crate) const DISK: &str = "disk.raw";

/// A running computer. Dropping it cuts the power.
pub(crate) struct Computer<'a> {
    qemu: Process,
    dir: &'a Path,
}

impl<'a> Computer<'a> {
    /// Starts a computer in `dir`, with `hardware` as further arguments of QEMU.
    pub(crate) fn start(dir: &'a Path, hardware: &str) -> Result<Self> {
        let board = "-machine q35,sata=off -cpu max,erms=off,fsrm=off -device virtio-rng-pci";
        Self::start_on(Command::new("qemu-system-x86_64"), dir, &format!("{board} {hardware}"))
    }

    /// Starts a computer on the given QEMU. `hardware` must include the machine type and the CPU.
    pub(crate) fn start_on(mut qemu: Command, dir: &'a Path, hardware: &str) -> Result<Self> {
        fs::write(dir.join("console"), "")?;
        let arguments = format!(
            "-nodefaults -display none -m 1024 -serial file:console -drive if=none,id=disk,format=raw,file={DISK} {hardware}"
        );
        qemu.args(arguments.split_whitespace()).current_dir(dir).stdin(Stdio::null());
        Ok(Self { qemu: Process { child: qemu.spawn()? }, dir })
    }

    pub(crate) fn console(&self) -> String {
        read_log(&self.dir.join("console"))
    }

    pub(crate) fn shows(&self, parts: &[&str]) -> Result<()> {
        wait_for_line(parts, || self.console())
    }

    pub(crate) fn is_off(&mut self) -> bool {
        matches!(self.qemu.child.try_wait(), Ok(Some(_)))
    }
}
