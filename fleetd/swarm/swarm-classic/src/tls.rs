//! Sets up TLS for `swarm manage`, both towards its clients and towards the engines. If TLS is enabled, it is always
//! mutual.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use clap::Args;
use net_tls::{Tls, Trust};
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tokio_rustls::TlsAcceptor;

#[derive(Args)]
pub(crate) struct TlsFlags {
    /// Use mutual TLS with clients and engines
    #[arg(long, requires_all = ["tlscacert", "tlscert", "tlskey"])]
    tlsverify: bool,
    #[arg(long, hide = true, requires = "tlsverify")]
    tls: bool,
    /// CA certificate of clients and engines
    #[arg(long, value_name = "FILE", requires = "tlsverify")]
    tlscacert: Option<PathBuf>,
    /// Certificate to present to clients and engines
    #[arg(long, value_name = "FILE", requires = "tlsverify")]
    tlscert: Option<PathBuf>,
    /// Private key for --tlscert
    #[arg(long, value_name = "FILE", requires = "tlsverify")]
    tlskey: Option<PathBuf>,
    /// Directory with ca.pem, cert.pem and key.pem for connecting to engines
    #[arg(long, value_name = "DIRECTORY")]
    engine_cert_path: Option<PathBuf>,
}

impl TlsFlags {
    fn files(&self) -> Option<[PathBuf; 3]> {
        Some([self.tlscacert.clone()?, self.tlscert.clone()?, self.tlskey.clone()?])
    }

    pub(crate) fn for_engines(&self) -> Result<Option<Tls>> {
        let own = self
            .engine_cert_path
            .as_ref()
            .map(|path| ["ca.pem", "cert.pem", "key.pem"].map(|name| path.join(name)));
        let Some([ca, cert, key]) = own.or_else(|| self.files()) else { return Ok(None) };
        if CertificateDer::from_pem_file(&cert).is_ok_and(|der| net_tls::is_machine_certificate(&der)) {
            tracing::warn!(
                file = %cert.display(),
                "engines refuse a machine's server certificate: name a client's with --engine-cert-path"
            );
        }
        Ok(Some(Tls::reloading(Trust::Ca(&ca), Some((&cert, &key)))?))
    }

    pub(crate) fn for_clients(&self) -> Result<Option<TlsAcceptor>> {
        let Some([ca, cert, key]) = self.files() else { return Ok(None) };
        let unusable = || format!("{} holds no CA certificate", ca.display());
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            CertificateDer::pem_file_iter(&ca).with_context(unusable)?.map_while(Result::ok),
        );
        let clients = net_tls::engine_clients_of(roots.into()).with_context(unusable)?;
        let config = net_tls::server(Some(clients)).with_cert_resolver(net_tls::identity(&cert, &key)?);
        Ok(Some(Arc::new(config).into()))
    }
}
