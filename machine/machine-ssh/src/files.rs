//! Copying files over SFTP, alone or whole directories, with their permission bits.

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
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
/// Deeper directories than this are taken for a loop.
const DEPTH: usize = 64;

/// The files of a machine.
pub struct Files(SftpSession);

/// Why a copy ended early.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The session broke.
    #[error(transparent)]
    Ssh(#[from] SshError),
    /// The machine has no file transfer, or it broke.
    #[error("the machine did not start its file transfer")]
    Start(#[source] SftpError),
    /// It did not start in time.
    #[error("the machine did not start its file transfer within {} s", OPEN_LIMIT.as_secs())]
    Late,
    /// A file on the machine.
    #[error("`{path}` on the machine")]
    Remote {
        /// Which.
        path: String,
        /// Why.
        #[source]
        source: SftpError,
    },
    /// A file here.
    #[error("`{path}`")]
    Local {
        /// Which.
        path: String,
        /// Why.
        #[source]
        source: std::io::Error,
    },
    /// A directory without leave to copy directories.
    #[error("`{0}` is a directory: use -r to copy it")]
    Folder(String),
    /// Nothing fits a pattern, or several files would become one.
    #[error("`{pattern}` on the machine: {why}")]
    Pattern {
        /// Which.
        pattern: String,
        /// Why.
        why: String,
    },
    /// A name that would leave the directory it is copied into, or a loop.
    #[error("`{0}` cannot be copied: its name or depth is not checked_name")]
    Insane(String),
}

impl Session {
    /// Opens the file transfer.
    pub async fn files(&self) -> Result<Files, CopyError> {
        let channel = self.handle.channel_open_session().await.map_err(SshError::from)?;
        channel.request_subsystem(true, "sftp").await.map_err(SshError::from)?;
        let session = timeout(OPEN_LIMIT, SftpSession::new(channel.into_stream()));
        Ok(Files(session.await.map_err(|_| CopyError::Late)?.map_err(CopyError::Start)?))
    }
}

impl Files {
    /// Replaces a file: written beside it, then renamed.
    pub async fn write(&self, path: &str, contents: &[u8], mode: u32) -> Result<(), CopyError> {
        let remote = |source| CopyError::Remote { path: path.to_owned(), source };
        let beside = format!("{path}.new");
        let attributes = FileAttributes { permissions: Some(mode), ..FileAttributes::empty() };
        let flags = OpenFlags::CREATE | OpenFlags::TRUNCATE | OpenFlags::WRITE;
        let mut file =
            self.0.open_with_flags_and_attributes(&beside, flags, attributes).await.map_err(remote)?;
        let io = |error: std::io::Error| remote(SftpError::IO(error.to_string()));
        file.write_all(contents).await.map_err(io)?;
        file.shutdown().await.map_err(io)?;
        // Not every server replaces by a rename; then the old one goes first.
        if self.0.rename(&beside, path).await.is_err() {
            self.0.remove_file(path).await.map_err(remote)?;
            self.0.rename(&beside, path).await.map_err(remote)?;
        }
        Ok(())
    }

    /// Copies a file or directory to the machine. Into `remote` if that is a directory there.
    pub async fn upload(&self, local: &Path, remote: &str, recursive: bool) -> Result<(), CopyError> {
        let name = local.file_name().unwrap_or_default().to_string_lossy();
        let target = self.inside(remote, &name).await;
        self.upload_to(local, &target, recursive, 0).await
    }

    /// Copies a file or directory from the machine, or all that fit a pattern. Into `local` if that is a directory.
    pub async fn download(&self, remote: &str, local: &Path, recursive: bool) -> Result<(), CopyError> {
        let found = self.matching(in_home(remote)).await?;
        if found.len() > 1 && !local.is_dir() {
            let why = format!("{} files fit, and `{}` is not a directory", found.len(), local.display());
            return Err(CopyError::Pattern { pattern: remote.to_owned(), why });
        }
        for path in found {
            let target =
                if local.is_dir() { local.join(self.name_of(&path).await?) } else { local.to_owned() };
            self.download_to(&path, &target, recursive, 0).await?;
        }
        Ok(())
    }

    /// What a file or directory is called, also one that is named by `.`.
    async fn name_of(&self, path: &str) -> Result<String, CopyError> {
        let last = |path: &str| path.trim_end_matches('/').rsplit('/').next().unwrap_or_default().to_owned();
        let name = last(path);
        if !["", ".", ".."].contains(&name.as_str()) {
            return Ok(checked_name(&name)?.to_owned());
        }
        let remote = |source| CopyError::Remote { path: path.to_owned(), source };
        Ok(checked_name(&last(&self.0.canonicalize(path).await.map_err(remote)?))?.to_owned())
    }

    /// The files that a path with `*`, `?` or `[…]` names, as a shell there would find them.
    async fn matching(&self, path: &str) -> Result<Vec<String>, CopyError> {
        // A file may really be called so.
        if !path.contains(['*', '?', '[']) || self.0.metadata(path).await.is_ok() {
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
                // What is no directory, or may not be read, has nothing that fits.
                let Ok(entries) = self.0.read_dir(dir).await else { continue };
                let names = entries.map(|entry| entry.file_name()).filter(|name| fits(&pattern, name));
                next.extend(names.map(|name| format!("{base}{name}/")));
            }
            found = next;
        }
        let mut files = Vec::new();
        for path in found {
            let path = path.trim_end_matches('/');
            if self.0.metadata(path).await.is_ok() {
                files.push(path.to_owned());
            }
        }
        files.sort();
        if files.is_empty() { Err(wrong("no such file".into())) } else { Ok(files) }
    }

    async fn inside(&self, remote: &str, name: &str) -> String {
        let path = in_home(remote);
        let is_dir = self.0.metadata(path).await.is_ok_and(|attributes| attributes.is_dir());
        if is_dir { format!("{}/{name}", path.trim_end_matches('/')) } else { path.to_owned() }
    }

    async fn upload_to(
        &self,
        local: &Path,
        remote: &str,
        recursive: bool,
        depth: usize,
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
        let exists = self.0.metadata(remote).await.is_ok_and(|attributes| attributes.is_dir());
        let remote_error = |source| CopyError::Remote { path: remote.to_owned(), source };
        let permissions = |mode| FileAttributes { permissions: Some(mode), ..FileAttributes::empty() };
        let mut final_mode = None;
        if !exists {
            self.0.create_dir(remote).await.map_err(remote_error)?;
            // What the machine gave it is all, less the umask there.
            let given = self.0.metadata(remote).await.map_err(remote_error)?.permissions.unwrap_or(0o755);
            let own = mode & given & 0o777;
            // Before anything is in it. We must be able to write until all is.
            self.0.set_metadata(remote, permissions(own | 0o700)).await.map_err(remote_error)?;
            final_mode = Some(own).filter(|own| own | 0o700 != *own);
        }
        for entry in fs::read_dir(local).map_err(local_error)? {
            let entry = entry.map_err(local_error)?;
            let target = format!("{remote}/{}", entry.file_name().to_string_lossy());
            Box::pin(self.upload_to(&entry.path(), &target, recursive, depth + 1)).await?;
        }
        match final_mode {
            Some(mode) => self.0.set_metadata(remote, permissions(mode)).await.map_err(remote_error),
            None => Ok(()),
        }
    }

    async fn upload_file(&self, local: &Path, remote: &str, mode: u32) -> Result<(), CopyError> {
        let local_error = |source| CopyError::Local { path: local.display().to_string(), source };
        let remote_error = |source| CopyError::Remote { path: remote.to_owned(), source };
        let mut from = tokio::fs::File::open(local).await.map_err(local_error)?;
        let attributes = FileAttributes { permissions: Some(mode), ..FileAttributes::empty() };
        let flags = OpenFlags::CREATE | OpenFlags::TRUNCATE | OpenFlags::WRITE;
        let mut to = self
            .0
            .open_with_flags_and_attributes(remote, flags, attributes.clone())
            .await
            .map_err(remote_error)?;
        let io = |error: std::io::Error| remote_error(SftpError::IO(error.to_string()));
        copy(&mut from, &mut to).await.map_err(io)?;
        to.shutdown().await.map_err(io)?;
        // A file that was there kept its old mode.
        self.0.set_metadata(remote, attributes).await.map_err(remote_error)
    }

    async fn download_to(
        &self,
        remote: &str,
        local: &Path,
        recursive: bool,
        depth: usize,
    ) -> Result<(), CopyError> {
        let remote_error = |source| CopyError::Remote { path: remote.to_owned(), source };
        let attributes = self.0.metadata(remote).await.map_err(remote_error)?;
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
        // We must be able to write until all is in it. The system takes the umask off.
        let made = DirBuilder::new().mode(mode | 0o700).create(local);
        let is_new = match made {
            Ok(()) => true,
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists && local.is_dir() => false,
            Err(error) => return Err(local_error(error)),
        };
        for entry in self.0.read_dir(remote).await.map_err(remote_error)? {
            let name = entry.file_name();
            if name == "." || name == ".." {
                continue;
            }
            let from = format!("{}/{name}", remote.trim_end_matches('/'));
            let to = local.join(checked_name(&name)?);
            Box::pin(self.download_to(&from, &to, recursive, depth + 1)).await?;
        }
        if is_new && mode | 0o700 != mode {
            let given = fs::metadata(local).map_err(local_error)?.permissions().mode();
            fs::set_permissions(local, Permissions::from_mode(given & mode)).map_err(local_error)?;
        }
        Ok(())
    }

    async fn download_file(&self, remote: &str, local: &Path, mode: u32) -> Result<(), CopyError> {
        let local_error = |source| CopyError::Local { path: local.display().to_string(), source };
        let mut from = self
            .0
            .open(remote)
            .await
            .map_err(|source| CopyError::Remote { path: remote.to_owned(), source })?;
        let mut to = tokio::fs::File::create(local).await.map_err(local_error)?;
        copy(&mut from, &mut to).await.map_err(local_error)?;
        to.flush().await.map_err(local_error)?;
        fs::set_permissions(local, Permissions::from_mode(mode & 0o777)).map_err(local_error)
    }
}

/// A path as the file transfer takes it, which begins in the home directory and knows no `~`.
fn in_home(path: &str) -> &str {
    let path = match path.strip_prefix('~') {
        Some(rest) if rest.is_empty() || rest.starts_with('/') => rest.trim_start_matches('/'),
        _ => path,
    };
    if path.is_empty() { "." } else { path }
}

/// As a shell: hidden files only for a pattern that begins with a dot.
fn fits(pattern: &Pattern, name: &str) -> bool {
    let options = MatchOptions { require_literal_leading_dot: true, ..MatchOptions::new() };
    ![".", ".."].contains(&name) && pattern.matches_with(name, options)
}

/// A file name from a machine is no path: it cannot lead elsewhere.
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
    fn patterns_fit_what_a_shell_finds() {
        let fit = |pattern: &str, name: &str| fits(&Pattern::new(pattern).expect("a pattern"), name);
        assert!(fit("*.log", "a.log") && fit("?.log", "a.log") && fit("[a-c]*", "b") && fit(".*", ".ssh"));
        assert!(!fit("*", ".ssh") && !fit("*.log", "a.txt") && !fit(".*", ".."));
    }
}
