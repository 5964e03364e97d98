//! Opens the connection that the global flags describe.

use std::path::{Path, PathBuf};

use kv_client::{Client, Config, Error, ErrorKind, Tls, Trust, resolve};

use super::Args;
use crate::{CliError, password};

/// The connection, and what else commands need of the flags.
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) config: Config,
}

impl Args {
    /// # Errors
    /// With code 2 when the server does not let us in, as etcdctl.
    pub(crate) async fn session(&self) -> Result<Session, CliError> {
        let endpoints = self.find_endpoints().await?;
        let mut config = Config::new(endpoints.iter().map(|endpoint| endpoint.trim()));
        config.connect_timeout = self.dial_timeout;
        config.request_timeout = self.command_timeout;
        config.tls = self.tls(&endpoints)?;
        let refused = |failure: CliError| failure.with_code(2);
        let client = Client::new(config.clone()).map_err(|error| refused(error.into()))?;
        if let Some((user, password)) = self.credentials()? {
            match client.stay_logged_in(&user, &password).await {
                Ok(token) => config.token = Some(token),
                // Then no credentials are needed.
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
                let (cert, key) = (shown(&self.cert), shown(&self.key));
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
