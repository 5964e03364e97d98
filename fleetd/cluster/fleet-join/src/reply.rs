//! Checks the credentials that a machine was sent, before they replace the ones that it has.

use std::time::Duration;

use rcgen::KeyPair;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::{Authority, CertificateRole, JoinReply};

/// Fails unless `authority` has issued the reply's certificate for this machine and its `key`. The clock is not
/// consulted, because a new machine's may still be wrong.
pub(crate) fn check(
    reply: &JoinReply,
    authority: &CertificateDer<'static>,
    machine_id: &str,
    key: &str,
) -> Result<(), String> {
    let unreadable = |error: &dyn std::fmt::Display| format!("it sent an unreadable certificate: {error}");
    let der = CertificateDer::from_pem_slice(reply.certificate.as_bytes()).map_err(|it| unreadable(&it))?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&der).map_err(|it| unreadable(&it))?;
    let mut roots = RootCertStore::empty();
    roots.add(authority.clone()).map_err(|it| unreadable(&it))?;
    let verifier = net_tls::clients_of(roots.into()).build().map_err(|it| unreadable(&it))?;
    let start = Duration::from_secs(parsed.validity().not_before.timestamp().try_into().unwrap_or_default());
    verifier
        .verify_client_cert(&der, &[], UnixTime::since_unix_epoch(start))
        .map_err(|error| format!("it sent a certificate that the cluster's CA has not issued: {error}"))?;
    let certified = parsed.public_key().subject_public_key.data.as_ref();
    if !KeyPair::from_pem(key).is_ok_and(|own| own.public_key_raw() == certified) {
        return Err("it sent a certificate for another key".into());
    }
    let expected = CertificateRole::Machine { id: machine_id.to_owned(), role: reply.role };
    if CertificateRole::of(&der) != Some(expected) {
        return Err(format!("it sent a certificate that is not for the {} {machine_id}", reply.role));
    }
    match &reply.authority_key {
        Some(key) if Authority::load(&reply.authority, key).is_err() => {
            Err("it sent a key that is not the CA's".into())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use time::OffsetDateTime;

    use super::*;
    use crate::{MEMBER_LIFE, MemberRole, SigningRequest};

    #[test]
    fn only_the_clusters_certificate_for_this_machine_and_key_is_accepted() {
        // The signer's clock is years ahead of the machine's.
        let now = OffsetDateTime::now_utc() + time::Duration::days(1000);
        let [ours, other] = [(); 2].map(|()| Authority::create("demo", now).unwrap());
        let [own, foreign] = [(); 2].map(|()| SigningRequest::create("m1").unwrap());
        let role = MemberRole::Manager;
        let reply = |signer: &Authority, request: &SigningRequest, id: &str| JoinReply {
            authority: ours.pair().cert.clone(),
            certificate: signer.sign(&request.request, id, &[], role, now, MEMBER_LIFE).unwrap(),
            role,
            authority_key: Some(ours.pair().key.clone()),
        };
        let root = CertificateDer::from_pem_slice(ours.pair().cert.as_bytes()).unwrap();
        let good = reply(&ours, &own, "m1");
        assert_eq!(check(&good, &root, "m1", &own.key), Ok(()));
        for (bad, reason) in [
            (reply(&other, &own, "m1"), "has not issued"),
            (reply(&ours, &foreign, "m1"), "another key"),
            (reply(&ours, &own, "m2"), "not for the manager m1"),
            (JoinReply { role: MemberRole::Worker, ..good.clone() }, "not for the worker m1"),
            (JoinReply { authority_key: Some(other.pair().key.clone()), ..good.clone() }, "not the CA's"),
            (JoinReply { certificate: String::new(), ..good.clone() }, "unreadable"),
        ] {
            let error = check(&bad, &root, "m1", &own.key).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
