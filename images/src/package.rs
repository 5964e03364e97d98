//! Fetches a Debian package with `apt-get download` and unpacks it with `dpkg-deb`, installing nothing.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";
/// In a cache that does not use the host's sources.
const SETTINGS: &str = "apt.conf";
/// Whatever the host allows itself, signatures and their dates are checked. Its hooks, pins and installed packages
/// play no part.
const OWN_STATE: &str = r#"
APT::Architecture "$ARCH";
#clear APT::Architectures;
APT::Architectures { "$ARCH"; };
Dir::Etc::sourcelist "CACHE/sources.list";
Dir::Etc::sourceparts "-";
Dir::Etc::preferences "CACHE/no-pins";
Dir::Etc::preferencesparts "/dev/null";
Dir::State::lists "CACHE/lists";
Dir::State::status "/dev/null";
Dir::Cache::srcpkgcache "";
Acquire::AllowInsecureRepositories "false";
Acquire::AllowDowngradeToInsecureRepositories "false";
Acquire::Check-Date "true";
Acquire::Check-Valid-Until "true";
Acquire::Languages "none";
APT::Get::AllowUnauthenticated "false";
#clear APT::Default-Release;
#clear APT::Update;
#clear Acquire::IndexTargets::deb::DEP-11;
"#;
const FETCHING: [&str; 5] = ["-q", "-o", "APT::Sandbox::User=root", "-o", "Acquire::http::Timeout=30"];

/// Why a package is not at hand.
#[derive(Debug, thiserror::Error)]
pub enum PackageError {
    /// A tool of Debian's is missing.
    #[error("cannot run `{tool}`; a release is built on Debian or one of its children, with apt and dpkg")]
    Tool {
        /// Its name.
        tool: String,
        /// Why.
        source: io::Error,
    },
    /// apt does not know the package.
    #[error("apt knows no package `{name}`; run `apt-get update` and try again")]
    Unknown {
        /// Its name.
        name: String,
    },
    /// The download failed.
    #[error(
        "apt-get could not download `{name}`: {reason}; is there a network, and is `apt-get update` recent?"
    )]
    Download {
        /// Its name.
        name: String,
        /// apt's own last words.
        reason: String,
    },
    /// The archive does not unpack.
    #[error("dpkg-deb could not unpack {}: {reason}", archive.display())]
    Unpack {
        /// The archive.
        archive: PathBuf,
        /// dpkg's own last words.
        reason: String,
    },
    /// The cache cannot be written.
    #[error("cannot write {}", path.display())]
    Cache {
        /// What.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
}

/// A package of one exact version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) version: String,
}

/// The package that the meta package `meta` stands for: its first dependency whose name starts with
/// `prefix`.
pub(crate) fn resolve(meta: &str, prefix: &str, cache: &Path) -> Result<Package, PackageError> {
    let unknown = || PackageError::Unknown { name: meta.to_owned() };
    let shown = run(apt("apt-cache", cache)?.args(["show", "--no-all-versions", meta]))?;
    let text = String::from_utf8_lossy(&shown.stdout).into_owned();
    let name = field(&text, "Depends").and_then(|depends| first_with(depends, prefix)).ok_or_else(unknown)?;
    candidate(&name, cache)
}

/// The version of `name` that apt would install.
pub(crate) fn candidate(name: &str, cache: &Path) -> Result<Package, PackageError> {
    let shown = run(apt("apt-cache", cache)?.args(["show", "--no-all-versions", name]))?;
    let text = String::from_utf8_lossy(&shown.stdout).into_owned();
    let version = field(&text, "Version").ok_or_else(|| PackageError::Unknown { name: name.to_owned() })?;
    Ok(Package { name: name.to_owned(), version: version.to_owned() })
}

/// The directory below `cache` into which `package` is unpacked; fetched once, kept for ever.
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
    let archive = download(package, cache, work.path())?;
    progress(&format!("unpacking {}", package.name));
    let content = work.path().join("content");
    let unpacked = run(Command::new("dpkg-deb").arg("-x").arg(&archive).arg(&content))?;
    if !unpacked.status.success() {
        return Err(PackageError::Unpack { archive, reason: last_line(&unpacked.stderr) });
    }
    match fs::rename(&content, &dir) {
        // Another build was faster.
        Err(_) if dir.is_dir() => {}
        result => result.map_err(|source| PackageError::Cache { path: dir.clone(), source })?,
    }
    Ok(dir)
}

/// The directory below `cache` with the files of Debian's package `name` for any of its architectures, such as `armhf`.
pub fn foreign_package(
    name: &str,
    arch: &str,
    cache: &Path,
    progress: crate::Progress<'_>,
) -> Result<PathBuf, PackageError> {
    let cache = of_suite(crate::Series::default().suite, arch, Lists::MayBeOld, cache)?;
    unpacked(&candidate(name, &cache)?, &cache, progress)
}

