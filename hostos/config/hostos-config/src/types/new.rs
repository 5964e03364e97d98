//! Convenience constructors for programs that generate configs.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::{Config, Dropin, File, Link, NEWEST_VERSION, PasswdUser, Resource, Unit};
use crate::schema::SPECIAL_BITS;

impl Config {
    /// The config as Ignition JSON, indented, with a newline at its end.
    #[must_use]
    pub fn to_json(&self) -> String {
        let files = self.storage.files.iter().filter_map(|file| file.mode);
        let mut modes = files.chain(self.storage.directories.iter().filter_map(|directory| directory.mode));
        let mut config = Cow::Borrowed(self);
        if modes.any(|mode| mode & SPECIAL_BITS != 0) {
            config.to_mut().ignition.version = NEWEST_VERSION.into();
        }
        let mut json = serde_json::to_string_pretty(&config).expect("a config has only strings and numbers");
        json.push('\n');
        json
    }
}

impl Resource {
    /// Creates a resource that holds the bytes in a `data:` URL.
    #[must_use]
    pub fn inline(bytes: impl AsRef<[u8]>) -> Self {
        Self { source: Some(format!("data:;base64,{}", STANDARD.encode(bytes))), ..Self::default() }
    }

    /// Creates a resource that is fetched from a URL.
    #[must_use]
    pub fn url(url: impl Into<String>) -> Self {
        Self { source: Some(url.into()), ..Self::default() }
    }
}

impl File {
    /// Declares a file that is owned by root and overwrites whatever exists at `path`.
    #[must_use]
    pub fn inline(path: impl Into<String>, mode: u16, content: impl AsRef<[u8]>) -> Self {
        Self {
            path: path.into(),
            mode: Some(i64::from(mode)),
            overwrite: Some(true),
            contents: Resource::inline(content),
            ..Self::default()
        }
    }
}

impl Link {
    /// Declares a symbolic link that is owned by root and overwrites whatever exists at `path`.
    #[must_use]
    pub fn symbolic(path: impl Into<String>, target: impl Into<String>) -> Self {
        Self { path: path.into(), target: Some(target.into()), overwrite: Some(true), ..Self::default() }
    }
}

impl Unit {
    /// Declares an enabled unit with these contents.
    #[must_use]
    pub fn enabled(name: impl Into<String>, contents: impl Into<String>) -> Self {
        Self { name: name.into(), contents: Some(contents.into()), enabled: Some(true), ..Self::default() }
    }

    /// Adds a drop-in to the unit.
    #[must_use]
    pub fn dropin(mut self, name: impl Into<String>, contents: impl Into<String>) -> Self {
        self.dropins.push(Dropin { name: name.into(), contents: Some(contents.into()) });
        self
    }
}

impl PasswdUser {
    /// A user with these ssh keys.
    #[must_use]
    pub fn with_keys<K: Into<String>>(name: impl Into<String>, keys: impl IntoIterator<Item = K>) -> Self {
        Self {
            name: name.into(),
            ssh_authorized_keys: keys.into_iter().map(Into::into).collect(),
            ..Self::default()
        }
    }
}
