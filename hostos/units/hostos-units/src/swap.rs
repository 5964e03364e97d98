//! Turns swap space on and off.
#![allow(unsafe_code, reason = "swapon and swapoff have no safe form")]

use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use units_core::config::mounts::SwapConfig;

fn path_of(config: &SwapConfig) -> PathBuf {
    match block_devices::is_device_name(&config.what) {
        true => crate::mount::wait_for_device(&config.what),
        false => config.what.clone().into(),
    }
}

pub(crate) fn swap_on(config: &SwapConfig) -> io::Result<()> {
    match enable(&path_of(config), config.priority, config.discard) {
        // It is in use already.
        Err(error) if error.raw_os_error() == Some(libc::EBUSY) => Ok(()),
        outcome => outcome,
    }
}

pub(crate) fn swap_off(config: &SwapConfig) -> Result<(), String> {
    match disable(&path_of(config)) {
        // Not in use.
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
        outcome => outcome.map_err(|error| format!("could not stop swapping to {}: {error}", config.what)),
    }
}

pub(crate) fn enable(path: &Path, priority: Option<u16>, discard: bool) -> io::Result<()> {
    const PREFER: i32 = 0x8000;
    const DISCARD: i32 = 0x10000;
    let found = block_devices::probe(path)?.format;
    if found != "swap" {
        let found = if found.is_empty() { "nothing known".to_owned() } else { found };
        return Err(io::Error::other(format!(
            "{found} is on it, not swap space; mkswap or Ignition makes that"
        )));
    }
    let flags =
        priority.map_or(0, |priority| PREFER | i32::from(priority)) | if discard { DISCARD } else { 0 };
    let name = to_c(path)?;
    // SAFETY: the name ends in NUL and outlives the call.
    Errno::result(unsafe { libc::swapon(name.as_ptr(), flags) })?;
    Ok(())
}

pub(crate) fn disable(path: &Path) -> io::Result<()> {
    let name = to_c(path)?;
    // SAFETY: as above.
    Errno::result(unsafe { libc::swapoff(name.as_ptr()) })?;
    Ok(())
}

fn to_c(path: &Path) -> io::Result<CString> {
    CString::new(path.as_os_str().as_bytes()).map_err(|_| io::ErrorKind::InvalidInput.into())
}
