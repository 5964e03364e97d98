//! Fetches Debian's source packages, which are checked against the same signed lists as binary packages. Sources are
//! needed only to publish a release.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::{Lists, PackageError, apt, mirror, of_suite};
use crate::Progress;
use crate::notices::Source;

/// The pseudo-architecture under which Debian's archive lists source packages.
pub(super) const ARCH: &str = "source";

/// Returns a tar archive of the files of a source package.
///
/// The archive is kept in the directory `sources` of `cache`, because Debian removes a version once it has been
/// replaced. A file that the user has put there under the [right name](Source::file_name) is used as it is.
pub fn source_package(
    source: &Source,
    cache: &Path,
    progress: Progress<'_>,
) -> Result<PathBuf, PackageError> {
    let archive = cache.join("sources").join(source.file_name());
    if !archive.exists() {
        let suite = source.suite.as_deref().ok_or_else(|| unknown(source))?;
        progress(&format!("downloading the source of {} {}", source.name, source.version));
        download(source, &of_suite(suite, ARCH, Lists::Current, cache)?, &archive)?;
    }
    Ok(archive)
}

pub(super) fn unknown(source: &Source) -> PackageError {
    PackageError::Unknown { name: format!("{} {}", source.name, source.version) }
}

pub(super) fn download(source: &Source, cache: &Path, archive: &Path) -> Result<(), PackageError> {
    let unwritable = |source| PackageError::Cache { path: archive.to_owned(), source };
    let work = tempfile::Builder::new().prefix(".source-").tempdir_in(cache).map_err(unwritable)?;
    let download = if mirror::has_index(cache) { mirror::download_source } else { apt::download_source };
    download(source, cache, work.path())?;
    pack(work.path(), archive).map_err(unwritable)
}

/// Writes the files in `dir` to `archive`, which appears only once it is complete.
fn pack(dir: &Path, archive: &Path) -> io::Result<()> {
    let mut names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.sort();
    let partial = dir.join(".partial");
    let mut builder = tar::Builder::new(File::create(&partial)?);
    builder.mode(tar::HeaderMode::Deterministic);
    builder.sparse(false);
    for name in names {
        builder.append_path_with_name(dir.join(&name), name)?;
    }
    builder.into_inner()?.sync_all()?;
    fs::create_dir_all(archive.with_file_name(""))?;
    fs::rename(partial, archive)
}
