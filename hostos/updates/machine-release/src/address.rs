//! Builds the URLs of a release's files on a server.
//!
//! A web server has a directory for each image: `SERVER/1.2.3/vm/vmlinuz`. Hosts such as GitHub have no directories within
//! a release, so the image's name is a prefix there: `SERVER/v1.2.3/vm-vmlinuz`.

use hostos_api::manifest::MANIFEST_FILE;

/// The placeholder for the version in a server's address. It is used for servers that have no directories within a
/// release.
const VERSION: &str = "{version}";

/// The server and public key of the project's releases, as configured in the source tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Origin {
    /// The server's address, for [`image_url`].
    pub server: &'static str,
    /// The public key, in PEM.
    pub key: &'static str,
}

impl Origin {
    /// Returns the origin that was compiled in, if there is one. Returns `None` if the origin's key differs from
    /// `trusted_key`, the key that the program was built to trust. A debug build always returns `None`, so that tests
    /// do not use the network.
    #[must_use]
    pub fn built_in(trusted_key: Option<&str>) -> Option<Self> {
        let origin = Self {
            server: include_str!("../publisher/url").trim(),
            key: include_str!("../publisher/key.pub"),
        };
        Some(origin).filter(|origin| origin.applies(trusted_key) && !cfg!(debug_assertions))
    }

    fn applies(&self, trusted_key: Option<&str>) -> bool {
        !self.server.is_empty() && trusted_key.is_none_or(|key| self.key.contains(key.trim()))
    }
}

/// Returns the URL of the image `name`, such as `vm`. If `server` contains `{version}`, the server is taken to have no
/// directories within a release, and the image's name becomes a prefix of the file names.
#[must_use]
pub fn image_url(server: &str, version: &str, name: &str) -> String {
    let server = server.trim_end_matches('/');
    if server.contains(VERSION) {
        format!("{}/{name}-{MANIFEST_FILE}", server.replace(VERSION, version))
    } else {
        format!("{server}/{version}/{name}")
    }
}

/// Returns the URL of an image's file. `image` is the URL of the image's directory or manifest.
#[must_use]
pub fn file_url(image: &str, file: &str) -> String {
    match image.strip_suffix(MANIFEST_FILE) {
        Some(prefix) => format!("{prefix}{file}"),
        None => format!("{}/{file}", image.trim_end_matches('/')),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_in_a_directory_or_have_a_prefix() {
        let kernel = |server| file_url(&image_url(server, "1.2.3", "vm-arm64"), "vmlinuz");
        assert_eq!(kernel("http://a/"), "http://a/1.2.3/vm-arm64/vmlinuz");
        assert_eq!(kernel("http://a/v{version}/"), "http://a/v1.2.3/vm-arm64-vmlinuz");
        assert_eq!(file_url("http://a/vm/manifest.json", "vmlinuz"), "http://a/vm/vmlinuz");
    }

    #[test]
    fn a_program_with_a_key_of_its_own_has_no_origin() {
        let origin = Origin { server: "http://a", key: "-----\nours\n-----\n" };
        assert_eq!([None, Some("ours"), Some("other")].map(|key| origin.applies(key)), [true, true, false]);
        assert!(!Origin { server: "", key: "" }.applies(None));
    }
}
