//! Recognises the certificate of a cluster's worker.
//!
//! A worker's certificate names the worker's address, and that address may have belonged to a manager before. So
//! checking the CA and the name is not enough for a client of the store: it must also reject workers' certificates, or
//! a worker could pose as a member of the store.

/// The organisational unit of a worker, as in Docker's swarm.
const UNIT: &str = "swarm-worker";

/// Whether a certificate (DER) was issued to a worker.
#[must_use]
pub fn is_worker_certificate(certificate: &[u8]) -> bool {
    x509_parser::parse_x509_certificate(certificate).is_ok_and(|(_, parsed)| {
        parsed.subject().iter_organizational_unit().any(|unit| unit.as_str().is_ok_and(|unit| unit == UNIT))
    })
}
