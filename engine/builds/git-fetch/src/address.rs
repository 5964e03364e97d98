//! Parses the git URLs used in builds, `REMOTE#REF:SUBDIRECTORY` and `REMOTE?tag=…&subdir=…`. This module does no I/O.

use std::fmt;
use std::path::{Component, Path, PathBuf};

use crate::Revision;
use crate::remote::{self, Remote};

/// Whether a source of `ADD` is a repository rather than a file.
pub fn is_repository(text: &str) -> bool {
    let remote = text.split(['#', '?']).next().unwrap_or_default();
    match remote.split_once("://") {
        Some(("http" | "https", _)) => remote.ends_with(".git"),
        Some((scheme, _)) => matches!(scheme, "git" | "ssh"),
        None => remote::split_scp(remote).is_some(),
    }
}

/// Whether the address of a remote context names a git repository. An address that starts with `github.com/` counts,
/// even though it has no scheme.
pub fn is_context(text: &str) -> bool {
    is_repository(text) || text.starts_with("github.com/")
}

/// A git URL, which names a repository and the ref and subdirectory to check out. The URL is displayed without
/// credentials.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Address {
    pub(crate) remote: Remote,
    /// The branch, tag or commit. Empty for the default branch.
    pub(crate) reference: String,
    subdirectory: String,
    /// The required prefix of the ID of the commit or annotated tag.
    pub(crate) checksum: String,
    keep_git_dir: Option<bool>,
    pub(crate) submodules: bool,
    /// Whether files get the commit's time (`mtime=commit`).
    pub(crate) commit_times: bool,
    /// Whether to fetch the commit that the checksum names, regardless of where the ref points now.
    pub(crate) fetch_by_commit: bool,
}

impl Address {
    /// Parses a git URL. An unknown query parameter is an error.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (text, fragment) = text.split_once('#').unwrap_or((text, ""));
        let (remote, query) = text.split_once('?').unwrap_or((text, ""));
        let (reference, subdirectory) = fragment.split_once(':').unwrap_or((fragment, ""));
        let scheme = if remote.starts_with("github.com/") { "https://" } else { "" };
        let mut address = Self {
            remote: Remote::parse(&format!("{scheme}{remote}"))?,
            reference: remote::decode(reference),
            subdirectory: remote::decode(subdirectory),
            checksum: String::new(),
            keep_git_dir: None,
            submodules: true,
            commit_times: false,
            fetch_by_commit: false,
        };
        for (name, value) in url::form_urlencoded::parse(query.as_bytes()) {
            address.set_parameter(&name, &value)?;
        }
        if !address.reference.is_empty() {
            gix_validate::reference::name_partial(address.reference.as_str().into())
                .map_err(|error| format!("invalid git ref {:?}: {error}", address.reference))?;
        }
        Ok(address)
    }

    fn set_parameter(&mut self, name: &str, value: &str) -> Result<(), String> {
        let switch = || match value.to_lowercase().as_str() {
            "" | "1" | "t" | "true" => Ok(true),
            "0" | "f" | "false" => Ok(false),
            _ => Err(format!("invalid {name} value: {value:?}; use true or false")),
        };
        let below = |prefix: &str| format!("{prefix}{}", value.strip_prefix(prefix).unwrap_or(value));
        match name {
            "keep-git-dir" => self.keep_git_dir = Some(switch()?),
            "submodules" => self.submodules = switch()?,
            "fetch-by-commit" => self.fetch_by_commit = switch()?,
            _ if value.is_empty() => return Err(format!("query {name:?} has no value")),
            "ref" => set_once(&mut self.reference, value, "ref")?,
            "tag" => set_once(&mut self.reference, &below("refs/tags/"), "ref")?,
            "branch" => set_once(&mut self.reference, &below("refs/heads/"), "ref")?,
            "subdir" => set_once(&mut self.subdirectory, value, "subdir")?,
            "checksum" | "commit" => self.require_checksum(value)?,
            "mtime" if matches!(value, "checkout" | "commit") => self.commit_times = value == "commit",
            "mtime" => return Err(format!("invalid mtime value: {value:?}; use checkout or commit")),
            _ => {
                return Err(format!(
                    "unexpected query {name:?}; a git URL takes ref, branch, tag, subdir, checksum, keep-git-dir, \
                     submodules, mtime and fetch-by-commit"
                ));
            }
        }
        Ok(())
    }

    /// Makes [`resolve`](crate::resolve) fail unless the commit's ID begins with `checksum`.
    pub fn require_checksum(&mut self, checksum: &str) -> Result<(), String> {
        if !checksum.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(format!("invalid checksum {checksum} for a git URL, expected hex commit hash"));
        }
        set_once(&mut self.checksum, &checksum.to_lowercase(), "checksum")
    }

    /// Sets whether the checkout keeps its `.git`. Fails if the URL requests the opposite.
    pub fn keep_git_dir(&mut self, keep: bool) -> Result<(), String> {
        if *self.keep_git_dir.get_or_insert(keep) != keep {
            return Err("keep-git-dir conflicts with the value in the URL".into());
        }
        Ok(())
    }

    /// Returns everything that determines the files of a checkout, for use in a cache key.
    pub fn identity(&self, revision: &Revision) -> String {
        let Self { remote, submodules, commit_times, subdirectory, .. } = self;
        let name = if self.has_git_dir() { revision.name.as_deref().unwrap_or("HEAD") } else { "" };
        format!("{remote} {} {name} {submodules} {commit_times} {subdirectory}", revision.id)
    }

    pub(crate) fn has_git_dir(&self) -> bool {
        self.keep_git_dir == Some(true) && self.subdirectory().as_os_str().is_empty()
    }

    /// Returns the subdirectory as a relative, normalised path. `..` stops at the root.
    pub(crate) fn subdirectory(&self) -> PathBuf {
        let mut clean = PathBuf::new();
        for component in Path::new(&self.subdirectory).components() {
            match component {
                Component::Normal(name) => clean.push(name),
                Component::ParentDir => drop(clean.pop()),
                Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
            }
        }
        clean
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}#{}:{}", self.remote, self.reference, self.subdirectory);
        f.write_str(text.trim_end_matches([':', '#']))
    }
}

