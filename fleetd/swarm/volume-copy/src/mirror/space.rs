//! Checks that a pass fits on the disk before it writes any file.

use super::Pass;
use crate::error::{Context as _, CopyError, Result};
use crate::metadata::status;

/// How much stays free, up to a twentieth of the disk. The disk also holds the store, logs and other volumes.
const RESERVE_BYTES: u64 = 256 << 20;

impl Pass<'_> {
    pub(super) fn check_space(&mut self) -> Result<()> {
        let disk = rustix::fs::fstatvfs(&self.tree.root).writing(b"")?;
        // Some filesystems have no size.
        if disk.f_blocks == 0 {
            return Ok(());
        }
        let unit = disk.f_frsize.max(1);
        let reserve = RESERVE_BYTES.min(disk.f_blocks * unit / 20);
        let available = (disk.f_bavail * unit).saturating_sub(reserve);
        let wanted = self.wanted();
        let sizes =
            wanted.iter().map(|location| self.entry(location).data_bytes.div_ceil(unit).saturating_mul(unit));
        let mut needed = sizes.fold(0, u64::saturating_add);
        // The present copies are replaced, so their space counts too. Looking at them is rarely necessary.
        for location in &wanted {
            if needed <= available {
                break;
            }
            self.progress.check()?;
            let path = self.path(location)?;
            let present = self.tree.parent(&path).and_then(|(parent, name)| status(parent, name));
            needed = needed.saturating_sub(present.map_or(0, |status| status.stx_blocks * 512));
        }
        if needed > available {
            Err(CopyError::NoSpace { missing_bytes: needed - available })
        } else {
            Ok(())
        }
    }
}
