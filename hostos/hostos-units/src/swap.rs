//! Turns swap space on and off.
#![allow(unsafe_code, reason = "swapon and swapoff have no safe form")]

use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use units_core::config::mounts::SwapConfig;

fn path_of(config: &SwapConfig) -> PathBuf {
    match block_devices::is_device_name(&config.what) {
        true => crate::mount::wait_for_device(&config.what),
        false => config.what.clone().into(),
    }
}

pub(crate) fn swap_on(config: &SwapConfig) -> io::Result<()> {
    const PREFER: i32 = 0x8000;
    const DISCARD: i32 = 0x10000;
    let path = path_of(config);
    let found = block_devices::probe(&path)?.format;
    if found != "swap" {
        let found = if found.is_empty() { "nothing known".to_owned() } else { found };
        return Err(io::Error::other(format!(
            "{found} is on it, not swap space; mkswap or Ignition makes that"
        )));
    }
    let flags = config.priority.map_or(0, |priority| PREFER | i32::from(priority))
        | if config.discard { DISCARD } else { 0 };
    let name = to_c(&path)?;
    // SAFETY: the name ends in NUL and outlives the call.
    match unsafe { libc::swapon(name.as_ptr(), flags) } {
        0 => Ok(()),
        _ => match io::Error::last_os_error() {
            // It is in use already.
            error if error.raw_os_error() == Some(libc::EBUSY) => Ok(()),
            error => Err(error),
        },
    }
}

pub(crate) fn swap_off(config: &SwapConfig) -> Result<(), String> {
    let failed = |error: io::Error| format!("could not stop swapping to {}: {error}", config.what);
    let name = to_c(&path_of(config)).map_err(failed)?;
    // SAFETY: as above.
    match unsafe { libc::swapoff(name.as_ptr()) } {
        0 => Ok(()),
        _ => match io::Error::last_os_error() {
            // Not in use.
            error if error.raw_os_error() == Some(libc::EINVAL) => Ok(()),
            error => Err(failed(error)),
        },
    }
}

fn to_c(path: &Path) -> io::Result<CString> {
    CString::new(path.as_os_str().as_bytes()).map_err(|_| io::ErrorKind::InvalidInput.into())
}
