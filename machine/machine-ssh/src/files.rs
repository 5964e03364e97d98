//! Copies files or whole directories over SFTP, preserving their permission bits.

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;

use glob::{MatchOptions, Pattern};
use russh_sftp::client::SftpSession;
use russh_sftp::client::error::Error as SftpError;
use russh_sftp::protocol::{FileAttributes, OpenFlags};
use tokio::io::{AsyncWriteExt, copy};
use tokio::time::timeout;

use crate::{Session, SshError};

const OPEN_LIMIT: Duration = Duration::from_secs(20);
/// The timeout of an SFTP request. A request can be queued behind up to 4 MiB of other requests, so the default of ten
/// seconds would expire on links slower than 3 Mbit/s.
const REQUEST_LIMIT: Duration = Duration::from_secs(300);
/// The directory depth beyond which a loop is assumed.
const DEPTH: usize = 64;
/// The mask for the file type bits of a mode. The following constants are values of these bits.
const FILE_TYPE: u32 = 0o170_000;
const DIRECTORY: u32 = 0o040_000;
const REGULAR: u32 = 0o100_000;
const SYMLINK: u32 = 0o120_000;

/// An SFTP session with a machine.
pub struct Files {
    sftp: SftpSession,
}

/// Why a copy ended early.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The session broke.
    #[error(transparent)]
    Ssh(#[from] SshError),
    /// The machine has no SFTP server, or the server failed.
    #[error("the machine did not start its file transfer")]
    Start(#[source] SftpError),
    /// The SFTP server did not start in time.
    #[error("the machine did not start its file transfer within {} s", OPEN_LIMIT.as_secs())]
    Late,
    /// A file on the machine could not be accessed.
    #[error("`{path}` on the machine")]
    Remote {
        /// The file's path on the machine.
        path: String,
        /// The underlying SFTP error.
        #[source]
        source: SftpError,
    },
    /// A local file could not be accessed.
    #[error("`{path}`")]
    Local {
        /// The path of the local file.
        path: String,
        /// The underlying I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The source is a directory, but the copy is not recursive.
    #[error("`{0}` is a directory: use -r to copy it")]
    Folder(String),
    /// These sockets, pipes, devices or broken links were skipped. Everything else was copied.
    #[error("left out, because they are not regular files: {}", .0.join(", "))]
    Skipped(Vec<String>),
    /// No file matches a pattern, or several files would be copied to the same file.
    #[error("`{pattern}` on the machine: {why}")]
    Pattern {
        /// The pattern as the user wrote it.
        pattern: String,
        /// The reason why the pattern cannot be copied.
        why: String,
    },
    /// A file's name would lead out of the target directory, or directories are nested so deeply that a loop is
    /// assumed.
    #[error("`{0}` cannot be copied: its name is not valid, or it lies too deep")]
    Insane(String),
}

impl Session {
    /// Opens an SFTP session.
    pub async fn files(&self) -> Result<Files, CopyError> {
        let channel = self.handle.channel_open_session().await.map_err(SshError::from)?;
        let started = match self.sudo {
            true => channel.exec(true, "sudo -n sftp-server").await,
            false => channel.request_subsystem(true, "sftp").await,
        };
        started.map_err(SshError::from)?;
        let session = timeout(OPEN_LIMIT, SftpSession::new(channel.into_stream()));
        let session = session.await.map_err(|_| CopyError::Late)?.map_err(CopyError::Start)?;
        session.set_timeout(REQUEST_LIMIT.as_secs());
        Ok(Files { sftp: session })
    }
}

impl Files {
    /// Replaces a file by writing a temporary file beside it and renaming that.
    pub async fn write(&self, path: &str, contents: &[u8], mode: u32) -> Result<(), CopyError> {
        let remote = |source| CopyError::Remote { path: path.to_owned(), source };
        let beside = format!("{path}.new");
        let attributes = FileAttributes { permissions: Some(mode), ..FileAttributes::empty() };
        let flags = OpenFlags::CREATE | OpenFlags::TRUNCATE | OpenFlags::WRITE;
        let mut file =
            self.sftp.open_with_flags_and_attributes(&beside, flags, attributes).await.map_err(remote)?;
        let io = |error: std::io::Error| remote(SftpError::IO(error.to_string()));
        file.write_all(contents).await.map_err(io)?;
        file.shutdown().await.map_err(io)?;
        // Some servers refuse to rename over an existing file. In that case, remove the old file first.
        if self.sftp.rename(&beside, path).await.is_err() {
            self.sftp.remove_file(path).await.map_err(remote)?;
            self.sftp.rename(&beside, path).await.map_err(remote)?;
        }
        Ok(())
    }

    /// Copies a file or directory to the machine. If `remote` is a directory, the copy is placed inside it.
    pub async fn upload(&self, local: &Path, remote: &str, recursive: bool) -> Result<(), CopyError> {
        let target = self.inside(remote, name_in_target(&local.to_string_lossy())).await;
        let mut skipped = Vec::new();
        self.upload_to(local, &target, recursive, 0, &mut skipped).await?;
        check_complete(skipped)
    }

    /// Returns whether a path on the machine leads to a directory.
    pub async fn is_directory(&self, path: &str) -> bool {
        self.sftp.metadata(in_home(path)).await.is_ok_and(|attributes| attributes.is_dir())
    }

    /// Copies a file, a directory or all matches of a pattern from the machine. If `local` is a directory, the copies
    /// are placed inside it.
    pub async fn download(&self, remote: &str, local: &Path, recursive: bool) -> Result<(), CopyError> {
        let found = self.matching(in_home(remote)).await?;
        if found.len() > 1 && !local.is_dir() {
            let why = format!("{} files fit, and `{}` is not a directory", found.len(), local.display());
            return Err(CopyError::Pattern { pattern: remote.to_owned(), why });
        }
        let mut skipped = Vec::new();
        for path in found {
            let target = if local.is_dir() { local.join(name_in_target(&path)) } else { local.to_owned() };
            self.download_to(&path, &target, recursive, 0, &mut skipped).await?;
        }
        check_complete(skipped)
    }

    /// Expands a path that contains `*`, `?` or `[…]` to the matching files on the machine, as the machine's shell
    /// would.
    async fn matching(&self, path: &str) -> Result<Vec<String>, CopyError> {
        // A file's real name may contain these characters.
        if !path.contains(['*', '?', '[']) || self.sftp.metadata(path).await.is_ok() {
            return Ok(vec![path.to_owned()]);
        }
        let wrong = |why: String| CopyError::Pattern { pattern: path.to_owned(), why };
        let mut found = vec![if path.starts_with('/') { "/".to_owned() } else { String::new() }];
        for part in path.split('/').filter(|part| !part.is_empty()) {
            let pattern = Pattern::new(part).map_err(|error| wrong(error.msg.to_owned()))?;
            let is_literal = !part.contains(['*', '?', '[']);
            let mut next = Vec::new();
            for base in &found {
                if is_literal {
                    next.push(format!("{base}{part}/"));
                    continue;
                }
                let dir = if base.is_empty() { "." } else { base.as_str() };
                // A path that is not a readable directory has no matches.
                let Ok(entries) = self.sftp.read_dir(dir).await else { continue };
                let names = entries.map(|entry| entry.file_name()).filter(|name| fits(&pattern, name));
                next.extend(names.map(|name| format!("{base}{name}/")));
            }
            found = next;
        }
        let mut files = Vec::new();
        for path in found {
            let path = path.trim_end_matches('/');
            if self.sftp.metadata(path).await.is_ok() {
                files.push(path.to_owned());
            }
        }
        files.sort();
        if files.is_empty() { Err(wrong("no such file".into())) } else { Ok(files) }
    }

    async fn inside(&self, remote: &str, name: &str) -> String {
        let path = in_home(remote);
        if self.is_directory(remote).await {
            format!("{}/{name}", path.trim_end_matches('/'))
        } else {
            path.to_owned()
        }
    }

    async fn upload_to(
        &self,
        local: &Path,
        remote: &str,
        recursive: bool,
        depth: usize,
        skipped: &mut Vec<String>,
    ) -> Result<(), CopyError> {
        let local_error = |source| CopyError::Local { path: local.display().to_string(), source };
        let metadata = fs::metadata(local).map_err(local_error)?;
        let mode = metadata.permissions().mode() & 0o777;
        if !metadata.is_dir() {
            return self.upload_file(local, remote, mode).await;
        }
        if !recursive {
            return Err(CopyError::Folder(local.display().to_string()));
        }
        if depth >= DEPTH {
            return Err(CopyError::Insane(local.display().to_string()));
        }
        let exists = self.sftp.metadata(remote).await.is_ok_and(|attributes| attributes.is_dir());
        let remote_error = |source| CopyError::Remote { path: remote.to_owned(), source };
        let permissions = |mode| FileAttributes { permissions: Some(mode), ..FileAttributes::empty() };
        let mut final_mode = None;
        if !exists {
            self.sftp.create_dir(remote).await.map_err(remote_error)?;
            // The new directory has all permissions except those that the machine's umask removes.
            let given = self.sftp.metadata(remote).await.map_err(remote_error)?.permissions.unwrap_or(0o755);
            let own = mode & given & 0o777;
            // Set the mode while the directory is still empty, but keep our own access until everything is copied.
            self.sftp.set_metadata(remote, permissions(own | 0o700)).await.map_err(remote_error)?;
            final_mode = Some(own).filter(|own| own | 0o700 != *own);
        }
        for entry in fs::read_dir(local).map_err(local_error)? {
            let entry = entry.map_err(local_error)?;
            let target = format!("{remote}/{}", entry.file_name().to_string_lossy());
            let path = entry.path();
            if path.is_dir() || path.is_file() {
                Box::pin(self.upload_to(&path, &target, recursive, depth + 1, skipped)).await?;
            } else {
                skipped.push(path.display().to_string());
            }
        }
        match final_mode {
            Some(mode) => self.sftp.set_metadata(remote, permissions(mode)).await.map_err(remote_error),
            None => Ok(()),
        }
    }

    async fn upload_file(&self, local: &Path, remote: &str, mode: u32) -> Result<(), CopyError> {
        let local_error = |source| CopyError::Local { path: local.display().to_string(), source };
        let remote_error = |source| CopyError::Remote { path: remote.to_owned(), source };
        let mut from = tokio::fs::File::open(local).await.map_err(local_error)?;
        let attributes = FileAttributes { permissions: Some(mode), ..FileAttributes::empty() };
        let flags = OpenFlags::CREATE | OpenFlags::TRUNCATE | OpenFlags::WRITE;
        // The mode applies only to a new file, and the machine's umask restricts it.
        let mut to = self
            .sftp
            .open_with_flags_and_attributes(remote, flags, attributes)
            .await
            .map_err(remote_error)?;
        let io = |error: std::io::Error| remote_error(SftpError::IO(error.to_string()));
        copy(&mut from, &mut to).await.map_err(io)?;
        to.shutdown().await.map_err(io)
    }

    async fn download_to(
        &self,
        remote: &str,
        local: &Path,
        recursive: bool,
        depth: usize,
        skipped: &mut Vec<String>,
    ) -> Result<(), CopyError> {
        let remote_error = |source| CopyError::Remote { path: remote.to_owned(), source };
        let attributes = self.sftp.metadata(remote).await.map_err(remote_error)?;
        if !attributes.is_dir() {
            return self.download_file(remote, local, attributes.permissions.unwrap_or(0o644)).await;
        }
        if !recursive {
            return Err(CopyError::Folder(remote.to_owned()));
        }
        if depth >= DEPTH {
            return Err(CopyError::Insane(remote.to_owned()));
        }
        let local_error = |source| CopyError::Local { path: local.display().to_string(), source };
        let mode = attributes.permissions.unwrap_or(0o755) & 0o777;
        // We need write access to the directory until everything is copied. The kernel applies the umask.
        let made = DirBuilder::new().mode(mode | 0o700).create(local);
        let is_new = match made {
            Ok(()) => true,
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists && local.is_dir() => false,
            Err(error) => return Err(local_error(error)),
        };
        for entry in self.sftp.read_dir(remote).await.map_err(remote_error)? {
            let name = entry.file_name();
            if name == "." || name == ".." {
                continue;
            }
            let from = format!("{}/{name}", remote.trim_end_matches('/'));
            let to = local.join(checked_name(&name)?);
            if self.is_file_or_directory(&from, entry.metadata()).await {
                Box::pin(self.download_to(&from, &to, recursive, depth + 1, skipped)).await?;
            } else {
                skipped.push(from);
            }
        }
        if is_new && mode | 0o700 != mode {
            let given = fs::metadata(local).map_err(local_error)?.permissions().mode();
            fs::set_permissions(local, Permissions::from_mode(given & mode)).map_err(local_error)?;
        }
        Ok(())
    }

    /// Returns whether a path is a regular file or a directory, following symbolic links.
    async fn is_file_or_directory(&self, path: &str, listed: FileAttributes) -> bool {
        let kind =
            |attributes: FileAttributes| attributes.permissions.map_or(REGULAR, |mode| mode & FILE_TYPE);
        let kind = match kind(listed) {
            SYMLINK => self.sftp.metadata(path).await.map_or(SYMLINK, kind),
            other => other,
        };
        [REGULAR, DIRECTORY].contains(&kind)
    }

    async fn download_file(&self, remote: &str, local: &Path, mode: u32) -> Result<(), CopyError> {
        let local_error = |source| CopyError::Local { path: local.display().to_string(), source };
        let mut from = self
            .sftp
            .open(remote)
            .await
            .map_err(|source| CopyError::Remote { path: remote.to_owned(), source })?;
        let mut to = create(local, mode).map(tokio::fs::File::from_std).map_err(local_error)?;
        copy(&mut from, &mut to).await.map_err(local_error)?;
        to.flush().await.map_err(local_error)
    }
}

/// Opens a file for writing. A new file gets its mode before it has contents. An existing file, such as /dev/null,
/// keeps its mode.
fn create(path: &Path, mode: u32) -> std::io::Result<fs::File> {
    fs::File::options().write(true).create(true).truncate(true).mode(mode & 0o777).open(path)
}

/// Returns the name that a copy of `source` gets inside a target directory. The source `dir/.` stands for the contents
/// of `dir`.
fn name_in_target(source: &str) -> &str {
    match source.trim_end_matches('/').rsplit('/').next() {
        None | Some("" | "..") => ".",
        Some(name) => name,
    }
}

fn check_complete(skipped: Vec<String>) -> Result<(), CopyError> {
    if skipped.is_empty() { Ok(()) } else { Err(CopyError::Skipped(skipped)) }
}

/// Converts a path for SFTP, which starts in the home directory and does not expand `~`.
fn in_home(path: &str) -> &str {
    let path = match path.strip_prefix('~') {
        Some(rest) if rest.is_empty() || rest.starts_with('/') => rest.trim_start_matches('/'),
        _ => path,
    };
    if path.is_empty() { "." } else { path }
}

/// Matches a name as a shell does: hidden files match only a pattern that begins with a dot.
fn fits(pattern: &Pattern, name: &str) -> bool {
    let options = MatchOptions { require_literal_leading_dot: true, ..MatchOptions::new() };
    ![".", ".."].contains(&name) && pattern.matches_with(name, options)
}

/// Checks a file name that the machine has sent, and rejects it if it could lead outside the target directory.
fn checked_name(name: &str) -> Result<&str, CopyError> {
    if name.is_empty() || name == "." || name == ".." || name.contains(['/', '\0']) {
        return Err(CopyError::Insane(name.to_owned()));
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tilde_is_the_home_directory() {
        for (path, same) in [
            ("", "."),
            ("~", "."),
            ("~/", "."),
            ("~/a/b", "a/b"),
            ("/etc", "/etc"),
            ("~bob/x", "~bob/x"),
            ("a~", "a~"),
        ] {
            assert_eq!(in_home(path), same, "{path}");
        }
    }

    #[test]
    fn a_last_dot_stands_for_the_contents() {
        for (source, name) in
            [("a/b", "b"), ("a/b/", "b"), ("a/.", "."), (".", "."), ("a/..", "."), ("/", ".")]
        {
            assert_eq!(name_in_target(source), name, "{source}");
        }
    }

    #[test]
    fn a_download_is_private_from_the_start_and_leaves_the_mode_of_an_existing_file() {
        let dir = tempfile::tempdir().expect("a directory");
        for mode_there in [0o600, 0o644] {
            let file = create(&dir.path().join("key"), mode_there).expect("it opens");
            assert_eq!(file.metadata().expect("it is there").permissions().mode() & 0o777, 0o600);
        }
    }

    #[test]
    fn patterns_fit_what_a_shell_finds() {
        let fit = |pattern: &str, name: &str| fits(&Pattern::new(pattern).expect("a pattern"), name);
        assert!(fit("*.log", "a.log") && fit("?.log", "a.log") && fit("[a-c]*", "b") && fit(".*", ".ssh"));
        assert!(!fit("*", ".ssh") && !fit("*.log", "a.txt") && !fit(".*", ".."));
    }
}
