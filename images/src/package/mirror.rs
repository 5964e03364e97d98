//! Accesses Debian's archive without apt. Debian signs `InRelease`, which has the digests of the package lists, and
//! those lists have the digests of the packages. So a mirror need not be trusted.
//!
//! `curl` does the transfers, because it already knows the user's proxies and CAs, and because an HTTP client of our
//! own would add compile time to every first build.

#[path = "../../../machine/machine-provision/src/emulation/download.rs"]
mod download;
#[cfg(test)]
mod tests;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use sha2::{Digest, Sha256};

use super::{Lists, Package, PackageError, field, last_line, run, signed, source, version};
use crate::notices::Source;

const SECURITY_VARIABLE: &str = "RMACHINE_DEBIAN_SECURITY_MIRROR";
const COMPONENTS: [&str; 2] = ["main", "non-free-firmware"];
/// The cache's index file, with a line for each package list: its digest and the URL of its archive.
const INDEX: &str = "mirror-index-2";
/// The cache's directory of package lists, which are named by their digests and reduced to [`FIELDS`]. Change this name
/// and `INDEX` whenever those fields change.
pub(super) const LISTS: &str = "mirror-lists-2";
const FIELDS: [&str; 8] =
    ["Package", "Version", "Source", "Built-Using", "Depends", "Filename", "Size", "SHA256"];
/// The list of source packages, which is stored with all its fields.
const SOURCE_LIST: &str = "Sources.xz";
/// The maximum size of an `InRelease` file. Debian's has 150 kB.
const MAX_RELEASE_BYTES: u64 = 10 << 20;

pub(super) struct Mirrors {
    main: String,
    security: String,
    keys: Vec<u8>,
}

enum FetchError {
    Unreachable(String),
    /// The download is not Debian's file, or cannot be stored.
    Unusable(String),
}

impl From<io::Error> for FetchError {
    fn from(error: io::Error) -> Self {
        Self::Unusable(error.to_string())
    }
}

impl FetchError {
    fn about(self, name: String) -> PackageError {
        let (Self::Unreachable(reason) | Self::Unusable(reason)) = self;
        PackageError::Download { name, reason }
    }
}

impl Mirrors {
    pub(super) fn from_environment() -> Self {
        let security = variable(SECURITY_VARIABLE).unwrap_or_else(download::security_archive);
        Self {
            main: download::mirror().trim_end_matches('/').to_owned(),
            security,
            keys: signed::DEBIAN_KEYS.to_vec(),
        }
    }

    pub(super) fn addresses(&self) -> String {
        format!("{} {}", self.main, self.security)
    }

    /// Replaces the package lists in `cache`. Either all lists are replaced or none is.
    pub(super) fn refresh(
        &self,
        suite: &str,
        arch: &str,
        lists: Lists,
        cache: &Path,
    ) -> Result<(), PackageError> {
        fs::create_dir_all(cache.join(LISTS))
            .map_err(|source| PackageError::Cache { path: cache.to_owned(), source })?;
        match self.replace_index(suite, arch, cache) {
            Err(FetchError::Unreachable(_)) if lists == Lists::MayBeOld && has_index(cache) => Ok(()),
            result => result.map_err(|error| error.about(format!("package lists of {suite}"))),
        }
    }

    fn replace_index(&self, suite: &str, arch: &str, cache: &Path) -> Result<(), FetchError> {
        let work = tempfile::Builder::new().prefix(".lists-").tempdir_in(cache)?;
        let scratch = work.path().join("download");
        let mut index = String::new();
        for (archive, suite) in
            [(&self.main, suite.to_owned()), (&self.security, format!("{suite}-security"))]
        {
            let url = format!("{archive}/dists/{suite}/InRelease");
            let unusable = |reason| FetchError::Unusable(format!("{url}: {reason}"));
            let file = fetch(&url, MAX_RELEASE_BYTES, &scratch)?;
            let release =
                signed::verify(&String::from_utf8_lossy(&file), &self.keys, work.path()).map_err(unusable)?;
            signed::check_current(&release, &suite, SystemTime::now()).map_err(unusable)?;
            for component in COMPONENTS {
                let (directory, name) = match arch {
                    source::ARCH => (format!("{component}/source"), SOURCE_LIST),
                    _ => (format!("{component}/binary-{arch}"), "Packages.xz"),
                };
                let (digest, size) = signed::listed(&release, &format!("{directory}/{name}"))
                    .ok_or_else(|| unusable(format!("it has no {directory}")))?;
                let list = cache.join(LISTS).join(digest);
                if !list.exists() {
                    fetch_list(
                        &format!("{archive}/dists/{suite}/{directory}"),
                        name,
                        digest,
                        size,
                        &scratch,
                    )?;
                    fs::rename(&scratch, list)?;
                }
                index += &format!("{digest} {archive}\n");
            }
        }
        fs::write(&scratch, &index)?;
        fs::rename(&scratch, cache.join(INDEX))?;
        for list in fs::read_dir(cache.join(LISTS))?.flatten() {
            if !index.contains(&*list.file_name().to_string_lossy()) {
                fs::remove_file(list.path())?;
            }
        }
        Ok(())
    }
}

/// Whether the user has chosen a mirror.
pub(super) fn is_named() -> bool {
    [download::MIRROR_VARIABLE, SECURITY_VARIABLE].iter().any(|name| variable(name).is_some())
}

fn variable(name: &str) -> Option<String> {
    Some(std::env::var(name).ok()?.trim().trim_end_matches('/').to_owned()).filter(|url| !url.is_empty())
}

/// Whether `cache` was last refreshed from a mirror, and not by apt.
pub(super) fn has_index(cache: &Path) -> bool {
    cache.join(INDEX).exists()
}

