//! Fetches and unpacks Debian's packages on any Linux, installing nothing.
//!
//! This uses the host's [`apt`] if it is configured for Debian's archives and the user has not named a mirror.
//! Otherwise it reads a [`mirror`] directly. Both methods take the newest version from a Debian release and its
//! security archive, and verify it against Debian's signed package lists.

mod apt;
mod deb;
mod mirror;
mod program;
mod recent;
mod signed;
mod source;
mod version;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use mirror::Mirrors;
pub use program::debian13_program;
pub use recent::expire_lists;
pub use source::source_package;

/// The Debian release that supplies every package that belongs neither to a kernel series nor to the boot loader.
pub(crate) const BASE_SUITE: &str = "bookworm";

/// Why a package could not be fetched.
#[derive(Debug, thiserror::Error)]
pub enum PackageError {
    /// A program is missing.
    #[error("cannot run `{tool}`, which is needed to fetch Debian's packages")]
    Tool {
        /// The name of the missing program.
        tool: String,
        /// The error from starting the program.
        source: io::Error,
    },
    /// The package lists do not have the package.
    #[error("Debian's package lists have no `{name}`; check the network and try again")]
    Unknown {
        /// The name of the package.
        name: String,
    },
    /// The download failed.
    #[error(
        "could not download `{name}`: {reason}; try again, or name other mirrors in RMACHINE_DEBIAN_MIRROR and \
         RMACHINE_DEBIAN_SECURITY_MIRROR"
    )]
    Download {
        /// The name of the package.
        name: String,
        /// Why the download failed.
        reason: String,
    },
    /// The package's archive could not be unpacked.
    #[error("could not unpack {}: {reason}", archive.display())]
    Unpack {
        /// The path of the archive.
        archive: PathBuf,
        /// Why unpacking failed.
        reason: String,
    },
    /// The cache cannot be written.
    #[error("cannot write {}", path.display())]
    Cache {
        /// The path that could not be written.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// A package of one exact version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) version: String,
    /// The package's entry in the package lists.
    pub(crate) fields: String,
}

/// A package whose files are in the cache.
pub(crate) struct Unpacked {
    pub(crate) dir: PathBuf,
    pub(crate) fields: String,
}

impl Unpacked {
    pub(crate) fn newest(
        name: &str,
        cache: &Path,
        progress: crate::Progress<'_>,
    ) -> Result<Self, PackageError> {
        let package = candidate(name, cache)?;
        Ok(Self { dir: unpacked(&package, cache, progress)?, fields: package.fields })
    }
}

/// Resolves the meta package `meta` to its first dependency whose name starts with `prefix`.
pub(crate) fn resolve(meta: &str, prefix: &str, cache: &Path) -> Result<Package, PackageError> {
    let unknown = || PackageError::Unknown { name: meta.to_owned() };
    let text = show(meta, cache)?;
    let name = field(&text, "Depends").and_then(|depends| first_with(depends, prefix)).ok_or_else(unknown)?;
    candidate(&name, cache)
}

/// Returns the newest version of `name`. `cache` must come from [`of_suite`], as for the other functions of this
/// module.
pub(crate) fn candidate(name: &str, cache: &Path) -> Result<Package, PackageError> {
    let text = show(name, cache)?;
    let version = field(&text, "Version").ok_or_else(|| PackageError::Unknown { name: name.to_owned() })?;
    Ok(Package { name: name.to_owned(), version: version.to_owned(), fields: text })
}

/// Returns the directory under `cache` into which `package` is unpacked. The package is downloaded once and never
/// removed.
pub(crate) fn unpacked(
    package: &Package,
    cache: &Path,
    progress: crate::Progress<'_>,
) -> Result<PathBuf, PackageError> {
    let dir = cache.join(format!("{}_{}", package.name, package.version.replace(':', "%3a")));
    if dir.is_dir() {
        return Ok(dir);
    }
    let write = |source| PackageError::Cache { path: cache.to_owned(), source };
    fs::create_dir_all(cache).map_err(write)?;
    let work = tempfile::Builder::new().prefix(".unpack-").tempdir_in(cache).map_err(write)?;
    progress(&format!("downloading {} {}", package.name, package.version));
    let uses_mirror = mirror::has_index(cache);
    let download = if uses_mirror { mirror::download } else { apt::download };
    let unpack = if uses_mirror { deb::unpack } else { apt::unpack };
    let archive = download(package, cache, work.path()).or_else(|error| {
        // Debian may have replaced this version since the lists were refreshed.
        recent::expire(cache)?;
        Err(error)
    })?;
    progress(&format!("unpacking {}", package.name));
    let content = work.path().join("content");
    unpack(&archive, &content)?;
    match fs::rename(&content, &dir) {
        // Another build was faster.
        Err(_) if dir.is_dir() => {}
        result => result.map_err(|source| PackageError::Cache { path: dir.clone(), source })?,
    }
    Ok(dir)
}

