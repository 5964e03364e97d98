//! Makes `/etc/os-release` name the version that the release was published as.
//!
//! `rmachine image publish --version` changes the manifest but not the root filesystem, and passes the published
//! version on the kernel command line.

use std::fs;
use std::io;

use nix::mount::{MsFlags, mount};

const ORIGINAL: &str = "/usr/lib/os-release";
const CORRECTED: &str = "/run/os-release";

/// Corrects the version in `/etc/os-release`, if the published version differs from the build's.
pub(crate) fn correct() -> io::Result<()> {
    let command_line = fs::read_to_string("/proc/cmdline")?;
    let version =
        command_line.split_whitespace().rev().find_map(|word| word.strip_prefix("rmachine.version="));
    let Some(version) = version else { return Ok(()) };
    fs::write(CORRECTED, with_version(&fs::read_to_string(ORIGINAL)?, version))?;
    Ok(mount(Some(CORRECTED), ORIGINAL, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
}

fn with_version(text: &str, version: &str) -> String {
    let built = text.lines().find_map(|line| line.strip_prefix("VERSION_ID="));
    built.map_or_else(|| text.to_owned(), |built| text.replace(built.trim_matches('"'), version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_gets_the_version() {
        let text = "ID=rmachine\nPRETTY_NAME=\"rmachine 0.1.0+6.1\"\nVERSION_ID=\"0.1.0+6.1\"\n";
        assert_eq!(
            with_version(text, "2.0.0"),
            "ID=rmachine\nPRETTY_NAME=\"rmachine 2.0.0\"\nVERSION_ID=\"2.0.0\"\n"
        );
    }
}
