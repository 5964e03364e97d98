//! The certificate that the API presents to clients that connect to a floating address.
//!
//! A machine's own certificate omits the floating address, because peers assume that every name in a machine's
//! certificate belongs to that machine alone. The manager that holds the address has the CA's key, so it signs a second
//! certificate for the address. That certificate's key stays in memory.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Result;
use fleet_join::{Authority, MemberRole, SigningRequest};
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use time::{Duration, OffsetDateTime};

/// The name that the certificate has in place of a machine's id.
const NAME: &str = "floating-address";
const LIFE: Duration = Duration::days(7);
/// How long a certificate is reused. It is replaced once the clock has moved by this much in either direction.
const REUSE: Duration = Duration::minutes(30);

/// The cached TLS server configuration of each floating address, with the time at which its certificate was signed.
#[derive(Default)]
pub(crate) struct Certificates {
    by_address: Mutex<BTreeMap<Ipv4Addr, (OffsetDateTime, Arc<ServerConfig>)>>,
}

impl Certificates {
    /// Returns a copy of the machine's TLS config `own` that presents a certificate for `address`.
    pub(crate) fn server(
        &self,
        own: &ServerConfig,
        authority: &Authority,
        address: Ipv4Addr,
    ) -> Result<Arc<ServerConfig>> {
        let now = OffsetDateTime::now_utc();
        let mut all = self.by_address.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, (signed, _)| (now - *signed).abs() < REUSE);
        if let Some((_, server)) = all.get(&address) {
            return Ok(Arc::clone(server));
        }
        let SigningRequest { request, key } = SigningRequest::create(NAME)?;
        let certificate =
            authority.sign(&request, NAME, &[address.to_string()], MemberRole::Manager, now, LIFE)?;
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes())?];
        let pair = CertifiedKey::from_der(
            chain,
            PrivateKeyDer::from_pem_slice(key.as_bytes())?,
            own.crypto_provider(),
        )?;
        let mut server = own.clone();
        server.cert_resolver = Arc::new(SingleCertAndKey::from(pair));
        let server = Arc::new(server);
        all.insert(address, (now, Arc::clone(&server)));
        Ok(server)
    }
}