/// Fetches Debian's package `name` for any Debian architecture, such as `armhf`. Returns the directory below `cache`
/// that holds its files.
pub fn foreign_package(
    name: &str,
    arch: &str,
    cache: &Path,
    progress: crate::Progress<'_>,
) -> Result<PathBuf, PackageError> {
    let cache = of_suite(BASE_SUITE, arch, Lists::MayBeOld, cache)?;
    unpacked(&candidate(name, &cache)?, &cache, progress)
}

/// How up to date the package lists must be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lists {
    /// The last build's lists suffice if they are recent, or if they cannot be refreshed.
    MayBeOld,
    /// The lists must be refreshed now.
    Current,
}

/// Returns the cache directory for the packages of one Debian release and architecture, after refreshing its package
/// lists as needed.
pub(crate) fn of_suite(suite: &str, arch: &str, lists: Lists, cache: &Path) -> Result<PathBuf, PackageError> {
    let sources = apt_sources(suite, arch, cache);
    let cache = cache.join(if arch == "amd64" { suite.to_owned() } else { format!("{suite}-{arch}") });
    // apt fails instead of waiting while another thread or process refreshes the same lists.
    let _lock = lock(&cache).map_err(|source| PackageError::Cache { path: cache.clone(), source })?;
    let mirrors = Mirrors::from_environment();
    let origin = sources.clone().unwrap_or_else(|| mirrors.addresses());
    if lists == Lists::MayBeOld && recent::is_recent(&cache, &origin) {
        return Ok(cache);
    }
    recent::expire(&cache)?;
    let is_complete = if let Some(sources) = sources {
        mirror::remove_index(&cache)?;
        apt::refresh(&sources, suite, arch, lists, &cache)?
    } else {
        mirrors.refresh(suite, arch, lists, &cache)?;
        true
    };
    if is_complete {
        recent::record(&cache, &origin)?;
    }
    Ok(cache)
}

/// Returns a fingerprint that changes whenever the package lists of a suite change. The lists are refreshed first,
/// unless they are recent.
pub(crate) fn lists_version(suite: &str, arch: &str, cache: &Path) -> Result<String, PackageError> {
    let cache = of_suite(suite, arch, Lists::MayBeOld, cache)?;
    let lists = if mirror::has_index(&cache) { mirror::LISTS } else { "lists" };
    Ok(crate::last_build::fingerprint(&cache.join(lists)))
}

fn lock(dir: &Path) -> io::Result<fs::File> {
    fs::create_dir_all(dir)?;
    let file = fs::File::create(dir.join("lock"))?;
    file.lock()?;
    Ok(file)
}

/// Returns whether packages are fetched with this host's apt. Without apt, fetching them needs `curl` and `gpgv`.
#[must_use]
pub fn uses_apt(cache: &Path) -> bool {
    apt_sources(BASE_SUITE, hostos_api::Arch::NATIVE.name(), cache).is_some()
}

/// Fails if Debian's archive is unreachable and `cache` has no package lists, so that a long build fails early.
pub fn check_archive(cache: &Path) -> Result<(), PackageError> {
    let cache = of_suite(BASE_SUITE, hostos_api::Arch::NATIVE.name(), Lists::MayBeOld, cache)?;
    // To apt, a mirror that it cannot reach is only a warning.
    candidate("libc6", &cache).map(drop)
}

fn apt_sources(suite: &str, arch: &str, cache: &Path) -> Option<String> {
    if mirror::is_named() { None } else { apt::host_sources(suite, arch, cache) }
}

fn show(name: &str, cache: &Path) -> Result<String, PackageError> {
    if mirror::has_index(cache) { mirror::show(name, cache) } else { apt::show(name, cache) }
}

fn run(command: &mut Command) -> Result<Output, PackageError> {
    let tool = command.get_program().to_string_lossy().into_owned();
    command.env("LC_ALL", "C").output().map_err(|source| PackageError::Tool { tool, source })
}

pub(crate) fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

fn first_with(depends: &str, prefix: &str) -> Option<String> {
    let names = depends.split(',').filter_map(|one| one.split_whitespace().next());
    names.into_iter().find(|name| name.starts_with(prefix)).map(ToOwned::to_owned)
}

fn last_line(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    text.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("it gave no reason").trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_real_package_is_read_out_of_the_meta_package() {
        let depends = "linux-base (>= 4), linux-image-6.1.0-56-cloud-amd64 (= 6.1.192-2)";
        assert_eq!(first_with(depends, "linux-image-").as_deref(), Some("linux-image-6.1.0-56-cloud-amd64"));
        assert_eq!(field("Package: a\nVersion: 6.1-2\n", "Version"), Some("6.1-2"));
    }
}
