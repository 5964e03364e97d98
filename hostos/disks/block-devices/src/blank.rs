//! Decides whether a device is blank.
//!
//! No list of signatures is complete, so a device without a known signature may still hold data. Formats keep their
//! signatures near the start or the end of a device, and a device is blank only if both areas are all zero.

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// The size of the area at each end. It covers the spare header of LUKS2, which may be 4 MiB from the start.
const AREA: u64 = 8 << 20;
const CHUNK: u64 = 64 << 10;
static ZEROS: [u8; CHUNK as usize] = [0; CHUNK as usize];

/// Returns whether the first and the last 8 MiB of a device or file are all zero.
///
/// # Errors
/// Fails if the device cannot be read.
pub fn is_blank(device: &Path) -> io::Result<bool> {
    let file = File::open(device)?;
    let mut buffer = ZEROS.to_vec();
    for (offset, length) in chunks(&file)? {
        file.read_exact_at(&mut buffer[..length], offset)?;
        if buffer[..length] != ZEROS[..length] {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Makes a device blank in the sense of [`is_blank`]. The data between its two ends stays readable.
///
/// # Errors
/// Fails if the device cannot be written.
pub fn erase(device: &File) -> io::Result<()> {
    chunks(device)?.try_for_each(|(offset, length)| device.write_all_at(&ZEROS[..length], offset))
}

/// Returns the offset and the length of each piece of the two areas.
fn chunks(mut file: &File) -> io::Result<impl Iterator<Item = (u64, usize)>> {
    let size = file.seek(SeekFrom::End(0))?;
    let head = 0..AREA.min(size);
    let tail = size.saturating_sub(AREA).max(head.end)..size;
    Ok([head, tail].into_iter().flat_map(|area| {
        let end = area.end;
        area.step_by(CHUNK as usize).map(move |offset| (offset, CHUNK.min(end - offset) as usize))
    }))
}
