//! The sources from which members are discovered.

use std::{io, path::PathBuf, time::Duration};

use http::Method;
use kv_client::{
    Client, Config, ConfigError,
    fetch::{FetchError, fetch},
};

use crate::{PatternError, expand};

const LIMIT: Duration = Duration::from_secs(10);

/// Where members are listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Nodes(Vec<String>),
    File(PathBuf),
    /// A list at a token service. `service` is the service's base URL, and `id` is the token.
    Token {
        service: String,
        id: String,
    },
    Etcd {
        endpoints: Vec<String>,
        prefix: String,
    },
}

/// Why members cannot be discovered or registered.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    #[error("`{0}` is not a discovery URL: use nodes://, file://, token:// or etcd://")]
    Url(String),
    #[error("{0}:// is not supported: use etcd:// with an etcd or kvd instead")]
    Unsupported(String),
    #[error("`{0}` names no token service: use token://HOST[:PORT]/ID")]
    NoService(String),
    #[error(transparent)]
    Pattern(#[from] PatternError),
    #[error("could not read `{}`", .path.display())]
    File {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the token service does not answer")]
    Fetch(#[from] FetchError),
    #[error("{url} answered {status}: {text}")]
    Answer { url: String, status: u16, text: String },
    #[error("cannot ask etcd")]
    Config(#[from] ConfigError),
    #[error("etcd does not answer")]
    Etcd(#[from] kv_client::Error),
    #[error("members cannot be added to a {0}: it is written by hand")]
    ReadOnly(&'static str),
}

impl Source {
    /// Parses a discovery URL. A token without a service uses `default_service`, such as `http://10.0.0.1:2379`.
    ///
    /// # Errors
    /// Fails if the URL is invalid or its scheme is not supported.
    pub fn parse(url: &str, default_service: Option<&str>) -> Result<Self, DiscoveryError> {
        let bad = || DiscoveryError::Url(url.to_owned());
        let (scheme, rest) = url.split_once("://").ok_or_else(bad)?;
        match scheme {
            "nodes" => {
                let lists = rest
                    .split(',')
                    .filter(|entry| !entry.is_empty())
                    .map(expand)
                    .collect::<Result<Vec<_>, _>>()?;
                Ok(Self::Nodes(lists.concat()))
            }
            "file" if !rest.is_empty() => Ok(Self::File(rest.into())),
            "token" => match (rest.rsplit_once('/'), default_service) {
                (Some((host, id)), _) if !host.is_empty() && !id.is_empty() => {
                    Ok(Self::Token { service: format!("http://{host}"), id: id.to_owned() })
                }
                (None, Some(service)) if !rest.is_empty() => {
                    Ok(Self::Token { service: service.trim_end_matches('/').to_owned(), id: rest.to_owned() })
                }
                (None, None) => Err(DiscoveryError::NoService(url.to_owned())),
                _ => Err(bad()),
            },
            "etcd" => {
                let (hosts, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                let endpoints: Vec<String> =
                    hosts.split(',').filter(|h| !h.is_empty()).map(str::to_owned).collect();
                if endpoints.is_empty() {
                    Err(bad())
                } else {
                    Ok(Self::Etcd { endpoints, prefix: prefix.to_owned() })
                }
            }
            "consul" | "zk" => Err(DiscoveryError::Unsupported(scheme.to_owned())),
            _ => Err(bad()),
        }
    }

    /// Returns the members listed now, without repeats.
    ///
    /// # Errors
    /// Fails if the source cannot be read.
    pub async fn entries(&self) -> Result<Vec<String>, DiscoveryError> {
        let mut entries = match self {
            Self::Nodes(nodes) => nodes.clone(),
            Self::File(path) => {
                let text = text_input::read(path)
                    .map_err(|source| DiscoveryError::File { path: path.clone(), source })?;
                let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
                lines.filter(|line| !line.is_empty()).map(expand).collect::<Result<Vec<_>, _>>()?.concat()
            }
            Self::Token { service, id } => {
                let text = send_request(Method::GET, &format!("{service}/v1/clusters/{id}"), None).await?;
                serde_json::from_str::<Option<Vec<String>>>(&text).ok().flatten().unwrap_or_default()
            }
            Self::Etcd { endpoints, prefix } => {
                let pairs = Client::new(Config::new(endpoints.clone()))?.get_prefix(key(prefix, "")).await?;
                pairs.kvs.iter().map(|pair| String::from_utf8_lossy(&pair.value).into_owned()).collect()
            }
        };
        let mut seen = std::collections::BTreeSet::new();
        entries.retain(|entry| seen.insert(entry.clone()));
        Ok(entries)
    }

    /// Registers a member, for about `ttl` if the source expires entries. With our own token service, a `ttl` of 0
    /// disables expiry.
    ///
    /// # Errors
    /// Fails if the source does not accept the entry.
    pub async fn register(&self, entry: &str, ttl: Duration) -> Result<(), DiscoveryError> {
        match self {
            Self::Nodes(_) => Err(DiscoveryError::ReadOnly("list of nodes")),
            Self::File(_) => Err(DiscoveryError::ReadOnly("file")),
            Self::Token { service, id } => {
                let url = format!("{service}/v1/clusters/{id}?ttl={}", ttl.as_secs());
                send_request(Method::POST, &url, Some(entry.to_owned())).await.map(drop)
            }
            Self::Etcd { endpoints, prefix } => {
                let client = Client::new(Config::new(endpoints.clone()))?;
                let lease = client.lease_grant(ttl, 0).await?.id;
                client.put_leased(key(prefix, entry), entry.to_owned(), lease).await?;
                Ok(())
            }
        }
    }

    /// Creates a token at a service and returns its ID.
    ///
    /// # Errors
    /// Fails if the service does not answer.
    pub async fn new_token(service: &str) -> Result<String, DiscoveryError> {
        let text =
            send_request(Method::POST, &format!("{}/v1/clusters", service.trim_end_matches('/')), None)
                .await?;
        Ok(text.trim().trim_matches('"').to_owned())
    }
}

/// Returns the key under which libkv stores a swarm node.
fn key(prefix: &str, entry: &str) -> String {
    let prefix = prefix.trim_matches('/');
    let separator = if prefix.is_empty() { "" } else { "/" };
    format!("{prefix}{separator}docker/swarm/nodes/{entry}")
}

async fn send_request(method: Method, url: &str, body: Option<String>) -> Result<String, DiscoveryError> {
    let (status, _, text) = fetch(method, url, body, None, LIMIT).await?;
    if (200..300).contains(&status) {
        Ok(text)
    } else {
        Err(DiscoveryError::Answer { url: url.to_owned(), status, text })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_understood_or_refused_with_advice() {
        let parse = |url| Source::parse(url, None);
        assert_eq!(
            parse("nodes://a:1,b:[2:3]").expect("nodes"),
            Source::Nodes(vec!["a:1".into(), "b:2".into(), "b:3".into()])
        );
        let token = Source::Token { service: "http://h:1".into(), id: "abc".into() };
        assert_eq!(parse("token://h:1/abc").expect("token"), token);
        assert_eq!(Source::parse("token://abc", Some("http://h:1/")).expect("token"), token);
        let etcd = Source::Etcd { endpoints: vec!["a:1".into(), "b:2".into()], prefix: "p/q".into() };
        assert_eq!(parse("etcd://a:1,b:2/p/q").expect("etcd"), etcd);
        assert!(parse("token://abc").expect_err("no service").to_string().contains("token://HOST"));
        assert!(parse("zk://a").expect_err("unsupported").to_string().contains("etcd://"));
        assert!(parse("gopher://a").is_err());
    }

    #[tokio::test]
    async fn a_file_is_read_again_at_every_look() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let path = dir.path().join("nodes");
        std::fs::write(&path, "# ours\n10.0.0.[1:2]:2375 # two\n\n10.0.0.1:2375\n").expect("written");
        let source = Source::parse(&format!("file://{}", path.display()), None).expect("file");
        assert_eq!(source.entries().await.expect("read"), ["10.0.0.1:2375", "10.0.0.2:2375"]);
        // As Notepad saves it, and then as `>>` of Windows PowerShell writes it.
        std::fs::write(&path, b"\xef\xbb\xbfx:1\r\n").expect("written");
        assert_eq!(source.entries().await.expect("read"), ["x:1"]);
        std::fs::write(&path, b"\xff\xfey\0:\x001\0\r\0\n\0").expect("written");
        assert_eq!(source.entries().await.expect("read"), ["y:1"]);
        assert!(source.register("y:1", LIMIT).await.is_err());
    }
}
