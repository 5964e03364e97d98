//! Checks an archive's `InRelease` file: verifies its signature with `gpgv`, and checks that it is current and belongs
//! to the right release.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

use super::field;

/// The keys of the archives and security archives of Debian 12 and 13: the files
/// `debian-archive-{bookworm,trixie}-{,security-}automatic.gpg` of the package debian-archive-keyring, concatenated.
pub(super) const DEBIAN_KEYS: &[u8] = include_bytes!("debian-archive-keys.gpg");

/// Verifies that one of `keys` signed `file`, and returns the signed text. The file is first split into text and
/// signature, and exactly that text is verified. The result therefore cannot include unsigned content.
pub(super) fn verify(file: &str, keys: &[u8], scratch: &Path) -> Result<String, String> {
    let (text, signature) = split(file).ok_or("it is not signed")?;
    for (name, bytes) in [("keys.gpg", keys), ("signature", signature.as_bytes()), ("text", text.as_bytes())]
    {
        fs::write(scratch.join(name), bytes)
            .map_err(|error| format!("cannot write to {}: {error}", scratch.display()))?;
    }
    let mut gpgv = Command::new("gpgv");
    gpgv.args([
        "--homedir=.",
        "--keyring=./keys.gpg",
        "--weak-digest=SHA1",
        "--status-fd=1",
        "signature",
        "text",
    ]);
    let output = super::run(gpgv.current_dir(scratch)).map_err(|error| error.to_string())?;
    // Debian signs with the keys of several releases, and gpgv's exit code reports a failure if one is unknown.
    let status = String::from_utf8_lossy(&output.stdout);
    let reports = |word| status.lines().any(|line| line.split(' ').nth(1) == Some(word));
    if reports("GOODSIG") && !reports("BADSIG") {
        return Ok(text.to_owned());
    }
    Err(format!("it has no valid signature of Debian's ({})", super::last_line(&output.stderr)))
}

fn split(file: &str) -> Option<(&str, &str)> {
    let (_, rest) = file.strip_prefix("-----BEGIN PGP SIGNED MESSAGE-----")?.split_once("\n\n")?;
    Some(rest.split_at(rest.find("\n-----BEGIN PGP SIGNATURE-----")?))
}

/// Checks that a signed file is current and belongs to `suite`. Otherwise a mirror could withhold fixes by serving an
/// old file, or one of another release.
pub(super) fn check_current(text: &str, suite: &str, now: SystemTime) -> Result<(), String> {
    let codename = field(text, "Codename").unwrap_or_default();
    if codename != suite {
        return Err(format!("it is for `{codename}`, not for `{suite}`"));
    }
    let Some(end) = field(text, "Valid-Until") else { return Ok(()) };
    match httpdate::parse_http_date(&end.replace("UTC", "GMT")) {
        Ok(time) if now <= time => Ok(()),
        Ok(_) => {
            Err(format!("it expired on {end}: the mirror is outdated, or this computer's clock is wrong"))
        }
        Err(_) => Err(format!("`{end}` is not a valid date")),
    }
}

/// Returns the SHA-256 digest and the size that the signed `text` lists for `path`.
pub(super) fn listed<'a>(text: &'a str, path: &str) -> Option<(&'a str, u64)> {
    let (_, section) = text.split_once("\nSHA256:\n")?;
    let mut lines = section.lines().take_while(|line| line.starts_with(' '));
    let mut words = lines.find(|line| line.rsplit(' ').next() == Some(path))?.split_whitespace();
    Some((words.next()?, words.next()?.parse().ok()?))
}
