//! Reads a machine's config from disk. The `local` files of a Butane config are read from one directory, by default the
//! directory of the config. Neither `..` nor a symbolic link can lead out of that directory.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use hostos_config::Rejected;
use hostos_translate::{Entry, Files, NoFiles};
pub use hostos_translate::{Format, Parsed};

/// Parses the contents of the config at `path`, and checks that a machine supports it.
///
/// # Errors
/// Returns the errors in the config or its local files.
pub fn parse(source: &[u8], path: &Path, files_dir: Option<&Path>) -> Result<Parsed, Rejected> {
    let parsed = hostos_translate::parse(source, &path.display().to_string(), &*files_of(path, files_dir))?;
    parsed.check_support()?;
    Ok(parsed)
}

/// Returns whether a user might be able to log in to a machine that has only this config. A config that includes
/// another config, or that changes a console's login, gets the benefit of the doubt.
#[must_use]
pub fn may_allow_login(parsed: &Parsed) -> bool {
    let config = &parsed.config;
    let includes = &config.ignition.config;
    let has_credential = config.passwd.users.iter().any(|user| {
        let has_password = user.password_hash.as_ref().is_some_and(|hash| !hash.starts_with(['!', '*']));
        has_password || !user.ssh_authorized_keys.is_empty()
    });
    let has_login_file = config
        .storage
        .files
        .iter()
        .any(|file| ["/.ssh/", "/etc/shadow"].iter().any(|part| file.path.contains(part)));
    let has_console = config.systemd.units.iter().any(|unit| unit.name.contains("getty@"));
    let has_include = !includes.merge.is_empty() || includes.replace.source.is_some();
    has_credential || has_login_file || has_console || has_include
}

/// Returns the source of local files for the config at `path`. A config from a pipe has no directory of its own.
#[must_use]
pub fn files_of(path: &Path, files_dir: Option<&Path>) -> Box<dyn Files> {
    let is_stream = path == Path::new("-") || path == Path::new("/dev/stdin") || path.starts_with("/dev/fd");
    let own = if !is_stream && path.is_file() { path.parent() } else { None };
    match files_dir.or(own) {
        Some(directory) => Box::new(Directory { root: Path::new(".").join(directory) }),
        None => Box::new(NoFiles),
    }
}

struct Directory {
    root: PathBuf,
}

impl Directory {
    /// Resolves a path within the directory. As in Butane, even an absolute path starts at the directory.
    fn resolve(&self, path: &str) -> io::Result<PathBuf> {
        let within = |directory: &Path, error: io::Error| {
            io::Error::new(error.kind(), format!("{error}, in {}", directory.display()))
        };
        let root = self.root.canonicalize().map_err(|error| within(&self.root, error))?;
        let resolved =
            root.join(path.trim_start_matches('/')).canonicalize().map_err(|error| within(&root, error))?;
        if resolved.starts_with(&root) {
            return Ok(resolved);
        }
        Err(io::Error::other(format!(
            "it is outside of {}; copy it there, or use --files-dir",
            root.display()
        )))
    }
}

impl Files for Directory {
    fn read(&self, path: &str, limit: usize) -> io::Result<Vec<u8>> {
        let path = self.resolve(path)?;
        // Opening a named pipe would wait forever.
        if !path.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut bytes = Vec::new();
        if File::open(path)?.take(limit as u64 + 1).read_to_end(&mut bytes)? > limit {
            return Err(io::Error::other(format!(
                "it has more than {} MiB; refer to it by URL",
                limit >> 20
            )));
        }
        Ok(bytes)
    }

    fn list(&self, path: &str) -> io::Result<Vec<(String, Entry)>> {
        fs::read_dir(self.resolve(path)?)?.map(|entry| describe(&entry?)).collect()
    }
}

