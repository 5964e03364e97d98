//! Creates the container's overlay root as a detached mount.
//!
//! Layers are passed one at a time if the kernel supports `lowerdir+` (Linux 6.5). Older kernels get `/proc/self/fd`
//! names, which are short enough to fit a hundred layers into the single page of options that `mount(2)` accepts.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use crate::sys;

/// Options that are turned off regardless of the kernel's defaults. Images are made from the upper layer, so it must
/// hold a renamed directory in full, not a redirect to a lower layer.
const FIXED_OPTIONS: [(&str, &str); 3] = [("redirect_dir", "off"), ("metacopy", "off"), ("index", "off")];

/// Mounts an overlay with `upper` on top of `lower` (topmost first). `volatile` skips every sync, so a power loss can
/// lose data in `upper`. After a power loss, reuse that layer only if losing data is acceptable.
pub fn mount(lower: &[PathBuf], upper: &Path, work: &Path, volatile: bool) -> io::Result<OwnedFd> {
    mount_with(lower, upper, work, volatile, true)
}

/// Mounts the overlay. The fallback to `mount(2)` changes the caller's mount namespace, so it is used only if
/// `may_attach` is set.
pub(crate) fn mount_with(
    lower: &[PathBuf],
    upper: &Path,
    work: &Path,
    volatile: bool,
    may_attach: bool,
) -> io::Result<OwnedFd> {
    if volatile {
        // Remove the marker of the last volatile mount. The kernel refuses to mount while it exists.
        let _ = std::fs::remove_dir_all(work.join("work/incompat/volatile"));
    }
    // Check the kernel's version first, because each unsupported attempt leaves a line in the kernel log.
    if !takes_layers_one_by_one(&std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default()) {
        return mount_by_numbers(lower, upper, work, volatile, may_attach);
    }
    match mount_one_by_one(lower, upper, work, volatile) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EOPNOTSUPP)) => {
            mount_by_numbers(lower, upper, work, volatile, may_attach)
        }
        done => done,
    }
}

/// Returns whether this kernel release supports `lowerdir+`. Assumes support if the release cannot be parsed.
fn takes_layers_one_by_one(release: &str) -> bool {
    let mut numbers = release.split(['.', '-']).map_while(|word| word.parse::<u32>().ok());
    numbers.next().zip(numbers.next()).is_none_or(|version| version >= (6, 5))
}

fn mount_one_by_one(lower: &[PathBuf], upper: &Path, work: &Path, volatile: bool) -> io::Result<OwnedFd> {
    let fs = sys::fsopen("overlay")?;
    sys::fsconfig_string(&fs, "source", "overlay")?;
    for layer in lower {
        sys::fsconfig_string(&fs, "lowerdir+", layer)?;
    }
    sys::fsconfig_string(&fs, "upperdir", upper)?;
    sys::fsconfig_string(&fs, "workdir", work)?;
    finish(&fs, volatile)
}

fn finish(fs: &OwnedFd, volatile: bool) -> io::Result<OwnedFd> {
    for (option, value) in FIXED_OPTIONS {
        sys::fsconfig_string(fs, option, value)?;
    }
    if volatile {
        sys::fsconfig_flag(fs, "volatile")?;
    }
    sys::fsmount(fs, 0)
}

fn mount_by_numbers(
    lower: &[PathBuf],
    upper: &Path,
    work: &Path,
    volatile: bool,
    may_attach: bool,
) -> io::Result<OwnedFd> {
    let open = |path: &Path| sys::openat2(sys::CWD, path, libc::O_PATH | libc::O_DIRECTORY, 0, 0);
    let name = |fd: &OwnedFd| format!("/proc/self/fd/{}", fd.as_raw_fd());
    let layers = lower.iter().map(|path| open(path)).collect::<io::Result<Vec<_>>>()?;
    let mount_point = work;
    let upper = open(upper)?;
    let work = open(work)?;
    let names: Vec<String> = layers.iter().map(name).collect();
    let lower = names.join(":");
    // `fsconfig` limits a string to 256 bytes. A few layers fit, but more need `mount(2)`.
    let fs = sys::fsopen("overlay")?;
    sys::fsconfig_string(&fs, "source", "overlay")?;
    if lower.len() < 256 {
        sys::fsconfig_string(&fs, "lowerdir", &lower)?;
        sys::fsconfig_string(&fs, "upperdir", name(&upper))?;
        sys::fsconfig_string(&fs, "workdir", name(&work))?;
        return finish(&fs, volatile);
    }
    if !may_attach {
        return Err(io::ErrorKind::Unsupported.into());
    }
    mount_the_old_way(&old_options(&lower, &name(&upper), &name(&work), volatile), mount_point)
}

/// Mounts the overlay on `mount_point` with `mount(2)`, and returns a detached copy after unmounting the original.
/// `mount_point` must be a real path: a name in `/proc/self/fd` would still refer to the directory beneath the mount,
/// so the wrong mount would be copied.
fn mount_the_old_way(options: &str, mount_point: &Path) -> io::Result<OwnedFd> {
    let data = sys::c_string(options)?;
    if data.count_bytes() >= 4096 {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "too many layers for this kernel"));
    }
    let target = sys::c_string(mount_point)?;
    sys::mount(c"overlay", &target, c"overlay", 0, &data)?;
    let tree = sys::clone_tree(sys::CWD, mount_point, false);
    sys::detach(&target)?;
    tree
}

/// Builds the single option string that `mount(2)` takes.
fn old_options(lower: &str, upper: &str, work: &str, volatile: bool) -> String {
    let fixed: String = FIXED_OPTIONS.iter().map(|(option, value)| format!(",{option}={value}")).collect();
    let volatile = if volatile { ",volatile" } else { "" };
    format!("lowerdir={lower},upperdir={upper},workdir={work}{fixed}{volatile}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layers_mean_the_same_on_every_kernel() {
        assert_eq!(
            old_options("/1:/2", "/u", "/w", true),
            "lowerdir=/1:/2,upperdir=/u,workdir=/w,redirect_dir=off,metacopy=off,index=off,volatile"
        );
    }
}
