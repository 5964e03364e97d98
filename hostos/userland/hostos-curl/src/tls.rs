//! Configures TLS: trusted CAs and client certificates.

use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use net_tls::ServerCheck;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{CertificateError, ClientConfig, RootCertStore};

use crate::error::CurlError;
use crate::options::ConnectionOptions;

/// Builds the TLS configuration for connections to servers.
pub(crate) fn config(options: &ConnectionOptions) -> Result<Arc<ClientConfig>, CurlError> {
    let versions: &[_] = if options.tls13 { &[&rustls::version::TLS13] } else { rustls::DEFAULT_VERSIONS };
    let check = if options.insecure { ServerCheck::Any } else { ServerCheck::Roots(roots(options)?.into()) };
    let builder = net_tls::client_restricted(check, versions);
    let Some(certificate) = &options.cert else { return Ok(Arc::new(builder.with_no_client_auth())) };
    let refused = |path: &Path, reason: String| CurlError::ClientCertificate { path: path.into(), reason };
    let pem = fs::read(certificate).map_err(|error| refused(certificate, error.to_string()))?;
    let chain = CertificateDer::pem_slice_iter(&pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| refused(certificate, error.to_string()))?;
    if chain.is_empty() {
        return Err(refused(certificate, "it holds no PEM certificate".into()));
    }
    let key_file = options.key.as_ref().unwrap_or(certificate);
    let key = PrivateKeyDer::from_pem_file(key_file).map_err(|error| refused(key_file, error.to_string()))?;
    let config =
        builder.with_client_auth_cert(chain, key).map_err(|error| refused(certificate, error.to_string()))?;
    Ok(Arc::new(config))
}

/// Builds the TLS configuration for a proxy. Server options such as `--insecure` do not apply.
pub(crate) fn for_proxy() -> Arc<ClientConfig> {
    Arc::new(net_tls::client(ServerCheck::Roots(hostos_trust::roots().into())).with_no_client_auth())
}

fn roots(options: &ConnectionOptions) -> Result<RootCertStore, CurlError> {
    let from_environment = || {
        let names = ["CURL_CA_BUNDLE", "SSL_CERT_FILE"];
        names.iter().find_map(std::env::var_os).filter(|file| !file.is_empty()).map(Into::into)
    };
    let Some(file) = options.cacert.clone().or_else(from_environment) else {
        return Ok(hostos_trust::roots());
    };
    let mut roots = RootCertStore::empty();
    let added = fs::read(&file).map(|pem| hostos_trust::add_pem(&mut roots, &pem)).unwrap_or(0);
    if added == 0 { Err(CurlError::Authorities(file)) } else { Ok(roots) }
}

/// Converts a handshake error to the corresponding curl error.
pub(crate) fn failed(error: &io::Error) -> CurlError {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(rustls::Error::InvalidCertificate(why)) => CurlError::Untrusted(reason(why)),
        Some(other) => CurlError::Tls(other.to_string()),
        None => CurlError::Tls(error.to_string()),
    }
}

fn reason(why: &CertificateError) -> String {
    match why {
        CertificateError::UnknownIssuer => "unable to get local issuer certificate".into(),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "certificate has expired".into()
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "certificate is not yet valid".into()
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "no alternative certificate subject name matches target host name".into()
        }
        other => other.to_string(),
    }
}
