//! The signed boot loaders for UEFI on x86-64: shim, and Debian's GRUB for network boot. They start with or without
//! Secure Boot.
//!
//! DHCP does not show whether Secure Boot is on. On a real network, x86-64 UEFI firmware therefore gets these loaders
//! in place of iPXE, unless the groups need iPXE for that machine. Debian's GRUB has no HTTP, so the kernel is sent by
//! TFTP too. GRUB cannot chain-load iPXE, because iPXE then hangs on the network card.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use hostos_api::manifest::SHIM_FILE;

use crate::dhcp::Loader;
use crate::{Answer, script};

/// The name under which firmware loads shim.
const SHIM: &str = "shimx64.efi";
pub(crate) const LOADER: Loader = Loader::Tftp(SHIM);
/// The file in a release that holds GRUB's build for network boot. The build for disks cannot be used, because it does
/// not look for a script on the network.
const GRUB_FILE: &str = "grub-net-efi.zst";

/// Whether this is a kernel or an initramfs, which only GRUB requests by TFTP.
pub(crate) fn is_for_grub(name: &str) -> bool {
    name.starts_with("assets/")
}

/// The files that are served by TFTP.
pub(crate) struct SignedLoaders {
    shim: Arc<[u8]>,
    grub: Arc<[u8]>,
    /// The HTTP server's root in GRUB's notation.
    http_root: String,
}

impl SignedLoaders {
    /// Unpacks a release's signed loaders for the HTTP server at `base`. Releases for arm64, and those before 0.5.0,
    /// have none.
    pub(crate) fn of_release(dir: &Path, base: &str) -> Result<Option<Self>, String> {
        if !dir.join(GRUB_FILE).exists() {
            return Ok(None);
        }
        let unpack = |name: &str| {
            let path = dir.join(name);
            let unreadable = |error: io::Error| format!("could not read {}: {error}", path.display());
            File::open(&path).and_then(zstd::decode_all).map(Arc::from).map_err(unreadable)
        };
        let http_root = script::grub_path(&format!("{base}/"));
        Ok(Some(Self { shim: unpack(SHIM_FILE)?, grub: unpack(GRUB_FILE)?, http_root }))
    }

    /// Returns the file that firmware, shim or GRUB requests over TFTP. GRUB's menu and the files that it names are
    /// obtained by calling `http` with their HTTP path.
    pub(crate) fn file(&self, name: &str, http: impl Fn(&str) -> Answer) -> Option<Arc<[u8]>> {
        let fetch = || {
            let answer = http(&format!("/{name}"));
            (answer.status == 200).then_some(answer.body)
        };
        match name {
            SHIM => Some(Arc::clone(&self.shim)),
            "grubx64.efi" => Some(Arc::clone(&self.grub)),
            "grub/grub.cfg" => Some(script::FIRST_FOR_GRUB.as_bytes().into()),
            _ if name.starts_with("grub?") => {
                Some(String::from_utf8_lossy(&fetch()?).replace(&self.http_root, "/").into_bytes().into())
            }
            _ if is_for_grub(name) => fetch(),
            _ => None,
        }
    }
}