/// What to do if package lists cannot be refreshed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lists {
    /// Use those of the last build.
    MayBeOld,
    /// Fail.
    Current,
}

/// A cache for the packages of one release and architecture of Debian, from the mirrors that this host uses. It has
/// sources and package lists of its own, which this call refreshes, so the host's stay as they are.
pub(crate) fn of_suite(suite: &str, arch: &str, lists: Lists, cache: &Path) -> Result<PathBuf, PackageError> {
    let fail = |reason| PackageError::Download { name: format!("package lists of {suite}"), reason };
    let format =
        ["indextargets", "--format", "$(REPO_URI) $(LABEL)", "Origin: Debian", "Identifier: Packages"];
    let mirrors = run(apt("apt-get", cache)?.args(format))?;
    let sources = sources(&String::from_utf8_lossy(&mirrors.stdout), suite, arch).ok_or_else(|| {
        fail("this host's apt must use both Debian's archive and its security archive".to_owned())
    })?;
    let cache = cache.join(if arch == "amd64" { suite.to_owned() } else { format!("{suite}-{arch}") });
    let settings = OWN_STATE.replace("$ARCH", arch);
    let write = || {
        fs::create_dir_all(cache.join("lists/partial"))?;
        fs::write(cache.join("sources.list"), sources)?;
        fs::write(cache.join(SETTINGS), settings.replace("CACHE", &cache.canonicalize()?.to_string_lossy()))
    };
    write().map_err(|source| PackageError::Cache { path: cache.clone(), source })?;
    let strict = (lists == Lists::Current).then_some("--error-on=any");
    let updated = run(apt("apt-get", &cache)?.args(FETCHING).args(strict).arg("update"))?;
    if updated.status.success() {
        return Ok(cache);
    }
    // Its last line only says that something failed.
    let errors = String::from_utf8_lossy(&updated.stderr);
    Err(fail(errors.lines().collect::<Vec<_>>().join(" ")))
}

/// The sources of `suite`. Each line of `mirrors` has an address and the label of its archive.
fn sources(mirrors: &str, suite: &str, arch: &str) -> Option<String> {
    let line = |label: &str, suffix: &str| {
        let (address, _) =
            mirrors.lines().filter_map(|line| line.split_once(' ')).find(|it| it.1 == label)?;
        Some(format!(
            "deb [arch={arch} signed-by={KEYRING}] {address} {suite}{suffix} main non-free-firmware\n"
        ))
    };
    Some(line("Debian", "")? + &line("Debian-Security", "-security")?)
}

fn download(package: &Package, cache: &Path, into: &Path) -> Result<PathBuf, PackageError> {
    let fail = |reason| PackageError::Download { name: package.name.clone(), reason };
    let wanted = format!("{}={}", package.name, package.version);
    let got = run(apt("apt-get", cache)?.args(FETCHING).args(["download", &wanted]).current_dir(into))?;
    if !got.status.success() {
        return Err(fail(last_line(&got.stderr)));
    }
    let mut found =
        fs::read_dir(into).map_err(|source| PackageError::Cache { path: into.to_owned(), source })?;
    found
        .find_map(|entry| {
            entry.ok().map(|entry| entry.path()).filter(|path| path.extension() == Some("deb".as_ref()))
        })
        .ok_or_else(|| fail("it left no archive behind".to_owned()))
}

/// Containers turn apt's index cache off, and each call then reads all package lists for seconds. This one has its own.
fn apt(tool: &str, cache: &Path) -> Result<Command, PackageError> {
    let cache = fs::create_dir_all(cache)
        .and_then(|()| cache.canonicalize())
        .map_err(|source| PackageError::Cache { path: cache.to_owned(), source })?;
    let mut command = Command::new(tool);
    command.arg("-o").arg(format!("Dir::Cache::pkgcache={}/apt-index.bin", cache.display()));
    if cache.join(SETTINGS).exists() {
        command.arg("-c").arg(cache.join(SETTINGS));
    }
    Ok(command)
}

fn run(command: &mut Command) -> Result<Output, PackageError> {
    let tool = command.get_program().to_string_lossy().into_owned();
    command.env("LC_ALL", "C").output().map_err(|source| PackageError::Tool { tool, source })
}

fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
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

    #[test]
    fn a_suite_comes_from_the_hosts_mirrors_and_never_without_security_fixes() {
        let mirrors = "http://a/ Debian Backports\nhttp://b/ Debian\nhttp://c/ Debian-Security\n";
        let text = sources(mirrors, "trixie", "arm64").unwrap();
        assert!(text.starts_with("deb [arch=arm64 "));
        assert!(
            text.contains("] http://b/ trixie main") && text.contains("] http://c/ trixie-security main")
        );
        assert_eq!(sources("http://b/ Debian\n", "trixie", "amd64"), None);
    }
}
