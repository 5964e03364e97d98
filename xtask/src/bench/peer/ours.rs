//! Creates and uses our machine in the way that the README describes.

use std::os::unix::fs::symlink;

use anyhow::Result;

use super::machine::{Home, Machine};
use crate::image;

pub(super) struct Ours {
    home: Home,
}

impl Ours {
    pub(super) fn new(home: Home) -> Result<Self> {
        symlink(image::rmachine(), home.dir.join("rmachine"))?;
        Ok(Self { home })
    }
}

impl Machine for Ours {
    fn home(&self) -> &Home {
        &self.home
    }

    fn create(&mut self) -> Result<()> {
        self.home
            .sh("rmachine create --qemu-accel tcg --qemu-program ~/qemu dev 2>&1; rmachine use dev 2>&1")
            .map(drop)
    }

    fn stop(&mut self) -> Result<()> {
        self.home.sh("rmachine stop dev 2>&1").map(drop)
    }

    /// Runs `rmachine start`. An explicit start is needed because only the first request after a login starts the
    /// machine automatically; a request after `rmachine stop` does not.
    fn start(&mut self) -> Result<()> {
        self.home.sh("rmachine start dev 2>&1").map(drop)
    }

    /// Imports the image from a shared directory, because TLS is slow on an emulated machine.
    fn import_shop(&self) -> Result<()> {
        let script = r#"exec 2>&1; inputs=$(realpath inputs)
            rmachine mount "$inputs:/mnt/inputs:ro" dev
            rmachine ssh dev 'docker import - debian-shop </mnt/inputs/shop.tar' </dev/null
            rmachine mount -u "$inputs" dev"#;
        self.home.sh(script).map(drop)
    }
}

impl Drop for Ours {
    fn drop(&mut self) {
        let script =
            "exec 2>&1; rmachine cluster ls -q | xargs -r rmachine cluster rm -f; rmachine rm -f dev";
        if let Err(error) = self.home.sh(script) {
            eprintln!("the machine could not be removed: {error:#}");
        }
    }
}
