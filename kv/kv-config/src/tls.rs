//! TLS for listeners. Files are read again when they change, so that a renewed certificate needs no restart.
//!
//! `options` holds the TLS flags, `self_signed` creates a certificate if none is configured, and `validity` detects
//! expired certificates. `net-tls` verifies client certificates.

mod options;
mod peer_address;
mod self_signed;
mod validity;

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use net_tls::{Application, ClientCheck};
use rustls::{
    RootCertStore, ServerConfig,
    pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime, pem::PemObject},
    server::{VerifierBuilderError, danger::ClientCertVerifier},
};
use tokio::sync::watch;

pub use net_tls::{AllowedNames, common_name};
pub use options::Protocol;
pub use options::{ProtocolError, TlsFiles};
pub use peer_address::PeerAddressCheck;
pub use self_signed::SelfSigned;
pub use validity::certificate_problem;

/// An error in setting up TLS for a listener.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("could not read `{}`", .path.display())]
    Read {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("`{}` holds no usable {what} in PEM form", .path.display())]
    Pem { path: PathBuf, what: &'static str },
    #[error(transparent)]
    Identity(#[from] kv_client::ConfigError),
    #[error("could not create a self-signed certificate in `{}`: {reason}", .dir.display())]
    SelfSigned { dir: PathBuf, reason: String },
    #[error(
        "https is listened on, but no certificate is given: give --cert-file and --key-file, or --auto-tls"
    )]
    Missing,
    #[error("a client certificate is required, but no CA to check it against is given")]
    NoCa,
}

/// Accepts TLS connections for one listener.
pub struct Acceptor {
    files: TlsFiles,
    loaded: Mutex<Loaded>,
    /// A channel that is notified when the files are reloaded.
    anew: watch::Sender<()>,
}

struct Loaded {
    tls: Tls,
    stamps: Vec<SystemTime>,
    looked: Instant,
}

/// The TLS configuration loaded from the files.
struct Tls {
    config: Arc<ServerConfig>,
    verifier: Option<Arc<dyn ClientCertVerifier>>,
}

impl Acceptor {
    pub fn new(files: &TlsFiles) -> Result<Self, TlsError> {
        if let Some(own) = &files.self_signed {
            own.prepare()?;
        }
        let loaded = Loaded { tls: load(files)?, stamps: stamps(files), looked: Instant::now() };
        Ok(Self { files: files.clone(), loaded: Mutex::new(loaded), anew: watch::Sender::default() })
    }

    /// Returns the current configuration. Checks the files for changes at most once a second.
    pub fn config(&self) -> Arc<ServerConfig> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.looked.elapsed() > Duration::from_secs(1) {
            loaded.looked = Instant::now();
            let now = stamps(&self.files);
            if now != loaded.stamps {
                match load(&self.files) {
                    Ok(tls) => {
                        loaded.tls = tls;
                        loaded.stamps = now;
                        self.anew.send_replace(());
                    }
                    Err(error) => {
                        tracing::warn!(%error, "changed certificate not usable, keeping the old one")
                    }
                }
            }
        }
        loaded.tls.config.clone()
    }

    /// Returns whether a certificate revocation list is configured. If so, a client's certificate may be revoked while
    /// its connection is open.
    pub fn revokes(&self) -> bool {
        self.files.crl.is_some()
    }

    /// Waits until a client's certificate chain is no longer trusted. That happens when the reloaded TLS files reject
    /// the chain, or when the certificate of an application or a cluster user expires.
    pub async fn distrusts(&self, chain: Option<Vec<CertificateDer<'static>>>) {
        let mut anew = self.anew.subscribe();
        let application = chain.as_deref().and_then(|chain| Application::of(chain.first()?));
        if application.is_some() {
            // Check at once, because the certificate may have been revoked during the handshake.
            anew.mark_changed();
        }
        while let Some((first, others)) = chain.as_deref().and_then(<[_]>::split_first) {
            // The access of a cluster's user ends with its certificate.
            let is_user = net_tls::common_name(first).is_some_and(|name| name.starts_with("user "));
            tokio::select! {
                changed = anew.changed() => if changed.is_err() { break },
                () = expiry(application.as_ref()) => return,
                () = tokio::time::sleep(Duration::from_secs(5)), if is_user => {}
            }
            let verifier = self.loaded.lock().unwrap_or_else(PoisonError::into_inner).tls.verifier.clone();
            if verifier.is_some_and(|it| it.verify_client_cert(first, others, UnixTime::now()).is_err()) {
                return;
            }
        }
        std::future::pending().await
    }
}

