//! Opens the connection that the global flags describe.

use std::path::{Path, PathBuf};
use std::time::Duration;

use kv_api::etcdserverpb::{MemberListRequest, cluster_client::ClusterClient};
use kv_client::{Client, Config, ConfigError, Error, ErrorKind, Tls, Trust, resolve};
use tokio::task::JoinSet;
use tonic::Code;

use super::Args;
use crate::{CliError, password};

/// How long an endpoint has to answer before the next is tried too.
const HEAD_START: Duration = Duration::from_millis(250);

/// The client connection and the global settings that commands need.
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) config: Config,
}

/// Creates a client, and if possible makes an up-to-date voter its first endpoint. Without this step, the client could
/// start with an endpoint that is down, and use up the command's timeout there.
async fn connect(mut config: Config) -> Result<Client, ConfigError> {
    let client = Client::new(config.clone())?;
    if config.endpoints.len() == 1 {
        return Ok(client);
    }
    match tokio::time::timeout(config.connect_timeout, first_voter(&client)).await {
        Ok(Some(first @ 1..)) => config.endpoints.rotate_left(first),
        _ => return Ok(client),
    }
    Client::new(config)
}

async fn first_voter(client: &Client) -> Option<usize> {
    let mut probes = JoinSet::new();
    for index in 0..client.endpoints().len() {
        let mut cluster = ClusterClient::new(client.pinned(index).channel());
        probes.spawn(async move {
            // A learner refuses this call. A voter may want a login for it.
            let code = cluster
                .member_list(MemberListRequest { linearizable: true })
                .await
                .map_or_else(|status| status.code(), |_| Code::Ok);
            matches!(code, Code::Ok | Code::InvalidArgument | Code::PermissionDenied).then_some(index)
        });
        if let Ok(Some(Ok(Some(found)))) = tokio::time::timeout(HEAD_START, probes.join_next()).await {
            return Some(found);
        }
    }
    loop {
        if let Ok(Some(found)) = probes.join_next().await? {
            return Some(found);
        }
    }
}

impl Args {
    /// Opens the session.
    ///
    /// # Errors
    /// Fails if the connection flags are invalid or the login fails. As in etcdctl, a rejected login gives exit code 2.
    pub(crate) async fn session(&self) -> Result<Session, CliError> {
        let endpoints = self.find_endpoints().await?;
        let mut config = Config::new(endpoints.iter().map(|endpoint| endpoint.trim()));
        config.connect_timeout = self.dial_timeout;
        config.request_timeout = self.command_timeout;
        config.tls = self.tls(&endpoints)?;
        let refused = |failure: CliError| failure.with_code(2);
        let client = connect(config.clone()).await.map_err(|error| refused(error.into()))?;
        if let Some((user, password)) = self.credentials()? {
            match client.stay_logged_in(&user, &password).await {
                Ok(token) => config.token = Some(token),
                // With authentication disabled, no credentials are needed.
                Err(Error::Etcd(ErrorKind::AuthNotEnabled)) => {}
                Err(error) => return Err(refused(error.into())),
            }
        }
        Ok(Session { client, config })
    }

    async fn find_endpoints(&self) -> Result<Vec<String>, CliError> {
        let Some(domain) = self.discovery_srv.as_ref().filter(|domain| !domain.is_empty()) else {
            let given = self.endpoints.iter().map(|it| it.trim()).filter(|it| !it.is_empty());
            let with_host =
                |it: &str| if it.starts_with(':') { format!("127.0.0.1{it}") } else { it.to_owned() };
            return Ok(given.map(with_host).collect());
        };
        Ok(resolve::client_urls(domain, &self.discovery_srv_name, self.insecure_discovery).await?)
    }

    fn tls(&self, endpoints: &[String]) -> Result<Option<Tls>, CliError> {
        let shown = |path: &Option<PathBuf>| path.as_deref().unwrap_or(Path::new("")).display().to_string();
        let own = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => Some((cert.as_path(), key.as_path())),
            (None, None) => None,
            _ => {
                let cert = shown(&self.cert);
                let key = shown(&self.key);
                let text = format!("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]");
                return Err(CliError::arguments(text));
            }
        };
        let is_https = endpoints.iter().any(|endpoint| endpoint.trim().starts_with("https://"));
        if self.cacert.is_none() && own.is_none() && self.insecure_transport && !is_https {
            return Ok(None);
        }
        let trust = match &self.cacert {
            _ if self.insecure_skip_tls_verify => Trust::Anything,
            Some(ca) => Trust::Ca(ca),
            None => Trust::System,
        };
        Tls::new(trust, own).map(Some).map_err(|error| match error {
            kv_client::ConfigError::Read { path, source }
                if source.kind() == std::io::ErrorKind::NotFound =>
            {
                CliError::arguments(format!("open {}: no such file or directory", path.display()))
            }
            error => CliError::from(error).with_code(128),
        })
    }

    fn credentials(&self) -> Result<Option<(String, String)>, CliError> {
        let Some(user) = &self.user else { return Ok(None) };
        let (name, password) = match (&self.password, user.split_once(':')) {
            (Some(password), _) => (user.as_str(), password.clone()),
            (None, Some((name, password))) => (name, password.to_owned()),
            (None, None) => (user.as_str(), password::read_hidden("Password: ")?),
        };
        Ok(Some((name.to_owned(), password)))
    }
}
