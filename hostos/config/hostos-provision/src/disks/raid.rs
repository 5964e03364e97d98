//! Creates the software RAID arrays of a config. See the crate `md-raid`.

use std::io::Write as _;
use std::path::Path;

use hostos_config::Raid;
use md_raid::Array;

use super::{DiskError, devices, failed};

pub(super) fn check(wanted: &Raid) -> Result<Array, DiskError> {
    let spares = usize::try_from(wanted.spares.unwrap_or(0)).unwrap_or(usize::MAX);
    Array::new(&wanted.name, wanted.level.as_deref().unwrap_or_default(), wanted.devices.len(), spares)
        .map_err(failed("create the array", Path::new(&wanted.name)))
}

/// Creates and starts an array, and returns its line for [`list_arrays`].
pub(super) fn create(wanted: &Raid) -> Result<String, DiskError> {
    let members = wanted.devices.iter().map(|name| devices::wait_for(name)).collect::<Result<Vec<_>, _>>()?;
    check(wanted)?.create(&members).map_err(failed("create the array", Path::new(&wanted.name)))
}

/// Adds arrays to the target's `/etc/mdadm.conf`, so that later boots start them.
pub(crate) fn list_arrays(lines: &[String], root: &Path) -> Result<(), DiskError> {
    let path = root.join(md_raid::CONFIG.trim_start_matches('/'));
    // The file may already list an array, written by the config or by an earlier boot that then failed.
    let listed = std::fs::read_to_string(&path).unwrap_or_default();
    for line in lines.iter().filter(|line| !listed.contains(*line)) {
        let list = std::fs::File::options().append(true).create(true).open(&path);
        list.and_then(|mut list| write!(list, "\n{line}")).map_err(failed("write", &path))?;
    }
    Ok(())
}
