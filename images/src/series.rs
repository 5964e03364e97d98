//! Identifies a release's kernel, and encodes it in the release's version.
//!
//! ```text
//! 0.1.0+6.1.195.1.20261216     version 0.1.0 of the programs, with Debian's kernel 6.1.195-1 of 2026-12-16
//! ```
//!
//! Machines order versions with the crate `semver`, which compares what follows the `+` number by number. A newer
//! kernel therefore gives a higher version, even to machines that run earlier releases, and no protocol needs a field
//! for a kernel's age.

use std::str::FromStr;

/// The known kernel series. The first is the default.
const KNOWN: [Series; 2] =
    [Series { linux: "6.12", suite: "trixie" }, Series { linux: "6.1", suite: "bookworm" }];

/// The position in an x86 kernel's boot header that holds the offset of the kernel's description.
const DESCRIPTION_POINTER: usize = 0x20e;
const HEADER_START: usize = 0x200;
/// The offset and value of an arm64 kernel's magic number. Such a kernel is not compressed, and has no pointer to its
/// description.
const ARM64_MAGIC: (usize, &[u8]) = (0x38, b"ARMd");

/// A series of Linux, such as `6.12`, with the release of Debian that maintains it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Series {
    linux: &'static str,
    pub(crate) suite: &'static str,
}

impl Default for Series {
    fn default() -> Self {
        KNOWN[0]
    }
}

/// Parses the name of a series, or the `uname -r` of one of its kernels.
impl FromStr for Series {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = KNOWN.into_iter().find(|series| text.split('.').take(2).eq(series.linux.split('.')));
        let names = KNOWN.map(|series| series.linux).join(" or ");
        found.ok_or_else(|| format!("`{text}` is not a supported kernel series; use {names}"))
    }
}

/// Returns the part of a release's version that identifies the kernel. It is read from the description that Debian's
/// build embeds in the kernel `image`.
pub(crate) fn stamp(image: &[u8]) -> Option<String> {
    let (at, magic) = ARM64_MAGIC;
    if image.get(at..)?.starts_with(magic) {
        let strings = image.split(|byte| *byte == 0);
        return strings.filter(|text| text.starts_with(b"Linux version ")).find_map(stamp_in);
    }
    let offset = u16::from_le_bytes(*image.get(DESCRIPTION_POINTER..)?.first_chunk()?);
    stamp_in(image.get(HEADER_START + usize::from(offset)..)?.split(|byte| *byte == 0).next()?)
}

fn stamp_in(description: &[u8]) -> Option<String> {
    let (_, ending) = std::str::from_utf8(description).ok()?.trim_end().rsplit_once(" Debian ")?;
    let (version, date) = ending.split_once(' ')?;
    // A suffix such as `+deb12u1` is left out, because the date already orders builds that differ only in the suffix.
    let numbers: Vec<&str> = version.split(|c: char| !c.is_ascii_digit()).take(4).collect();
    let date = date.replace(['(', '-', ')'], "");
    let is_valid =
        numbers.len() == 4 && !numbers.contains(&"") && date.len() == 8 && date.parse::<u32>().is_ok();
    is_valid.then(|| format!("{}.{date}", numbers.join(".")))
}

/// Replaces the kernel's part of `version` with `stamp`, or appends it.
pub(crate) fn with_kernel(version: &str, stamp: &str) -> String {
    format!("{}+{stamp}", version.split_once('+').map_or(version, |(programs, _)| programs))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stamp_of(ending: &str) -> Option<String> {
        let mut image = vec![0; 0x300];
        image[DESCRIPTION_POINTER + 1] = 1;
        image.extend(format!("6.1.0-59-amd64 (a@b) #1 SMP PREEMPT_DYNAMIC {ending}\0code").bytes());
        stamp(&image)
    }

    #[test]
    fn a_kernel_states_its_version_and_date() {
        assert_eq!(stamp_of("Debian 6.1.195-1 (2026-12-16)").unwrap(), "6.1.195.1.20261216");
        assert_eq!(stamp_of("Debian 6.12.9-2~deb12u1 (2027-01-02)").unwrap(), "6.12.9.2.20270102");
        for ending in ["Debian 6.1-1 (2026-12-16)", "Debian 6.1.2-1 (today)", "Wed Dec 16 2026"] {
            assert_eq!(stamp_of(ending), None, "{ending}");
        }
        assert_eq!(stamp(b"short"), None);
        assert_eq!(with_kernel("1.2.3-rc.1+6.1", "6.2"), "1.2.3-rc.1+6.2");
    }

    #[test]
    fn an_arm64_kernel_states_them_in_its_banner() {
        let banner =
            "Linux version 6.1.0-59-arm64 (a@b) (gcc-12 (Debian 12.2.0-14) 12.2.0) #1 SMP Debian 6.1.195-1";
        let text = format!("{}ARMd\0Linux version %s\0{banner} (2026-12-16)\n\0", "\0".repeat(0x38));
        assert_eq!(stamp(text.as_bytes()).unwrap(), "6.1.195.1.20261216");
    }

    #[test]
    fn a_series_is_found_by_its_name_or_by_a_kernel() {
        let suite = |text: &str| text.parse::<Series>().map(|series| series.suite);
        assert_eq!(["6.1", "6.1.0-59-amd64"].map(suite), [Ok("bookworm"), Ok("bookworm")]);
        assert_eq!(suite("6.12.122+deb13-cloud-amd64"), Ok("trixie"));
        assert!(suite("6.18").unwrap_err().ends_with("use 6.12 or 6.1"));
    }
}
