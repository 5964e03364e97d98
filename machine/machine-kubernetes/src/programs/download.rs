//! Downloads Kubernetes' server archive, checks it, and unpacks the programs into the storage path's cache.
//!
//! The programs are not downloaded separately, because Kubernetes' release notes list a hash only for the archive, and
//! the total size is about the same. The archive of a pinned release must match the hash in the release notes, whichever
//! server it comes from. Other versions must match the hash that their server publishes.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hostos_api::Arch;
use hostos_api::manifest::ReleaseFile;
use kube_core::Version;
use kube_core::layout::Program;
use machine_core::driver::{Cancel, DriverError, ErrorKind};
use machine_release::ReleaseError;
use machine_store::Store;
use sha2::Sha512;

use crate::{Result, block_on, could_not};

const SERVER: &str = "https://dl.k8s.io";
/// The maximum size of the archive, and of each program in it.
const MAX_SIZE: u64 = 2 << 30;
/// How long to wait for another command's download.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3600);
const BAR_WIDTH: u64 = 30;
const OFFLINE: &str = "without internet, name a directory with the programs: `--kubernetes-dir DIR`";

/// Returns the cache directory of a version's programs. The directory exists only once the download is complete.
pub(super) fn cached(
    mirror: Option<&str>,
    version: Version,
    arch: Arch,
    store: &Store,
    cancel: &Cancel,
) -> Result<PathBuf> {
    let cache = store.cache().join("kubernetes");
    let [directory, archive, part] =
        ["", ".tar.gz", ".part"].map(|suffix| cache.join(format!("{version}-{arch}{suffix}")));
    if directory.exists() {
        return Ok(directory);
    }
    let lock = store.lock_downloads(LOCK_TIMEOUT, &|| cancel.is_cancelled());
    cancel.check()?;
    let _lock = lock.map_err(could_not("download to", &cache))?;
    if directory.exists() {
        return Ok(directory);
    }
    store.make_dir(&cache).map_err(could_not("download to", &cache))?;
    let server = mirror.unwrap_or(SERVER).trim_end_matches('/');
    let url = format!("{server}/release/{version}/kubernetes-server-linux-{arch}.tar.gz");
    block_on(cancel, async {
        fetch(&url, version, &archive).await.map_err(|error| explain(error, version, mirror))
    })?;
    let unpacked = check_pinned(&archive, &url, version, arch).and_then(|()| unpack(&archive, &part));
    // Neither the archive nor a partly unpacked directory is of use to a later attempt.
    let _ = fs::remove_file(&archive);
    unpacked.inspect_err(|_| drop(fs::remove_dir_all(&part)))?;
    fs::rename(&part, &directory).map_err(could_not("create", &directory))?;
    Ok(directory)
}

async fn fetch(url: &str, version: Version, archive: &Path) -> std::result::Result<(), ReleaseError> {
    let client =
        machine_release::client_builder(hostos_trust::roots()).build().map_err(ReleaseError::Setup)?;
    let invalid = |reason: &str| ReleaseError::NotARelease { url: url.to_owned(), reason: reason.to_owned() };
    let listed = machine_release::fetch_small(&client, &format!("{url}.sha256")).await?;
    let sha256 =
        String::from_utf8_lossy(&listed).split_whitespace().next().unwrap_or_default().to_lowercase();
    if !hex::decode(&sha256).is_ok_and(|bytes| bytes.len() == 32) {
        return Err(invalid("its .sha256 is not a hash"));
    }
    let head = client.head(url).send().await;
    let head = head
        .map_err(|source| ReleaseError::Unreachable { url: url.to_owned(), source: source.without_url() })?;
    if !head.status().is_success() {
        return Err(ReleaseError::Refused { url: url.to_owned(), status: head.status().as_u16() });
    }
    let size = head.headers().get("content-length").and_then(|size| size.to_str().ok()?.parse::<u64>().ok());
    let size =
        size.filter(|size| (1..=MAX_SIZE).contains(size)).ok_or_else(|| invalid("it has no valid length"))?;
    let _ = writeln!(io::stderr(), "downloading Kubernetes {version} ({} MB) from {url}", size / 1_000_000);
    let is_terminal = io::stderr().is_terminal();
    let shown = std::cell::Cell::new(u64::MAX);
    let report = |done: u64| {
        if is_terminal && shown.replace(done / 1_000_000) != done / 1_000_000 {
            let _ = write!(io::stderr(), "\r{}", bar(done, size));
        }
    };
    let fetched =
        machine_release::fetch_file(&client, url, &ReleaseFile { sha256, size }, archive, &report).await;
    if shown.get() != u64::MAX {
        let _ = writeln!(io::stderr(), "\r{}", bar(fs::metadata(archive).map_or(0, |it| it.len()), size));
    }
    fetched
}