fn set_once(field: &mut String, value: &str, what: &str) -> Result<(), String> {
    if !field.is_empty() && field != value {
        return Err(format!("{what} conflicts: {field:?} vs {value:?}"));
    }
    value.clone_into(field);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repositories_are_told_from_files() {
        for text in ["https://h/r.git#v1", "http://h/.git?tag=1", "git://h/r", "ssh://h/r", "forge@h:r"] {
            assert!(is_repository(text), "{text}");
        }
        for text in ["https://h/r.tgz#.git", "r.git", "git@.service", "./a@b:c", "github.com/a/b"] {
            assert!(!is_repository(text), "{text}");
        }
    }

    #[test]
    fn fragments_and_queries_are_read() {
        for (text, shown) in [
            ("https://me:secret@h:8443/r.git#a%23b:x/y", "https://h:8443/r.git#a#b:x/y"),
            ("git@h:team/r.git?branch=main&subdir=x", "git@h:team/r.git#refs/heads/main:x"),
            ("github.com/a/b", "https://github.com/a/b"),
        ] {
            assert_eq!(Address::parse(text).unwrap().to_string(), shown);
        }
        assert_eq!(Address::parse("git://h/r#:/../a/./b/..").unwrap().subdirectory(), Path::new("a"));
        for (end, message) in [
            ("?tag=a#b", "ref conflicts"),
            ("?depth=1", "unexpected query"),
            ("?ref", "has no value"),
            ("?submodules=some", "true or false"),
            ("?checksum=sha256:0", "expected hex"),
            ("#a/../b", "invalid git ref"),
        ] {
            assert!(Address::parse(&format!("git://h/r{end}")).unwrap_err().contains(message), "{end}");
        }
    }
}
