//! rmachine's own requests to an engine, over TLS with the machine's client certificate.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

use blocking_http::TcpConnection;
use engine_client::UnexpectedStatus;
use net_transport::tls::ServerCheck;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use scaled_timeout::scaled;

use crate::certificate;
use crate::context::Context;
use crate::failure::{Failure, FailureKind, chain};
use crate::machine::{Machine, READY_LIMIT};

/// How long an engine may refuse connections after its machine is ready.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
const MAX_RESPONSE: u64 = 4 << 20;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// rustls' texts for the certificate errors that a wrong clock can cause.
const CLOCK_ERRORS: [&str; 3] = ["NotValidYet", "not valid yet", "CertificateExpired"];
const CLOCK_HINT: &str =
    "compare the clocks: `date` here and on the machine; if they agree, `rmachine regenerate-certs NAME`";

/// Asks the engine at `tcp://HOST:PORT` for `path` and returns the body of its answer.
pub fn get(url: &str, keys: &Path, path: &str, limit: Duration) -> Result<Vec<u8>, Failure> {
    request(url, keys, None, path, limit)
}

/// Sends a POST without a body to the engine at `tcp://HOST:PORT`.
pub fn post(url: &str, keys: &Path, path: &str, limit: Duration) -> Result<(), Failure> {
    let (host, port) = address_in(url)?;
    let failed = |error| request_failure(url, error);
    let stream = connect((host, port), client_config(keys)?, Instant::now() + limit).map_err(failed)?;
    let request = blocking_http::Request::new("POST", &format!("{host}:{port}"), path);
    match request.send(stream, &[]).map_err(failed)?.status {
        200..300 => Ok(()),
        status => Err(Failure::new(format!("the engine at {url} answers {status} to {path}"))),
    }
}

fn address_in(url: &str) -> Result<(&str, u16), Failure> {
    host_and_port(url).ok_or_else(|| Failure::new(format!("`{url}` has no numeric address and port")))
}

/// Checks that an engine answers at `url`, and that it is this machine's.
pub fn ping(machine: &Machine, url: &str, limit: Duration) -> Result<(), Failure> {
    request(url, &machine.place.dir, certificate::engine_name(machine), "/_ping", limit).map(drop)
}

/// Classifies the error of a request. Certificate errors are matched by rustls' text, because a relay passes on only
/// that text.
fn request_failure(url: &str, error: io::Error) -> Failure {
    let mut failure = Failure::because(format!("the engine at {url} does not answer over TLS"), &error);
    let cause = chain(&error);
    if CLOCK_ERRORS.iter().any(|text| cause.contains(text)) {
        failure = failure.hint(CLOCK_HINT);
    }
    let kind = match error.get_ref().and_then(|inner| inner.downcast_ref::<UnexpectedStatus>()) {
        Some(unexpected) => FailureKind::HttpStatus(unexpected.status),
        None if cause.to_lowercase().contains("certificate") => FailureKind::Certificate,
        None => FailureKind::Other,
    };
    failure.with_kind(kind).with_source(error)
}

/// Splits a URL into host and port. An IPv6 address keeps its brackets.
pub fn host_and_port(url: &str) -> Option<(&str, u16)> {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let (host, port) = rest.trim_end_matches('/').rsplit_once(':').filter(|(host, _)| !host.is_empty())?;
    Some((host, port.parse().ok()?))
}

/// Resolves a name or an address.
pub fn socket_address(host: &str, port: u16) -> Result<SocketAddr, Failure> {
    let failed = || format!("could not resolve `{host}`");
    let found = hostos_names::lookup(host, Instant::now() + LOOKUP_TIMEOUT);
    let found = found.map_err(|error| Failure::because(failed(), &error))?;
    Ok(SocketAddr::new(*found.first().ok_or_else(|| Failure::new(failed()))?, port))
}

/// Builds the TLS client config for an engine, with the keys in this directory.
pub fn client_config(keys: &Path) -> Result<ClientConfig, Failure> {
    let read = |file: &str, error: rustls::pki_types::pem::Error| {
        Failure::because(format!("{} is unusable", keys.join(file).display()), &error)
    };
    let ca = CertificateDer::from_pem_file(keys.join("ca.pem")).map_err(|error| read("ca.pem", error))?;
    let cert =
        CertificateDer::from_pem_file(keys.join("cert.pem")).map_err(|error| read("cert.pem", error))?;
    let key = PrivateKeyDer::from_pem_file(keys.join("key.pem")).map_err(|error| read("key.pem", error))?;
    let tls = |error: rustls::Error| {
        let is_invalid = matches!(error, rustls::Error::InvalidCertificate(_));
        let kind = if is_invalid { FailureKind::Certificate } else { FailureKind::Other };
        Failure::because("the keys do not work for TLS", &error).with_kind(kind)
    };
    let mut roots = RootCertStore::empty();
    roots.add(ca).map_err(tls)?;
    net_transport::tls::client(ServerCheck::Roots(Arc::new(roots)))
        .with_client_auth_cert(vec![cert], key)
        .map_err(tls)
}

