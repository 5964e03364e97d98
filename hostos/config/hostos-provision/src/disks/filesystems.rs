//! Keeps existing filesystems that match a config, and creates new filesystems where the config allows it.

use std::path::Path;

use hostos_config::Filesystem;

use super::{DiskError, failed};
use crate::filesystem::{Format, Found, Marks, make_filesystem, probe};

/// The action to take for a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Keep,
    Make,
    Wipe,
}

/// Decides whether to keep or format a device. Fails if neither is allowed.
pub(super) fn evaluate(wanted: &Filesystem, device: &Path) -> Result<Verdict, DiskError> {
    let format = wanted.format.as_deref().unwrap_or_default();
    if format.is_empty() {
        return Ok(Verdict::Keep);
    }
    let wipe = wanted.wipe_filesystem == Some(true);
    if format == "none" {
        return Ok(if wipe { Verdict::Wipe } else { Verdict::Keep });
    }
    let found = probe(device).map_err(failed("read", device))?;
    if wipe || found.format.is_empty() {
        if Format::from_name(format).is_none() {
            let why = format!(
                "it holds no {format}, which can only be mounted; use ext4, or run mkfs.{format} from a container first"
            );
            return Err(failed("format", device)(std::io::Error::other(why)));
        }
        return Ok(Verdict::Make);
    }
    if matches(wanted, &found) {
        return Ok(Verdict::Keep);
    }
    let marked = |format: &str, label: &str| match label {
        "" => format.to_owned(),
        label => format!("{format} labelled `{label}`"),
    };
    Err(DiskError::OtherFilesystem {
        device: device.display().to_string(),
        found: marked(&found.format, &found.label),
        wanted: marked(format, wanted.label.as_deref().unwrap_or_default()),
    })
}

fn matches(wanted: &Filesystem, found: &Found) -> bool {
    let same =
        |wanted: Option<&str>, found: &str, fold: bool| match wanted.filter(|wanted| !wanted.is_empty()) {
            None => true,
            Some(wanted) if fold => wanted.eq_ignore_ascii_case(found),
            Some(wanted) => wanted == found,
        };
    let vfat = found.format == "vfat";
    same(wanted.format.as_deref(), &found.format, false)
        && same(wanted.label.as_deref(), &found.label, vfat)
        && same(wanted.uuid.as_deref(), &found.uuid, true)
}

/// Creates the filesystem, unless a matching filesystem exists.
pub(super) fn make(wanted: &Filesystem, device: &Path) -> Result<(), DiskError> {
    match evaluate(wanted, device)? {
        Verdict::Keep => Ok(()),
        Verdict::Wipe => wipe(device),
        Verdict::Make => {
            let Some(format) = wanted.format.as_deref().and_then(Format::from_name) else { return Ok(()) };
            let marks = Marks { label: wanted.label.as_deref(), uuid: wanted.uuid.as_deref() };
            Ok(make_filesystem(device, format, &marks)?)
        }
    }
}

fn wipe(device: &Path) -> Result<(), DiskError> {
    let file = std::fs::OpenOptions::new().write(true).open(device).map_err(failed("open", device))?;
    block_devices::erase(&file).map_err(failed("wipe", device))
}
