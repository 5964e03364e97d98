//! Downloads Debian's package of static emulators, and unpacks two of them into the storage path's cache.
//!
//! The package's hash is pinned, so the workstation needs neither apt nor Debian's keys, and any mirror will do.
//! Mirrors drop a package once a newer version replaces it, but Debian's snapshot archive keeps it.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use hostos_api::Arch;
use hostos_api::manifest::ReleaseFile;
use machine_core::driver::{Cancel, DriverError};
use machine_release::ReleaseError;
use machine_store::Store;

use super::download::{MIRROR_VARIABLE, mirror, snapshot};
use super::{VARIABLE, guests};

/// The package's version in Debian 13.
const VERSION: &str = "10.0.13+ds-0+deb13u1";
/// How long to wait for another command's download.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3600);

/// Returns the package's size and SHA-256, as in Debian's signed package index, and its SHA-1.
fn pinned(host: Arch) -> (u64, &'static str, &'static str) {
    if host == Arch::Arm64 {
        (
            64_178_608,
            "c73711af02b97cd5e2667e735d9c06890c57165517110ca4e646c95a7083158d",
            "02b553a4532192bc999d15408d1e56d7b254906f",
        )
    } else {
        (
            71_089_852,
            "ca6ede739327a20ae5a3498230c8a3a9a072c586e131bc6bcc1201eb1725e336",
            "dec1373851d29f91642c197f4a339d0d2ad25ed0",
        )
    }
}

/// Returns the cache directory of the emulators for `host`. The directory exists only once the download is complete.
pub(super) fn cached(host: Arch, store: &Store, cancel: &Cancel) -> Result<PathBuf, DriverError> {
    let cache = store.cache().join("emulators");
    let [directory, package, part] =
        ["", ".deb", ".part"].map(|suffix| cache.join(format!("{VERSION}-{host}{suffix}")));
    if directory.exists() {
        return Ok(directory);
    }
    let failed = || DriverError::failed(format!("could not store the emulators in {}", cache.display()));
    let lock = store.lock_downloads(LOCK_TIMEOUT, &|| cancel.is_cancelled());
    cancel.check()?;
    let _lock = lock.map_err(|error| failed().source(error))?;
    if directory.exists() {
        return Ok(directory);
    }
    store.make_dir(&part).map_err(|error| failed().source(error))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| failed().source(error))?;
    let cancelled = async {
        while !cancel.is_cancelled() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let fetched = runtime.block_on(async {
        tokio::select! {
            fetched = fetch(host, &package) => fetched.map_err(|error| explain(error, host)),
            () = cancelled => Err(DriverError::cancelled()),
        }
    });
    runtime.shutdown_background();
    fetched?;
    let unpacked = unpack(&package, host, &part, cancel);
    cancel.check()?;
    unpacked.and_then(|()| fs::rename(&part, &directory)).map_err(|error| failed().source(error))?;
    // The package is no longer needed, so a failure only wastes disk space.
    let _ = fs::remove_file(&package);
    Ok(directory)
}

async fn fetch(host: Arch, package: &Path) -> Result<(), ReleaseError> {
    let client =
        machine_release::client_builder(hostos_trust::roots()).build().map_err(ReleaseError::Setup)?;
    let (size, sha256, sha1) = pinned(host);
    let file = ReleaseFile { sha256: sha256.to_owned(), size };
    let from = async |url: String| {
        let _ = writeln!(io::stderr(), "downloading Debian's qemu-user ({} MB) from {url}", size / 1_000_000);
        machine_release::fetch_file(&client, &url, &file, package, &|_| {}).await
    };
    let mirror = mirror();
    let mirror = mirror.trim_end_matches('/');
    match from(format!("{mirror}/pool/main/q/qemu/qemu-user_{VERSION}_{host}.deb")).await {
        Err(ReleaseError::Refused { status: 404, .. }) => from(snapshot(sha1)).await,
        other => other,
    }
}

fn explain(error: ReleaseError, host: Arch) -> DriverError {
    let failure = match error {
        ReleaseError::Damaged(url) => {
            DriverError::check(format!("{url} does not have the hash of Debian's package"))
        }
        other => DriverError::check("could not download the emulators").source(other),
    };
    failure.hint(format!(
        "try again, name another mirror in {MIRROR_VARIABLE}, or name a directory with QEMU's static user-mode \
         emulators for {host} in {VARIABLE}"
    ))
}

fn unpack(package: &Path, host: Arch, directory: &Path, cancel: &Cancel) -> io::Result<()> {
    let mut wanted = Vec::from(guests(host).map(|guest| format!("qemu-{}", guest.name)));
    let data = member(BufReader::new(File::open(package)?), "data.tar.xz")?;
    let mut archive = tar::Archive::new(lzma_rust2::XzReader::new(data, true));
    for entry in archive.entries()?.take_while(|_| !cancel.is_cancelled()) {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let is_it = |name: &String| path.ends_with(Path::new("usr/bin").join(name));
        let Some(index) = wanted.iter().position(is_it) else { continue };
        let mut file = File::create(directory.join(wanted.swap_remove(index)))?;
        io::copy(&mut entry, &mut file)?;
        file.sync_all()?;
        if wanted.is_empty() {
            return Ok(());
        }
    }
    Err(io::Error::other(format!("the package has no {}", wanted.join(" or "))))
}

/// Opens one member of an `ar` archive, such as a Debian package.
fn member<R: Read>(mut archive: R, name: &str) -> io::Result<io::Take<R>> {
    archive.read_exact(&mut [0; 8])?;
    loop {
        let mut header = [0; 60];
        archive.read_exact(&mut header)?;
        let size = str::from_utf8(&header[48..58]).ok().and_then(|size| size.trim().parse::<u64>().ok());
        let size = size.ok_or(io::ErrorKind::InvalidData)?;
        if header.starts_with(name.as_bytes()) {
            return Ok(archive.take(size));
        }
        io::copy(&mut archive.by_ref().take(size.next_multiple_of(2)), &mut io::sink())?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_found_behind_one_of_odd_length() {
        let file = |name: &str, body: &str| format!("{name:48}{:<10}`\n{body}", body.len());
        let archive = format!("!<arch>\n{}\n{}rest", file("control", "odd"), file("data.tar.xz", "data"));
        assert_eq!(io::read_to_string(member(archive.as_bytes(), "data.tar.xz").unwrap()).unwrap(), "data");
        assert!(member(archive.as_bytes(), "other").is_err());
    }
}
