//! The layout of the bundle that `update-ca-certificates` writes: a generated part, followed by anything that was
//! appended later.
//!
//! Our own programs skip the generated part and read the files that it was generated from, so a removed CA stops being
//! trusted immediately.

const HEAD: &[u8] = b"# Written by update-ca-certificates.\n";
const TAIL: &[u8] = b"# What follows this line is kept.\n";

/// Builds a bundle from the certificates in `pem`, followed by `appended`.
#[must_use]
pub fn compose(pem: &str, appended: &[u8]) -> Vec<u8> {
    [HEAD, pem.as_bytes(), TAIL, appended].concat()
}

/// Returns the bytes after a bundle's generated part, or `None` if the file is not such a bundle.
#[must_use]
pub fn appended(file: &[u8]) -> Option<&[u8]> {
    let rest = file.strip_prefix(HEAD)?;
    Some(&rest[rest.windows(TAIL.len()).rposition(|line| line == TAIL)? + TAIL.len()..])
}