fn bar(done: u64, total: u64) -> String {
    let filled = "#".repeat((done.min(total) * BAR_WIDTH / total) as usize);
    format!("[{filled:<0$}] {1:>3} of {2} MB", BAR_WIDTH as usize, done / 1_000_000, total / 1_000_000)
}

fn explain(error: ReleaseError, version: Version, mirror: Option<&str>) -> DriverError {
    let (message, hint) = match &error {
        ReleaseError::Damaged(url) => return wrong_hash(url, "its server publishes"),
        ReleaseError::Refused { status: 404, .. } if mirror.is_some() => (
            format!("the mirror has no Kubernetes {version}"),
            format!(
                "check RMACHINE_KUBERNETES_MIRROR, which must have the paths of {SERVER}, and the version"
            ),
        ),
        ReleaseError::Refused { status: 404, .. } => (
            format!("there is no Kubernetes {version} to download"),
            format!("choose a released version, such as {}", Version::DEFAULT),
        ),
        _ => (
            format!("could not download Kubernetes {version}"),
            format!("run the same command again to resume the download; {OFFLINE}"),
        ),
    };
    DriverError::check(message).source(error).hint(hint)
}

fn wrong_hash(url: &str, whose: &str) -> DriverError {
    DriverError::check(format!("{url} does not have the hash that {whose}")).hint(
        "it was damaged or changed on its way, and is deleted: try again, or check your proxy or mirror",
    )
}

fn check_pinned(archive: &Path, url: &str, version: Version, arch: Arch) -> Result<()> {
    match version.pinned_sha512(arch.name()) {
        Some(pinned) if pinned != super::hash::<Sha512>(archive)? => {
            Err(wrong_hash(url, "Kubernetes' release notes name"))
        }
        _ => Ok(()),
    }
}

fn unpack(archive: &Path, directory: &Path) -> Result<()> {
    let mut wanted = Vec::from_iter(Program::ALL.map(Program::name).into_iter().chain(["kubectl"]));
    let mut copy = || -> io::Result<()> {
        fs::create_dir_all(directory)?;
        let mut tar = tar::Archive::new(flate2::read::GzDecoder::new(File::open(archive)?));
        for entry in tar.entries()? {
            let entry = entry?;
            let path = entry.path()?.into_owned();
            let is_it = |name: &&str| path.ends_with(Path::new("server/bin").join(name));
            let Some(index) = wanted.iter().position(is_it) else { continue };
            let mut options = File::options();
            options.write(true).create(true).truncate(true).mode(0o755);
            let mut file = options.open(directory.join(wanted.swap_remove(index)))?;
            io::copy(&mut entry.take(MAX_SIZE), &mut file)?;
            file.sync_all()?;
        }
        Ok(())
    };
    let failed = |error| DriverError { kind: ErrorKind::Check, ..could_not("unpack", archive)(error) };
    copy().map_err(failed)?;
    match wanted.first() {
        Some(name) => Err(DriverError::check(format!("the downloaded archive of Kubernetes has no {name}"))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_version_is_pinned_for_every_architecture() {
        assert!(Arch::ALL.iter().all(|arch| Version::DEFAULT.pinned_sha512(arch.name()).is_some()));
    }

    #[test]
    fn the_bar_fills() {
        assert_eq!(bar(90_000_000, 270_000_000), "[##########                    ]  90 of 270 MB");
    }
}