fn describe(entry: &fs::DirEntry) -> io::Result<(String, Entry)> {
    let invalid = |what: &str| io::Error::other(format!("{} {what}", entry.file_name().display()));
    let text = |name: std::ffi::OsString| name.into_string().map_err(|_| invalid("is not valid UTF-8"));
    let metadata = entry.metadata()?;
    let kind = if metadata.is_symlink() {
        Entry::Link(text(fs::read_link(entry.path())?.into())?)
    } else if metadata.is_dir() {
        Entry::Directory
    } else if !metadata.is_file() {
        return Err(invalid("is not a file, directory or symbolic link"));
    } else if metadata.permissions().mode() & 0o111 == 0 {
        Entry::File
    } else {
        Entry::Executable
    };
    Ok((text(entry.file_name())?, kind))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::os::unix::net::UnixListener;

    use super::*;

    fn parse_in(directory: &Path, storage: &str, files_dir: Option<&Path>) -> Result<Parsed, Rejected> {
        let path = directory.join("a.bu");
        let text = format!("variant: fcos\nversion: 1.5.0\nstorage: {storage}");
        fs::write(&path, &text).unwrap();
        parse(text.as_bytes(), &path, files_dir)
    }

    #[test]
    fn local_files_stay_within_their_directory() {
        let outer = tempfile::tempdir().unwrap();
        let inner = outer.path().join("inner");
        fs::create_dir(&inner).unwrap();
        fs::write(outer.path().join("secret"), "s").unwrap();
        fs::write(inner.join("plain"), "p").unwrap();
        symlink("../secret", inner.join("link")).unwrap();
        symlink("..", inner.join("up")).unwrap();
        let _socket = UnixListener::bind(inner.join("socket")).unwrap();
        let file = |local: &str| format!("{{files: [{{path: /a, contents: {{local: {local}}}}}]}}");
        for local in ["plain", "/plain", "../inner/plain"] {
            assert!(parse_in(&inner, &file(local), None).is_ok(), "{local}");
        }
        for (storage, message) in [
            (file("../secret"), "is outside of"),
            (file("link"), "is outside of"),
            (file("up/secret"), "is outside of"),
            (file(outer.path().join("secret").to_str().unwrap()), "No such file"),
            (file("socket"), "not a regular file"),
            ("{trees: [{local: up}]}".into(), "is outside of"),
            ("{trees: [{local: .}]}".into(), "socket is not a file"),
        ] {
            let error = parse_in(&inner, &storage, None).unwrap_err().to_string();
            assert!(error.contains("a.bu:3:") && error.contains(message), "{storage}: {error}");
        }
        assert!(parse_in(&inner, &file("secret"), Some(outer.path())).is_ok());
    }

    #[test]
    fn a_tree_keeps_links_and_execute_permission() {
        let directory = tempfile::tempdir().unwrap();
        let tree = directory.path().join("tree");
        fs::create_dir_all(tree.join("bin")).unwrap();
        fs::write(tree.join("bin/run"), "").unwrap();
        fs::set_permissions(tree.join("bin/run"), fs::Permissions::from_mode(0o700)).unwrap();
        fs::write(tree.join("text"), "").unwrap();
        symlink("/etc/shadow", tree.join("link")).unwrap();
        let storage =
            parse_in(directory.path(), "{trees: [{local: tree, path: /opt}]}", None).unwrap().config.storage;
        let files: Vec<_> = storage.files.iter().map(|file| (file.path.as_str(), file.mode)).collect();
        assert_eq!(files, [("/opt/bin/run", Some(0o755)), ("/opt/text", Some(0o644))]);
        assert_eq!(storage.links[0].target.as_deref(), Some("/etc/shadow"));
    }

    #[test]
    fn the_examples_of_the_manual_have_no_warnings() {
        let entries = fs::read_dir("../../../docs/examples").unwrap().map(|entry| entry.unwrap().path());
        let examples: Vec<_> =
            entries.filter(|it| it.extension().is_some_and(|it| it == "bu" || it == "yaml")).collect();
        assert!(examples.len() >= 5, "{examples:?}");
        for path in examples {
            let parsed = parse(&fs::read(&path).unwrap(), &path, None).unwrap();
            assert_eq!([parsed.ineffective(), parsed.warnings].concat(), []);
        }
    }

    #[test]
    fn a_login_needs_a_key_a_password_or_another_config() {
        for (rest, expected) in [
            ("storage: {files: [{path: /etc/motd}]}", false),
            ("passwd: {users: [{name: core}]}", false),
            ("passwd: {users: [{name: core, password_hash: '!'}]}", false),
            ("passwd: {users: [{name: core, ssh_authorized_keys: [ssh-ed25519 AAAA]}]}", true),
            ("storage: {files: [{path: /home/core/.ssh/authorized_keys}]}", true),
            ("ignition: {config: {merge: [{source: 'https://example.com/a.ign'}]}}", true),
        ] {
            let text = format!("variant: fcos\nversion: 1.5.0\n{rest}");
            assert_eq!(
                may_allow_login(&parse(text.as_bytes(), Path::new("-"), None).unwrap()),
                expected,
                "{rest}"
            );
        }
    }
}
