//! Builds the client for the fleetd that the flags name: over a Unix socket, over mutual TLS, or through ssh.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use fleet_client::Client;
use net_transport::tls::ServerCheck;
use net_transport::{Remote, Stream, dial};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::net::UnixStream;

use crate::cli::Global;
use crate::error::CliError;
use crate::tunnel::{SshStream, through_ssh};

/// How a daemon is reached.
pub(crate) enum Transport {
    Unix(String),
    Tls {
        host: String,
        port: u16,
        config: Arc<rustls::ClientConfig>,
    },
    Plain {
        host: String,
        port: u16,
    },
    /// An `ssh` command whose standard streams lead to fleetd. TLS runs over them if fleetd listens on TCP.
    Ssh {
        words: Vec<String>,
        tls: Option<(String, Arc<rustls::ClientConfig>)>,
    },
}

pub(crate) fn from_flags(global: &Global) -> Result<Client, CliError> {
    let limit = Duration::try_from_secs_f64(global.request_timeout).map_err(|_| {
        CliError::Usage(format!("--request-timeout {} is not a valid duration", global.request_timeout))
    })?;
    refuse_etcd(global)?;
    // With a tunnel, each request also needs time to open an ssh connection.
    let more = if global.tunnel.is_some() { global.ssh_timeout } else { 0.0 };
    let limit = limit + Duration::try_from_secs_f64(more).unwrap_or_default();
    let (transport, shown) = match &global.tunnel {
        Some(tunnel) => (
            through_ssh(global, tunnel, transport_of(global)?)?,
            format!("{} (through ssh on {tunnel})", global.endpoint),
        ),
        None => (transport_of(global)?, global.endpoint.clone()),
    };
    let transport = Arc::new(transport);
    let remote = Remote::new(0, move || Box::pin(connect(Arc::clone(&transport))));
    let mut client = Client::new(remote, shown, limit);
    if global.debug {
        client.on_request = |method, path| eprintln!("{method} {path}");
    }
    Ok(client)
}

async fn connect(transport: Arc<Transport>) -> io::Result<Stream> {
    let name = |host: &str| ServerName::try_from(host.to_owned()).map_err(io::Error::other);
    Ok(match &*transport {
        Transport::Unix(path) => Box::new(UnixStream::connect(path).await?),
        Transport::Plain { host, port } => Box::new(dial::tcp(host, *port).await?),
        Transport::Tls { host, port, config } => {
            let name = name(host)?;
            dial::tls(dial::tcp(host, *port).await?, Arc::clone(config), name).await?
        }
        Transport::Ssh { words, tls: None } => Box::new(SshStream::open(words)?),
        Transport::Ssh { words, tls: Some((host, config)) } => {
            let name = name(host)?;
            dial::tls(SshStream::open(words)?, Arc::clone(config), name).await?
        }
    })
}

/// Rejects or warns about the flags with which the original fleetctl accessed etcd directly.
fn refuse_etcd(global: &Global) -> Result<(), CliError> {
    if !global.driver.eq_ignore_ascii_case("api") {
        let driver = &global.driver;
        return Err(CliError::Usage(format!(
            "--driver {driver} is not supported: fleetctl asks fleetd, not its store; name one with --endpoint"
        )));
    }
    let files = [&global.etcd_keyfile, &global.etcd_certfile, &global.etcd_cafile];
    if files.iter().any(|file| file.is_some()) {
        eprintln!(
            "WARNING: --etcd-keyfile, --etcd-certfile and --etcd-cafile are ignored: \
             use --key-file, --cert-file and --ca-file, which are for fleetd"
        );
    }
    let unused = [&global.etcd_key_prefix, &global.experimental_api];
    if global.debug && unused.iter().any(|flag| flag.is_some()) {
        eprintln!("--etcd-key-prefix and --experimental-api change nothing");
    }
    Ok(())
}

fn transport_of(global: &Global) -> Result<Transport, CliError> {
    let mut endpoints = global.endpoint.split(',');
    let endpoint = endpoints.next().unwrap_or_default();
    if endpoints.next().is_some() {
        eprintln!("WARNING: multiple endpoints provided but only the first ({endpoint}) is used");
    }
    let socket =
        ["unix://", "file://"].into_iter().find_map(|scheme| Some((scheme, endpoint.strip_prefix(scheme)?)));
    if let Some((scheme, path)) = socket {
        // If the user forgets the third slash, the first component of the intended path becomes a host name.
        let host = path.split('/').next().unwrap_or_default();
        if !host.is_empty() {
            let scheme = scheme.trim_end_matches("://");
            let message = format!(
                "unable to connect to host \"{host}\" with scheme \"{scheme}\"; write {scheme}:///{path}"
            );
            return Err(CliError::Usage(message));
        }
        return Ok(Transport::Unix(path.to_owned()));
    }
    if endpoint.starts_with('/') {
        return Ok(Transport::Unix(endpoint.to_owned()));
    }
    let (is_tls, rest) = match endpoint.split_once("://") {
        Some(("https", rest)) => (true, rest),
        Some(("http", rest)) => (false, rest),
        _ => {
            let message =
                format!("--endpoint {endpoint} is not unix:///path, https://host:port or http://host:port");
            return Err(CliError::Usage(message));
        }
    };
    let address = rest.trim_end_matches('/');
    let default = if is_tls { 49153 } else { 80 };
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !host.ends_with(':') => (
            host,
            port.parse().map_err(|_| {
                CliError::Usage(format!("--endpoint {endpoint}: `{port}` is not a valid port"))
            })?,
        ),
        _ => (address, default),
    };
    if [2379, 4001].contains(&port) {
        return Err(CliError::Usage(format!(
            "--endpoint {endpoint} appears to be etcd: fleetctl asks fleetd, not its store"
        )));
    }
    let host = host.trim_matches(['[', ']']).to_owned();
    Ok(if is_tls {
        Transport::Tls { host, port, config: tls(global)? }
    } else {
        Transport::Plain { host, port }
    })
}

fn tls(global: &Global) -> Result<Arc<rustls::ClientConfig>, CliError> {
    let read = |path: &str, reason: String| CliError::Read { path: path.to_owned(), reason };
    let Some(ca) = global.ca_file.as_deref() else {
        let message =
            "an https endpoint needs --ca-file, --cert-file and --key-file (`rmachine env --fleet NAME`)";
        return Err(CliError::Usage(message.into()));
    };
    let certificates = |path: &str| -> Result<Vec<CertificateDer<'static>>, CliError> {
        CertificateDer::pem_file_iter(Path::new(path))
            .and_then(Iterator::collect)
            .map_err(|error: rustls::pki_types::pem::Error| read(path, error.to_string()))
    };
    let mut roots = rustls::RootCertStore::empty();
    for certificate in certificates(ca)? {
        roots.add(certificate).map_err(|error| read(ca, error.to_string()))?;
    }
    let builder = net_transport::tls::client(ServerCheck::Roots(Arc::new(roots)));
    let config = match (&global.cert_file, &global.key_file) {
        (Some(cert), Some(key)) => {
            let private =
                PrivateKeyDer::from_pem_file(Path::new(key)).map_err(|error| read(key, error.to_string()))?;
            builder
                .with_client_auth_cert(certificates(cert)?, private)
                .map_err(|error| read(cert, error.to_string()))?
        }
        _ => builder.with_no_client_auth(),
    };
    Ok(Arc::new(config))
}