/// Returns the certificate that the server at `HOST:PORT` presents, if the CA in `keys` accepts it.
pub fn server_certificate(at: &str, keys: &Path, limit: Duration) -> Option<CertificateDer<'static>> {
    let mut stream = connect(host_and_port(at)?, client_config(keys).ok()?, Instant::now() + limit).ok()?;
    stream.conn.complete_io(&mut stream.sock).ok()?;
    stream.conn.peer_certificates()?.first().cloned()
}

/// Sends a GET. The server's certificate must have `name`, in addition to the URL's host.
fn request(
    url: &str,
    keys: &Path,
    name: Option<ServerName<'_>>,
    path: &str,
    limit: Duration,
) -> Result<Vec<u8>, Failure> {
    let (host, port) = address_in(url)?;
    let failed = |error| request_failure(url, error);
    let mut stream = connect((host, port), client_config(keys)?, Instant::now() + limit).map_err(failed)?;
    if let Some(name) = name {
        stream.conn.complete_io(&mut stream.sock).map_err(failed)?;
        if !stream.conn.peer_certificates().and_then(<[_]>::first).is_some_and(|it| has_name(it, &name)) {
            let name = name.to_str();
            return Err(Failure::new(format!("the engine at {url} has another machine's certificate"))
                .hint(format!(
                    "if `{name}` has a new address, run `rmachine relocate {name}=ADDRESS`; after a rename, restart it"
                ))
                .with_kind(FailureKind::Certificate));
        }
    }
    engine_client::blocking_get(stream, &format!("{host}:{port}"), path, MAX_RESPONSE).map_err(failed)
}

fn has_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> bool {
    ParsedCertificate::try_from(certificate).and_then(|parsed| verify_server_name(&parsed, name)).is_ok()
}

fn connect(
    (host, port): (&str, u16),
    config: ClientConfig,
    deadline: Instant,
) -> io::Result<StreamOwned<ClientConnection, TcpConnection>> {
    let bare = host.trim_matches(['[', ']']);
    let name = ServerName::try_from(bare.to_owned()).map_err(io::Error::other)?;
    let tls = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
    Ok(StreamOwned::new(tls, TcpConnection::connect(bare, port, deadline)?))
}

/// Waits until the engine answers over TLS. Once a machine is ready, its engine is already listening or soon will be.
pub fn wait_until_reachable(context: &Context, machine: &Machine) -> Result<(), Failure> {
    wait_for_answer(context, machine, scaled(READY_LIMIT))
}

/// Waits until the engine responds over TLS. A slow engine that has accepted the connection may take the whole `limit`.
pub fn wait_for_answer(context: &Context, machine: &Machine, limit: Duration) -> Result<(), Failure> {
    if machine.driver.has_own_engine() {
        return Ok(());
    }
    let Some(url) = machine.driver.engine_url() else { return Ok(()) };
    let start = Instant::now();
    let mut last_slow_attempt = start;
    let mut attempt_limit = ANSWER_LIMIT;
    loop {
        let attempt = Instant::now();
        let Err(failure) = get(&url, &machine.place.dir, "/_ping", attempt_limit) else { return Ok(()) };
        if attempt.elapsed() >= ANSWER_LIMIT / 2 && accepts_connections(&url) {
            last_slow_attempt = Instant::now();
            // Allow more time, because the next attempt needs a new handshake, which will be just as slow.
            attempt_limit = (attempt_limit * 2).min(scaled(ANSWER_LIMIT * 3));
        }
        if last_slow_attempt.elapsed() >= scaled(ANSWER_LIMIT) || start.elapsed() >= limit.max(ANSWER_LIMIT) {
            return Err(failure);
        }
        context.cancel().check()?;
        thread::sleep(Duration::from_millis(50));
    }
}

/// Returns whether the engine's port accepts connections, which distinguishes a busy engine from a firewall that drops
/// packets.
fn accepts_connections(url: &str) -> bool {
    let Some((host, port)) = host_and_port(url) else { return false };
    TcpConnection::connect(host.trim_matches(['[', ']']), port, Instant::now() + ANSWER_LIMIT / 2).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_tells_two_machines_at_one_address_apart() {
        let now = time::OffsetDateTime::now_utc();
        let ca = machine_pki::authority("test", now).unwrap();
        let pair = machine_pki::server(&ca, "test", &["b".into(), "192.0.2.1".into()], now).unwrap();
        let certificate = CertificateDer::from_pem_slice(pair.cert.as_bytes()).unwrap();
        let found = ["192.0.2.1", "b", "a"].map(|name| has_name(&certificate, &name.try_into().unwrap()));
        assert_eq!(found, [true, true, false]);
    }

    #[test]
    fn urls_are_taken_apart() {
        assert_eq!(socket_address("2001:db8::1", 22).unwrap().to_string(), "[2001:db8::1]:22");
        assert_eq!(host_and_port("tcp://host:2376/"), Some(("host", 2376)));
        for bad in ["none", "tcp://host", "tcp://:1", "tcp://host:x"] {
            assert_eq!(host_and_port(bad), None, "{bad}");
        }
    }
}
