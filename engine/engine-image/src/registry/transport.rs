//! HTTP clients for registries. They use rustls with the machine's root certificates and `certs.d`, and our own DNS
//! resolver.

use std::path::{Path, PathBuf};
use std::time::Duration;

use hostos_trust::{Sources, WORKSTATION_CERTS_D};
use net_tls::{Authorities, ServerCheck};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::{Proxies, RegistryConfig, loopback};
use crate::error::{ImageError, Result};

/// The maximum number of idle connections per host.
pub(super) const IDLE_CONNECTIONS: usize = 5;
/// How long an idle connection is kept. The time is short because a NAT may silently drop an idle connection. The next
/// request on that connection would then hang until it timed out.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// How long sent bytes may remain unacknowledged. With reqwest's default of 30 seconds, a short outage would restart an
/// upload.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a value that changes whenever the certificates for this host change.
pub(super) fn stamp(host: &str, config: &RegistryConfig) -> u64 {
    hostos_trust::stamp(Sources::system().files.iter().chain(&host_files(host, &config.certificates)))
}

/// Builds the HTTP client for one registry host. Redirects and response limits are left to the `http` module.
pub(super) fn client(host: &str, config: &RegistryConfig, verify: bool) -> Result<reqwest::Client> {
    let proxies = proxies(&config.proxies, host);
    let direct = internet_client::builder(tls(host, &config.certificates, verify)?).no_proxy();
    proxies
        .into_iter()
        .fold(loopback::extend(direct, host), reqwest::ClientBuilder::proxy)
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(Duration::from_secs(30))
        .tcp_user_timeout(UNACKNOWLEDGED_TIMEOUT)
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(IDLE_CONNECTIONS)
        .user_agent(format!("docker/{} go/go1.19 os/linux arch/amd64", crate::DOCKER_VERSION))
        .build()
        .map_err(|error| ImageError::Registry {
            message: format!("could not make an HTTP client: {error}"),
            status: 500,
        })
}

/// Returns the configured proxies for reqwest. An unusable proxy is left out, and `Routes` rejects the requests that
/// would need it.
fn proxies(proxies: &Proxies, host: &str) -> Vec<reqwest::Proxy> {
    let direct = bypassed(&proxies.except, host);
    // As in Go, a SOCKS proxy resolves the names.
    let url = |address: &str| address.replacen("socks5://", "socks5h://", 1);
    [(&proxies.http, reqwest::Proxy::http as fn(String) -> _), (&proxies.https, reqwest::Proxy::https)]
        .into_iter()
        .filter(|(address, _)| super::proxy::is_usable(address))
        .flat_map(|(address, for_scheme)| for_scheme(url(address)))
        .map(|proxy| proxy.no_proxy(reqwest::NoProxy::from_string(&direct)))
        .collect()
}

/// Converts `NO_PROXY` from Go's syntax to reqwest's. An entry with a port applies only if `host` has that port.
pub(super) fn bypassed(except: &str, host: &str) -> String {
    fn split(text: &str) -> (&str, Option<&str>) {
        match text.rsplit_once(':') {
            Some((name, port)) if !name.contains(':') || name.ends_with(']') => {
                (name.trim_matches(['[', ']']), Some(port))
            }
            _ => (text, None),
        }
    }
    let own_port = split(host).1.unwrap_or("443");
    let entries = except.split(',').filter_map(|entry| match split(entry.trim()) {
        (_, Some(port)) if port != own_port => None,
        ("", _) => None,
        ("*", _) => Some("*,0.0.0.0/0,::/0"),
        (name, _) => Some(name.trim_start_matches('*')),
    });
    ["localhost,127.0.0.0/8,::1"].into_iter().chain(entries).collect::<Vec<_>>().join(",").to_lowercase()
}

fn tls(host: &str, certificates: &Path, verify: bool) -> Result<ClientConfig> {
    let files = host_files(host, certificates);
    let mut sources = Sources::system();
    sources.files.extend(with_extension(&files, "crt").cloned());
    let builder = net_tls::client(if verify {
        let (roots, from_files) = sources.load();
        ServerCheck::RootsOrListed(Authorities::new(roots, from_files))
    } else {
        ServerCheck::Any
    });
    let found = with_extension(&files, "cert").find_map(|path| Some((path, client_identity(path)?)));
    let Some((path, (chain, key))) = found else { return Ok(builder.with_no_client_auth()) };
    builder.clone().with_client_auth_cert(chain, key).or_else(|_| {
        // This fallback also accepts X.509 version 1 certificates, but only as plain PEM.
        let identity = net_tls::identity(path, &path.with_extension("key")).map_err(|error| {
            ImageError::Invalid(format!("the client certificate {} is unusable: {error}", path.display()))
        })?;
        Ok(builder.with_client_cert_resolver(identity))
    })
}

/// The files for this host in `certs.d`: the machine's, then the workstation's.
fn host_files(host: &str, certificates: &Path) -> Vec<PathBuf> {
    let list = |directory: &Path| {
        let entries = std::fs::read_dir(directory.join(host)).into_iter().flatten().flatten();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
        paths.sort();
        paths
    };
    [list(certificates), list(Path::new(WORKSTATION_CERTS_D))].concat()
}

fn with_extension<'a>(files: &'a [PathBuf], extension: &'a str) -> impl Iterator<Item = &'a PathBuf> {
    files.iter().filter(move |path| path.extension().is_some_and(|found| found == extension))
}

/// Loads a client certificate `NAME.cert` and its key `NAME.key`, following Docker's convention.
fn client_identity(path: &Path) -> Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
    Some((hostos_trust::read(path).ok()?, PrivateKeyDer::from_pem_file(path.with_extension("key")).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_has_wildcards_and_ports() {
        let except = "*.Corp.test, r:5000,s:5001,,fd00::/8,[fd01::1]:5000";
        assert_eq!(bypassed(except, "r:5000"), "localhost,127.0.0.0/8,::1,.corp.test,r,fd00::/8,fd01::1");
        assert_eq!(bypassed("r:5000,s:443", "s"), "localhost,127.0.0.0/8,::1,s");
    }
}
