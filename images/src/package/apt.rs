//! Accesses Debian's archive through this host's apt. It uses the host's mirrors, proxies and credentials, but keeps
//! its state separate.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::{Lists, Package, PackageError, last_line, run, source};
use crate::notices::Source;

const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";
/// The name of the apt configuration file in a suite's cache. The file makes apt use that cache's sources and package
/// lists instead of the host's.
const SETTINGS: &str = "apt.conf";
/// The apt settings that ignore the host's hooks, pins and installed packages. Signatures and their dates are always
/// checked, whatever the host's settings are.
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

/// Returns the apt sources for `suite`, if this host has an apt that uses Debian's archive and its security archive.
pub(super) fn host_sources(suite: &str, arch: &str, cache: &Path) -> Option<String> {
    let format =
        ["indextargets", "--format", "$(REPO_URI) $(LABEL)", "Origin: Debian", "Identifier: Packages"];
    let mirrors = run(apt("apt-get", cache).ok()?.args(format)).ok()?;
    sources(&String::from_utf8_lossy(&mirrors.stdout), suite, arch)
}

/// Updates the package lists in `cache`, and returns whether all of them were downloaded. The host's own package lists
/// are not changed.
pub(super) fn refresh(
    sources: &str,
    suite: &str,
    arch: &str,
    lists: Lists,
    cache: &Path,
) -> Result<bool, PackageError> {
    let fail = |reason| PackageError::Download { name: format!("package lists of {suite}"), reason };
    let arch = if arch == source::ARCH { hostos_api::Arch::NATIVE.name() } else { arch };
    let settings = OWN_STATE.replace("$ARCH", arch);
    let write = || {
        fs::create_dir_all(cache.join("lists/partial"))?;
        fs::write(cache.join("sources.list"), sources)?;
        fs::write(cache.join(SETTINGS), settings.replace("CACHE", &cache.canonicalize()?.to_string_lossy()))
    };
    write().map_err(|source| PackageError::Cache { path: cache.to_owned(), source })?;
    let strict = (lists == Lists::Current).then_some("--error-on=any");
    let updated = run(apt("apt-get", cache)?.args(FETCHING).args(strict).arg("update"))?;
    let errors = String::from_utf8_lossy(&updated.stderr);
    if updated.status.success() {
        // apt reports an unreachable mirror only in this warning.
        return Ok(!errors.contains("Failed to fetch"));
    }
    // Report all lines, because apt's last line only says that something failed.
    Err(fail(errors.lines().collect::<Vec<_>>().join(" ")))
}

/// The control fields of the version that apt would install; empty if there is none.
pub(super) fn show(name: &str, cache: &Path) -> Result<String, PackageError> {
    let shown = run(apt("apt-cache", cache)?.args(["show", "--no-all-versions", name]))?;
    Ok(String::from_utf8_lossy(&shown.stdout).into_owned())
}

/// Unpacks a package with dpkg, which every host with apt has.
pub(super) fn unpack(archive: &Path, into: &Path) -> Result<(), PackageError> {
    let unpacked = run(Command::new("dpkg-deb").arg("-x").arg(archive).arg(into))?;
    if unpacked.status.success() {
        return Ok(());
    }
    Err(PackageError::Unpack { archive: archive.to_owned(), reason: last_line(&unpacked.stderr) })
}

/// Renders the apt sources for `suite`. Each line of `mirrors` has a mirror's address and the label of its archive.
fn sources(mirrors: &str, suite: &str, arch: &str) -> Option<String> {
    let start = if arch == source::ARCH { "deb-src [".to_owned() } else { format!("deb [arch={arch} ") };
    let line = |label: &str, suffix: &str| {
        let (address, _) =
            mirrors.lines().filter_map(|line| line.split_once(' ')).find(|it| it.1 == label)?;
        Some(format!("{start}signed-by={KEYRING}] {address} {suite}{suffix} main non-free-firmware\n"))
    };
    Some(line("Debian", "")? + &line("Debian-Security", "-security")?)
}

pub(super) fn download(package: &Package, cache: &Path, into: &Path) -> Result<PathBuf, PackageError> {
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

pub(super) fn download_source(source: &Source, cache: &Path, into: &Path) -> Result<(), PackageError> {
    let wanted = format!("{}={}", source.name, source.version);
    let words = ["source", "--download-only", "--only-source", &wanted];
    let output = run(apt("apt-get", cache)?.args(FETCHING).args(words).current_dir(into))?;
    if output.status.success() {
        return Ok(());
    }
    // The first error has the reason, and the last one only says that something failed.
    let errors = String::from_utf8_lossy(&output.stderr);
    let reason = errors.lines().find_map(|line| line.strip_prefix("E: ")).unwrap_or(errors.trim());
    Err(PackageError::Download { name: wanted, reason: reason.to_owned() })
}

/// Builds an apt command with its own index cache. In containers, apt's usual cache is turned off. Without a cache,
/// each call would spend seconds reading all package lists.
fn apt(tool: &str, cache: &Path) -> Result<Command, PackageError> {
    let cache = fs::create_dir_all(cache)
        .and_then(|()| cache.canonicalize())
        .map_err(|source| PackageError::Cache { path: cache.to_owned(), source })?;
    let mut command = Command::new(tool);
    command.arg("-o").arg(format!("Dir::Cache::pkgcache={}/apt-index.bin", cache.display()));
    // Otherwise apt would also write the host's `srcpkgcache` index, which requires root.
    command.args(["-o", "Dir::Cache::srcpkgcache="]);
    if cache.join(SETTINGS).exists() {
        command.arg("-c").arg(cache.join(SETTINGS));
    }
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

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