/// Waits until an application's certificate expires. For other clients, the future never completes.
async fn expiry(application: Option<&Application>) {
    /// The maximum duration of one sleep while waiting for a certificate to expire. A sleep does not follow changes of
    /// the wall clock, so the time must be checked again periodically.
    const LONGEST_SLEEP_SECS: u64 = 3600;
    let Some(application) = application else { return std::future::pending().await };
    let end = u64::try_from(application.valid_until).unwrap_or(0);
    while let Some(left) = end.checked_sub(UnixTime::now().as_secs()) {
        tokio::time::sleep(Duration::from_secs(left.clamp(1, LONGEST_SLEEP_SECS))).await;
    }
}

fn stamps(files: &TlsFiles) -> Vec<SystemTime> {
    [&files.cert, &files.key, &files.ca, &files.crl]
        .into_iter()
        .flatten()
        .map(|path| path.metadata().and_then(|data| data.modified()).unwrap_or(SystemTime::UNIX_EPOCH))
        .collect()
}

fn load(files: &TlsFiles) -> Result<Tls, TlsError> {
    let (Some(cert), Some(key)) = (&files.cert, &files.key) else { return Err(TlsError::Missing) };
    let verifier = match (&files.ca, files.require_client_cert) {
        (None, true) => return Err(TlsError::NoCa),
        (Some(ca), _) => {
            let trusted = certificates(ca)?;
            let mut roots = RootCertStore::empty();
            for der in &trusted {
                roots
                    .add(der.clone())
                    .map_err(|_| TlsError::Pem { path: ca.clone(), what: "CA certificate" })?;
            }
            let verifier = net_tls::clients_of(Arc::new(roots));
            let verifier =
                if files.require_client_cert { verifier } else { verifier.allow_unauthenticated() };
            let lists = files.crl.as_deref().map(revocations).transpose()?.unwrap_or_default();
            // The revocation list covers only this CA, so chains through other CAs are accepted. A list that is overdue
            // for renewal is accepted too.
            let verifier = verifier
                .with_crls(lists.clone())
                .only_check_end_entity_revocation()
                .allow_unknown_revocation_status();
            let verifier = verifier.build().map_err(|error| match (&files.crl, error) {
                (Some(crl), VerifierBuilderError::InvalidCrl(_)) => {
                    TlsError::Pem { path: crl.clone(), what: "revocation list" }
                }
                _ => TlsError::Pem { path: ca.clone(), what: "CA certificate" },
            })?;
            let check = ClientCheck::new(verifier, trusted, lists, files.allowed.clone());
            let verifier: Arc<dyn ClientCertVerifier> =
                Arc::new(check.with_applications(files.accepts_applications));
            Some(verifier)
        }
        (None, false) => None,
    };
    let builder =
        net_tls::server_restricted(verifier.clone(), files.protocol.versions(), files.protocol.suites())
            .expect("checked with the flags: each version has a suite");
    let mut config = builder.with_cert_resolver(net_tls::identity(cert, key)?);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Tls { config: Arc::new(config), verifier })
}

/// Returns the common name of the certificate in a PEM file.
pub fn common_name_in(path: &Path) -> Option<String> {
    common_name(certificates(path).ok()?.first()?)
}

fn revocations(path: &Path) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    let bytes = read(path)?;
    let found: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&bytes).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        // As in etcd, a file that is not PEM is treated as DER. rustls reports an error if it is neither.
        Ok(_) if !bytes.is_empty() => Ok(vec![bytes.into()]),
        _ => Err(TlsError::Pem { path: path.into(), what: "revocation list" }),
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let pem = read(path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        _ => Err(TlsError::Pem { path: path.into(), what: "certificate" }),
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|source| TlsError::Read { path: path.into(), source })
}

#[cfg(test)]
mod tests;
