//! The releases that machines boot, one for each architecture, and their paths below `/assets`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hostos_api::Arch;

use crate::dhcp::{ARM64_LOADER, BIOS_LOADER, EFI_LOADER};
use crate::file_cache::FileCache;
use crate::templates::Request;

/// What machines boot when no profile says otherwise.
#[derive(Clone, Debug)]
pub struct Release {
    /// The kernel.
    pub kernel: Arc<[u8]>,
    /// The initramfs.
    pub initramfs: Arc<[u8]>,
    /// The release's own kernel arguments.
    pub cmdline: String,
}

pub(crate) const KERNEL: &str = "vmlinuz";
pub(crate) const INITRAMFS: &str = "initramfs";

/// The releases that a server offers, by architecture.
pub(crate) struct Releases {
    pub(crate) by_arch: BTreeMap<Arch, Release>,
    /// The directories of the releases, for `hostos install`.
    pub(crate) dirs: BTreeMap<Arch, PathBuf>,
}

impl Releases {
    /// Returns iPXE's first script, which requests the machine's own boot script. The request includes the client's
    /// architecture, unless only amd64 is served.
    pub(crate) fn first_script(&self) -> String {
        let arch = if self.by_arch.keys().all(Arch::is_amd64) { "" } else { "&arch=${buildarch}" };
        format!(
            "#!ipxe\nchain ipxe?uuid=${{uuid}}&mac=${{mac:hexhyp}}&domain=${{domain:uristring}}\
             &hostname=${{hostname:uristring}}&serial=${{serial:uristring}}{arch}\n"
        )
    }

    /// Returns the architecture in the request's `arch` label, or the first served architecture if there is no such
    /// label.
    pub(crate) fn arch_of(&self, request: &Request) -> Result<Arch, String> {
        match request.labels.get("arch").map(String::as_str) {
            None | Some("") => Ok(self.by_arch.keys().next().copied().unwrap_or_default()),
            // iPXE for a BIOS is a 32-bit program on any x86 processor.
            Some("i386") => Ok(Arch::Amd64),
            Some(name) => name.parse::<Arch>().map_err(|error| error.to_string()),
        }
    }

    /// A file of a release, by its path below `/assets`.
    pub(crate) fn file(&self, path: &str, cache: &FileCache) -> Option<Arc<[u8]>> {
        for (arch, release) in &self.by_arch {
            if path == asset(KERNEL, *arch) {
                return Some(Arc::clone(&release.kernel));
            } else if path == asset(INITRAMFS, *arch) {
                return Some(Arc::clone(&release.initramfs));
            }
        }
        let (directory, name) = path.split_once('/').filter(|(_, name)| !name.contains('/'))?;
        let (_, dir) = self.dirs.iter().find(|(arch, _)| directory == asset("release", **arch))?;
        cache.read(&dir.join(name)).ok()
    }
}

/// Returns the name under which a file or directory is served for this architecture: `name` itself for amd64, and
/// otherwise `name` with a suffix such as `-arm64`.
pub(crate) fn asset(name: &str, arch: Arch) -> String {
    if arch.is_amd64() { name.to_owned() } else { format!("{name}-{arch}") }
}

/// Returns the directories to search for iPXE, in order. The storage path comes first, so that the user can supply an
/// iPXE build that the distribution lacks. It is followed by the directories where packages install iPXE.
#[must_use]
pub fn loader_dirs(store_root: &Path) -> Vec<PathBuf> {
    vec![store_root.join("ipxe"), "/usr/lib/ipxe".into(), "/boot".into(), "/usr/share/ipxe".into()]
}

/// Reads one of iPXE's files from the first of `dirs` that has it.
///
/// # Errors
/// Returns a message that says how to install iPXE.
pub fn read_loader(dirs: &[PathBuf], file: &str) -> Result<Arc<[u8]>, String> {
    cached_loader(dirs, file, &FileCache::default())
}

pub(crate) fn cached_loader(dirs: &[PathBuf], file: &str, cache: &FileCache) -> Result<Arc<[u8]>, String> {
    let (names, package) = match file {
        BIOS_LOADER | EFI_LOADER => (vec![file], "the Debian package `ipxe`"),
        // The second name is Fedora's.
        ARM64_LOADER => (vec![file, "arm64-efi/ipxe.efi"], "the package `ipxe` of Debian 13 and later"),
        _ => return Err(format!("there is no file {file}")),
    };
    let mut paths = dirs.iter().flat_map(|dir| names.iter().map(move |name| dir.join(name)));
    let bytes = paths.find_map(|path| cache.read(&path).ok());
    bytes.ok_or_else(|| format!("{file} is not installed; it is in {package}"))
}
