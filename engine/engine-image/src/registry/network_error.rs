//! Describes connection errors with Docker's wording, because users search for those messages.

use std::error::Error;
use std::io;

const UNKNOWN_AUTHORITY: &str = "x509: certificate signed by unknown authority";
/// The prefix that Go gives to the errors of a TLS handshake.
const TLS_PREFIX: &str = "tls: ";
const SUPPORTED: &str = "the engine needs TLS 1.2 or 1.3 with AES-GCM or ChaCha20, and keys of RSA (2048 bits or more), \
    P-256, P-384 or Ed25519; CBC ciphers and P-521 keys are not supported";

/// Whether a request failed because the server speaks TLS, but one side refused the handshake.
pub(super) fn is_handshake_failure(error: &(dyn Error + 'static)) -> bool {
    // `io::Error::source` skips the error that it wraps.
    if let Some(inner) = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        return is_handshake_failure(inner);
    }
    match error.downcast_ref::<rustls::Error>() {
        Some(tls) => matches!(
            tls,
            rustls::Error::AlertReceived(_)
                | rustls::Error::PeerIncompatible(_)
                | rustls::Error::InvalidCertificate(_)
        ),
        None => error.source().is_some_and(is_handshake_failure),
    }
}

/// Describes the root cause of a failed request, without repeating the URL.
pub(super) fn describe(error: &reqwest::Error) -> String {
    let mut source = Error::source(error);
    let mut reason = if error.is_timeout() { "timed out".to_owned() } else { error.to_string() };
    while let Some(inner) = source {
        reason = inner.to_string();
        source = inner.source();
    }
    let refused = reason.starts_with("Connection refused");
    match (plain(&reason), error.url()) {
        (text, Some(url)) if refused => {
            let host = url.host_str().unwrap_or_default();
            format!("dial tcp {host}:{}: connect: {text}", url.port_or_known_default().unwrap_or_default())
        }
        (text, _) if text.starts_with("lookup ") => format!("dial tcp: {text}"),
        (text, _) => known(text),
    }
}

/// Describes a failed request that used a proxy. The message names the proxy, unless the failure came from the
/// destination server.
pub(super) fn describe_proxied(error: &reqwest::Error, proxy: &str) -> String {
    let causes = std::iter::successors(Error::source(error), |&cause| cause.source());
    let causes: Vec<String> = causes.map(ToString::to_string).collect();
    let is_of_proxy = error.url().is_some_and(|url| url.scheme() == "http")
        || causes.iter().any(|cause| cause.starts_with("tunnel error") || cause.contains("socks proxy"));
    let proxy_cause = if error.is_connect() && is_of_proxy { causes.last() } else { None };
    let reason = match proxy_cause {
        Some(cause) if cause == "tunnel error: unsuccessful" => {
            "it rejected CONNECT: check its login, and whether it allows and can reach this host".to_owned()
        }
        Some(cause) => known(plain(cause)),
        None if error.is_timeout() => return format!("through proxy {proxy}: {}", describe(error)),
        None => return describe(error),
    };
    format!("proxyconnect tcp: proxy {proxy}: {reason}")
}

/// Translates known TLS errors into Docker's wording.
fn known(reason: String) -> String {
    let words = [
        (
            "received corrupt message of type InvalidContentType",
            "http: server gave HTTP response to HTTPS client",
        ),
        (
            "invalid peer certificate: certificate expired",
            "x509: certificate has expired or is not yet valid",
        ),
        ("invalid peer certificate: UnknownIssuer", UNKNOWN_AUTHORITY),
    ];
    if let Some((_, known)) = words.iter().find(|(ours, _)| reason.starts_with(ours)) {
        return (*known).to_owned();
    }
    match reason.split_once(": ") {
        Some(("received fatal alert", "HandshakeFailure" | "InsufficientSecurity" | "ProtocolVersion")) => {
            format!(
                "remote error: {TLS_PREFIX}handshake failure: the server may want a client certificate; otherwise, {SUPPORTED}"
            )
        }
        Some(("received fatal alert", alert)) => format!("remote error: {TLS_PREFIX}{alert}"),
        Some(("peer is incompatible", _)) => format!("{TLS_PREFIX}{reason}: {SUPPORTED}"),
        Some(("invalid peer certificate", why)) if why.starts_with("UnsupportedSignatureAlgorithm") => {
            format!("{TLS_PREFIX}a certificate has an unsupported signature: {SUPPORTED}")
        }
        Some(("invalid peer certificate", why)) if why.contains("CaUsedAsEndEntity") => {
            format!(
                "{UNKNOWN_AUTHORITY}: the server's certificate has CA:TRUE, so it counts only if it is itself in \
                 /etc/ssl/certs or, as a .crt file, in /etc/docker/certs.d/HOST[:PORT]/"
            )
        }
        Some(("invalid peer certificate", _)) => format!("{TLS_PREFIX}{reason}"),
        _ => reason,
    }
}

/// Formats an OS error as Go does: in lower case, and without Rust's error number.
fn plain(reason: &str) -> String {
    let Some((text, number)) = reason.rsplit_once(" (os error ") else { return reason.to_owned() };
    if !number.trim_end_matches(')').bytes().all(|digit| digit.is_ascii_digit()) {
        return reason.to_owned();
    }
    match text.rsplit_once(": ") {
        Some((before, last)) => format!("{before}: {}", last.to_lowercase()),
        None => text.to_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::registry::{RegistryConfig, transport};

    #[tokio::test]
    async fn a_server_without_tls_is_reported_in_the_usual_words() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("https://{}/v2/", listener.local_addr().expect("bound"));
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a client");
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.expect("written");
        });
        let client = transport::client("127.0.0.1", &RegistryConfig::default(), true).expect("a client");
        let error = client.get(url).send().await.expect_err("no TLS");
        assert_eq!(describe(&error), "http: server gave HTTP response to HTTPS client");
        assert!(!is_handshake_failure(&error));
    }

    #[tokio::test]
    async fn a_servers_alert_is_a_handshake_failure() {
        const FATAL_HANDSHAKE_FAILURE: [u8; 7] = [21, 3, 3, 0, 2, 2, 40];
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let url = format!("https://{}/v2/", listener.local_addr().expect("bound"));
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.expect("a client");
            stream.write_all(&FATAL_HANDSHAKE_FAILURE).await.expect("written");
            // Closing with unread input would reset the connection before the alert is read.
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
        });
        let client = transport::client("127.0.0.1", &RegistryConfig::default(), true).expect("a client");
        let error = client.get(url).send().await.expect_err("an alert");
        assert!(is_handshake_failure(&error), "{error:?}");
    }
}