pub(super) fn remove_index(cache: &Path) -> Result<(), PackageError> {
    if !has_index(cache) {
        return Ok(());
    }
    fs::remove_file(cache.join(INDEX))
        .map_err(|source| PackageError::Cache { path: cache.to_owned(), source })
}

/// The control fields of the newest version; empty if there is none.
pub(super) fn show(name: &str, cache: &Path) -> Result<String, PackageError> {
    let newest = versions(name, cache)?.into_iter().max_by(|left, right| {
        let [left, right] = [left, right].map(|fields| field(fields, "Version").unwrap_or_default());
        version::compare(left, right)
    });
    Ok(newest.unwrap_or_default())
}

pub(super) fn download(package: &Package, cache: &Path, into: &Path) -> Result<PathBuf, PackageError> {
    let all = versions(&package.name, cache)?;
    let find = || {
        let fields = all.iter().find(|fields| field(fields, "Version") == Some(package.version.as_str()))?;
        let url = format!("{}/{}", field(fields, "Archive")?, field(fields, "Filename")?);
        Some((url, field(fields, "SHA256")?, field(fields, "Size")?.parse().ok()?))
    };
    let (url, digest, size) = find().ok_or_else(|| PackageError::Unknown { name: package.name.clone() })?;
    let path = into.join(format!("{}.deb", package.name));
    fetch_checked(&url, digest, size, &path).map_err(|error| error.about(package.name.clone()))?;
    Ok(path)
}

pub(super) fn download_source(source: &Source, cache: &Path, into: &Path) -> Result<(), PackageError> {
    let all = versions(&source.name, cache)?;
    let find = || {
        let fields = all.iter().find(|fields| field(fields, "Version") == Some(source.version.as_str()))?;
        let directory = format!("{}/{}", field(fields, "Archive")?, field(fields, "Directory")?);
        Some((directory, fields.split_once("\nChecksums-Sha256:")?.1))
    };
    let (directory, files) = find().ok_or_else(|| source::unknown(source))?;
    for line in files.lines().skip(1).take_while(|line| line.starts_with(' ')) {
        let invalid =
            || FetchError::Unusable(format!("`{line}` is not a valid entry")).about(source.name.clone());
        let [digest, size, name] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return Err(invalid());
        };
        let size = size.parse().map_err(|_| invalid())?;
        fetch_checked(&format!("{directory}/{name}"), digest, size, &into.join(name))
            .map_err(|error| error.about(source.name.clone()))?;
    }
    Ok(())
}

/// Returns the control fields of each version of a package. An extra `Archive` field gives the URL of the archive that
/// has that version.
fn versions(name: &str, cache: &Path) -> Result<Vec<String>, PackageError> {
    let read =
        |path: PathBuf| fs::read_to_string(&path).map_err(|source| PackageError::Cache { path, source });
    let first_line = format!("Package: {name}");
    let mut found = Vec::new();
    for (digest, archive) in read(cache.join(INDEX))?.lines().filter_map(|line| line.split_once(' ')) {
        let list = read(cache.join(LISTS).join(digest))?;
        let mut lines = list.lines();
        while lines.any(|line| line == first_line) {
            let fields: Vec<&str> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
            found.push(format!("{first_line}\nArchive: {archive}\n{}", fields.join("\n")));
        }
    }
    Ok(found)
}

fn fetch_list(directory: &str, name: &str, digest: &str, size: u64, path: &Path) -> Result<(), FetchError> {
    // The `by-hash` URL stays valid while a mirror is being updated, but not every mirror provides it.
    let packed = fetch_checked(&format!("{directory}/by-hash/SHA256/{digest}"), digest, size, path)
        .or_else(|_| fetch_checked(&format!("{directory}/{name}"), digest, size, path))?;
    let list = io::read_to_string(lzma_rust2::XzReader::new(packed.as_slice(), true))?;
    if name == SOURCE_LIST {
        return Ok(fs::write(path, list)?);
    }
    let is_needed =
        |line: &&str| line.is_empty() || line.split_once(':').is_some_and(|(name, _)| FIELDS.contains(&name));
    Ok(fs::write(path, list.lines().filter(is_needed).collect::<Vec<_>>().join("\n"))?)
}

fn fetch_checked(url: &str, digest: &str, size: u64, path: &Path) -> Result<Vec<u8>, FetchError> {
    // With room for the body of a redirect.
    let bytes = fetch(url, size.max(MAX_RELEASE_BYTES), path)?;
    if hex::encode(Sha256::digest(&bytes)) == digest {
        return Ok(bytes);
    }
    Err(FetchError::Unusable(format!("{url} does not have the digest that Debian signed")))
}

/// Downloads a file. The transfer has no time limit unless it stalls.
fn fetch(url: &str, max_bytes: u64, path: &Path) -> Result<Vec<u8>, FetchError> {
    let mut curl = Command::new("curl");
    curl.args(["--fail", "--silent", "--show-error", "--location", "--globoff", "--retry", "3"]);
    curl.args(["--connect-timeout", "30", "--speed-time", "60", "--max-filesize", &max_bytes.to_string()]);
    let output = run(curl.args(["--url", url, "--output"]).arg(path))
        .map_err(|error| FetchError::Unusable(error.to_string()))?;
    if output.status.success() {
        return Ok(fs::read(path)?);
    }
    // Advice may follow the reason.
    let errors = String::from_utf8_lossy(&output.stderr);
    let reason = errors.lines().rfind(|line| line.starts_with("curl: ("));
    let reason = reason.map_or_else(|| last_line(&output.stderr), str::to_owned);
    Err(FetchError::Unreachable(format!("{url}: {reason}")))
}
