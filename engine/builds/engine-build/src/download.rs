//! `ADD URL`: downloads a file into a temporary directory, where it stays until the build step has copied it.

use std::fs::{File, FileTimes, OpenOptions, create_dir};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use engine_image::overlay;

use crate::builder::Builder;
use crate::copy::{self, Source};
use crate::error::BuildError;

/// The metadata of a file that the host has downloaded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fetched {
    /// The file name, taken from the URL or from the server. May be empty.
    pub name: String,
    /// The modification time, in seconds since 1970.
    pub modified: Option<i64>,
}

/// A downloaded file. Dropping it deletes its directory.
pub(crate) struct Downloaded {
    directory: PathBuf,
    root: OwnedFd,
    pub source: Source,
}

impl Downloaded {
    pub(crate) fn root(&self) -> &OwnedFd {
        &self.root
    }
}

impl Drop for Downloaded {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.directory) {
            tracing::debug!(directory = %self.directory.display(), %error, "could not remove a download");
        }
    }
}

/// A guard that deletes the directory if the download fails.
struct Directory {
    path: Option<PathBuf>,
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Some(directory) = &self.path {
            // The directory may never have been created.
            let _ = std::fs::remove_dir_all(directory);
        }
    }
}

const PARTIAL: &str = "partial";
/// The placeholder name of a download without a file name. The destination of such a download must provide the real
/// name.
const UNNAMED: &str = "file";

impl Builder {
    /// Downloads `url`. Fails if the download has no file name and `destination` ends with `/`.
    pub(crate) fn download(&mut self, url: &str, destination: &str) -> Result<Downloaded, BuildError> {
        let failed = |error: std::io::Error| BuildError::failed(format!("ADD failed: {url}: {error}"));
        let path = self.store.scratch();
        let mut directory = Directory { path: Some(path.clone()) };
        create_dir(&path).map_err(failed)?;
        let partial = path.join(PARTIAL);
        let file = new_file(&partial).map_err(failed)?;
        let host = self.host.clone();
        let sink = self.quiet_sink();
        let into = file.try_clone().map_err(failed)?;
        let fetched = self.wait({
            let url = url.to_owned();
            async move { host.download(&url, into, sink).await }
        })?;
        let fetched = fetched.map_err(|reason| BuildError::failed(format!("ADD failed: {reason}")))?;
        if fetched.name.is_empty() && destination.ends_with('/') {
            return Err(BuildError::failed(format!(
                "ADD failed: cannot determine filename for source {url}"
            )));
        }
        set_time(&file, fetched.modified).map_err(failed)?;
        let name = if fetched.name.is_empty() { UNNAMED } else { fetched.name.as_str() };
        std::fs::rename(&partial, path.join(name)).map_err(failed)?;
        let root = overlay::open_directory(&path).map_err(failed)?;
        let source = copy::downloaded(root.as_fd(), name)?;
        directory.path = None;
        Ok(Downloaded { directory: path, root, source })
    }
}

/// Creates a file with mode 0600, so that only root can access it. Docker gives downloaded files the same mode in an
/// image.
pub(crate) fn new_file(path: &std::path::Path) -> std::io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

/// Sets a download's modification time. The default is 1970, so that the layer does not depend on the date of the
/// build.
pub(crate) fn set_time(file: &File, modified: Option<i64>) -> std::io::Result<()> {
    let seconds = modified.and_then(|s| u64::try_from(s).ok()).unwrap_or(0);
    let time = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
    file.set_times(FileTimes::new().set_modified(time).set_accessed(time))
}
