//! Parses the URL of a remote repository. URLs that name a path on the engine's disk are rejected. Pure.

use std::fmt;

use url::Url;

/// The URL of a repository. It is displayed without credentials.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Remote {
    pub url: Url,
    /// Whether the remote was written as `user@host:path`, in which case the URL's leading slash is not part of the
    /// path.
    is_scp: bool,
}

impl Remote {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let scp = split_scp(text).map(|(login, path)| format!("ssh://{login}/{path}"));
        let url = Url::parse(scp.as_deref().unwrap_or(text));
        let url = url.map_err(|error| format!("invalid git URL: {error}"))?;
        if !matches!(url.scheme(), "http" | "https" | "git" | "ssh") || !url.has_host() {
            return Err("invalid git URL: use https://, http://, ssh://, git:// or USER@HOST:PATH".into());
        }
        Ok(Self { url, is_scp: scp.is_some() })
    }

    /// Returns the remote of a submodule, whose URL may be relative to this remote's URL.
    pub(crate) fn join(&self, text: &str) -> Result<Self, String> {
        if !text.starts_with("./") && !text.starts_with("../") {
            return Self::parse(text);
        }
        let mut joined = self.clone();
        joined.url.set_path(&format!("{}/{text}", self.url.path().trim_end_matches('/')));
        Ok(joined)
    }

    /// Returns the host, without the brackets of an IPv6 address.
    pub(crate) fn host(&self) -> &str {
        self.url.host_str().unwrap_or_default().trim_matches(['[', ']'])
    }

    /// Returns the repository path to pass to `git-upload-pack`.
    pub(crate) fn path(&self) -> String {
        let path = self.url.path();
        let is_relative = self.is_scp || path.starts_with("/~");
        decode(if is_relative { path.strip_prefix('/').unwrap_or(path) } else { path })
    }
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = host_and_port(&self.url);
        let path = self.url.path();
        match (self.url.scheme(), self.url.username()) {
            (_, user) if self.is_scp => write!(f, "{user}@{host}:{}", self.path()),
            ("ssh", user) if !user.is_empty() => write!(f, "ssh://{user}@{host}{path}"),
            (scheme, _) => write!(f, "{scheme}://{host}{path}"),
        }
    }
}

impl fmt::Debug for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Splits an scp-style address into `user@host` and the path.
pub(crate) fn split_scp(text: &str) -> Option<(&str, &str)> {
    let is_name = |name: &str| {
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    let (login, path) = text.split_once(':')?;
    let (user, host) = login.split_once('@')?;
    (is_name(user) && is_name(host)).then_some((login, path))
}

pub(crate) fn host_and_port(url: &Url) -> &str {
    &url[url::Position::BeforeHost..url::Position::AfterPort]
}

pub(crate) fn decode(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn submodules_are_found_on_servers_only() {
        for (parent, link, shown, path) in [
            ("https://u:p@h/a/r.git", "../s.git", "https://h/a/s.git", "/a/s.git"),
            ("git@h:a/r.git", "../../b/s", "git@h:b/s", "b/s"),
            ("git@h:/srv/r/", "./s t", "git@h:/srv/r/s t", "/srv/r/s t"),
            ("git://h/r", "ssh://me@[::1]:2/~/s", "ssh://me@[::1]:2/~/s", "~/s"),
        ] {
            let joined = Remote::parse(parent).unwrap().join(link).unwrap();
            assert_eq!((joined.to_string().as_str(), joined.path().as_str()), (shown, path));
        }
        for link in ["/srv/r", "file:///srv/r", "ext::program"] {
            assert!(Remote::parse("git://h/r").unwrap().join(link).is_err(), "{link}");
        }
    }
}
