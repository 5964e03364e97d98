//! The discovery backends that list engines. Docker's hosted token service is gone, so by default the list for
//! `token://ID` is a directory on this host. Each entry in that directory is an empty file whose modification time is
//! its expiry.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use kv_discovery::{DiscoveryError, Source};

#[derive(Args)]
pub(crate) struct Url {
    /// token://ID, token://HOST:PORT/ID, file:///PATH, nodes://A,B or etcd://HOST/PREFIX
    #[arg(env = "SWARM_DISCOVERY", hide_env_values = true)]
    discovery: Option<String>,
    /// Discovery URL as a flag, as in the first releases of classic swarm
    #[arg(long = "discovery", hide = true)]
    flag: Option<String>,
}

/// The flags that choose where the engine list of a `token://ID` URL is stored.
#[derive(Args)]
pub(crate) struct Tokens {
    /// Service that stores tokens [default: store tokens as files in ~/.swarm]
    #[arg(
        long,
        global = true,
        value_name = "HOST:PORT",
        env = "SWARM_TOKEN_SERVICE",
        hide_env_values = true
    )]
    token_service: Option<String>,
}

pub(crate) enum Discovery {
    Source(Source),
    Directory(PathBuf),
}

impl Tokens {
    pub(crate) async fn create(&self) -> Result<String> {
        if let Some(service) = self.service() {
            return Source::new_token(&service).await.with_context(|| format!("{service} created no token"));
        }
        let token = format!("{:032x}", rand::random::<u128>());
        let path = directory(&token)?;
        fs::create_dir_all(&path).with_context(|| format!("could not create {}", path.display()))?;
        Ok(token)
    }

    pub(crate) fn open(&self, url: &Url) -> Result<Discovery> {
        let url = url.flag.as_ref().or(url.discovery.as_ref());
        let url = url.context("discovery required: give a URL such as token://ID or file:///PATH")?;
        match Source::parse(url, self.service().as_deref()) {
            Err(DiscoveryError::NoService(_)) => {
                let path = directory(url.trim_start_matches("token://"))?;
                ensure!(
                    path.is_dir(),
                    "{url} is not known on this host\nhint: `swarm create` makes a token; to share one between hosts, \
                     run `rmachine discovery serve` and use token://HOST:PORT/ID"
                );
                Ok(Discovery::Directory(path))
            }
            Ok(Source::Token { service, id }) => Ok(Discovery::Source(Source::Token {
                service: service.trim_end_matches("/v1").to_owned(),
                id,
            })),
            source => Ok(Discovery::Source(source?)),
        }
    }

    fn service(&self) -> Option<String> {
        self.token_service
            .as_ref()
            .map(|it| if it.contains("://") { it.clone() } else { format!("http://{it}") })
    }
}

fn directory(token: &str) -> Result<PathBuf> {
    ensure!(
        !token.is_empty() && token.chars().all(|c| c.is_ascii_alphanumeric()),
        "`{token}` is not a valid token"
    );
    let home = std::env::var_os("HOME").context("HOME is not set: set it, or name a --token-service")?;
    Ok(Path::new(&home).join(".swarm").join(token))
}

impl Discovery {
    pub(crate) async fn entries(&self) -> Result<Vec<String>> {
        match self {
            Self::Source(source) => Ok(source.entries().await?),
            Self::Directory(path) => {
                let files =
                    path.read_dir().with_context(|| format!("could not read {}", path.display()))?.flatten();
                let live = files.filter(|file| {
                    file.metadata().and_then(|it| it.modified()).is_ok_and(|end| end > SystemTime::now())
                });
                let mut entries: Vec<_> =
                    live.filter_map(|file| file.file_name().into_string().ok()).collect();
                entries.sort();
                Ok(entries)
            }
        }
    }

    /// Registers an entry, which must be valid for [`split`]. With the file backend, the entry does not expire, and
    /// stays until it is deleted from the file.
    pub(crate) async fn register(&self, entry: &str, ttl: Duration) -> Result<()> {
        let open = |path: &Path| {
            File::options()
                .create(true)
                .append(true)
                .open(path)
                .with_context(|| format!("could not write {}", path.display()))
        };
        match self {
            Self::Directory(path) => open(&path.join(entry))?.set_modified(SystemTime::now() + ttl)?,
            Self::Source(Source::File(_) | Source::Nodes(_))
                if self.entries().await.is_ok_and(|all| all.iter().any(|it| it == entry)) => {}
            Self::Source(Source::File(path)) => {
                let mut file = open(path)?;
                let text = fs::read(path)?;
                ensure!(!text.contains(&0), "{} is not UTF-8: add the line with an editor", path.display());
                let separator = if text.last().is_none_or(|byte| *byte == b'\n') { "" } else { "\n" };
                file.write_all(format!("{separator}{entry}\n").as_bytes())?;
            }
            Self::Source(source) => source.register(entry, ttl).await?,
        }
        Ok(())
    }
}

/// The host and port of an entry.
pub(crate) fn split(entry: &str) -> Result<(&str, u16)> {
    let parts = entry
        .rsplit_once(':')
        .and_then(|(host, port)| Some((host.trim_matches(['[', ']']), port.parse().ok()?)));
    let is_host = |host: &str| {
        !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:".contains(c))
    };
    parts
        .filter(|(host, port)| is_host(host) && *port != 0)
        .with_context(|| format!("`{entry}` should be of the form ip:port or hostname:port"))
}
