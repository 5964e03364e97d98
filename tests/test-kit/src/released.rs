//! Provides the sample data recorded from earlier releases, which is in `tests/released`.
//!
//! The recorded container images held busybox, which is under the GPL, so its bytes are replaced by zeros in the
//! archives. Each line of `ARCHIVE.busybox` names a file below the archive's data directory, an offset in that file,
//! and the byte range of busybox that belongs there.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// The size of Debian 12's busybox-static, which the recorded disks have room for. A smaller busybox is padded to this
/// size, and a larger busybox does not fit.
const BUSYBOX_BYTES: usize = 1_982_256;

/// A file that was recorded from a release.
#[must_use]
pub fn file(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../released").join(release).join(name)
}

/// Writes the installed busybox into `data`, the data directory of an unpacked archive. The files keep their
/// modification times.
pub fn restore_busybox(release: &str, archive: &str, data: &Path) -> io::Result<()> {
    let program = crate::installed("busybox").ok_or_else(|| io::Error::other("busybox is not installed"))?;
    let mut busybox = std::fs::read(&program)?;
    if busybox.len() > BUSYBOX_BYTES {
        let message = format!("{} is larger than Debian 12's: put that one first in PATH", program.display());
        return Err(io::Error::other(message));
    }
    busybox.resize(BUSYBOX_BYTES, 0);
    for line in std::fs::read_to_string(file(release, &format!("{archive}.busybox")))?.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let [offset, start, end] = [1, 2, 3].map(|at| words[at].parse::<usize>().expect("a number"));
        let target = File::options().write(true).open(data.join(words[0]))?;
        let modified = target.metadata()?.modified()?;
        target.write_all_at(&busybox[start..end], offset as u64)?;
        target.set_modified(modified)?;
    }
    Ok(())
}
