//! Issues certificates that grant access to one prefix of the store. `net_tls::Application` explains why they grant
//! nothing else.

use std::fmt;
use std::str::FromStr;

use net_tls::Application;
use rcgen::{DnType, ExtendedKeyUsagePurpose, KeyPair};
use time::{Duration, OffsetDateTime};

use crate::authority::params;
use crate::{Authority, Pair, PkiError};

/// The prefixes of the cluster's own keys.
const RESERVED: [&str; 4] = ["/_coreos.com/", "/_rmachine/", "/registry/", "com.coreos.airlock/"];
/// X.520's length limit for the attribute that holds the prefix.
const LONGEST_PREFIX: usize = 1024;

/// A key prefix to which an application may be given access. It ends with `/`, and covers none of the cluster's own
/// keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApplicationPrefix {
    text: String,
}

impl FromStr for ApplicationPrefix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > LONGEST_PREFIX || text.contains(char::is_control) {
            return Err(format!("a prefix has at most {LONGEST_PREFIX} bytes, and no control characters"));
        }
        if text.contains('*') {
            return Err("a prefix is not a pattern: leave out the `*`".into());
        }
        if let Some(own) = RESERVED.iter().find(|own| own.starts_with(text) || text.starts_with(*own)) {
            return Err(format!(
                "the keys below `{own}` are the cluster's own: use a prefix such as `/apps/web/`"
            ));
        }
        if !text.ends_with('/') {
            return Err(format!("it would also open `{text}2/`: use `{text}/`"));
        }
        Ok(Self { text: text.to_owned() })
    }
}

impl fmt::Display for ApplicationPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Authority {
    /// Issues a certificate and key that allow reading and writing below `prefix`.
    ///
    /// # Errors
    /// The key could not be generated.
    pub fn issue_to_application(
        &self,
        name: &str,
        prefix: &ApplicationPrefix,
        now: OffsetDateTime,
        life: Duration,
    ) -> Result<Pair, PkiError> {
        let mut params = params(name, self.organization(), Some("application"), now, life);
        let attribute = DnType::CustomDnType(Application::PREFIX_ATTRIBUTE.to_vec());
        params.distinguished_name.push(attribute, prefix.text.as_str());
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::Other(Application::USAGE.to_vec())];
        let key = KeyPair::generate().map_err(PkiError::MakeKey)?;
        let cert = params.signed_by(&key, self.issuer()).map_err(PkiError::Sign)?;
        Ok(Pair { cert: cert.pem(), key: key.serialize_pem() })
    }
}

#[cfg(test)]
mod tests {
    use net_tls::{AllowedNames, ClientCheck};
    use rustls::pki_types::pem::PemObject as _;
    use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
    use rustls::server::danger::ClientCertVerifier as _;
    use rustls::{CertificateError, RootCertStore};

    use super::*;
    use crate::{CertificateRole, Issued};

    #[test]
    fn a_prefix_has_none_of_the_keys_that_are_closed_to_workers() {
        let rules = include_str!("../../../../machine/machine-core/src/store-rules.json");
        let rules: serde_json::Value = serde_json::from_str(rules).expect("JSON");
        let closed = rules[0]["write"]["closed"].as_array().expect("a list");
        let closed = closed.iter().map(|key| key.as_str().expect("a key").trim_end_matches('*'));
        for text in closed.chain(["", "/", "/registry/pods/", "/app", "/app/*/", "/a\n/"]) {
            assert!(text.parse::<ApplicationPrefix>().is_err(), "{text:?}");
        }
        for text in ["/service/db/", "traefik/", "/registry2/", "/größe/"] {
            assert_eq!(text.parse::<ApplicationPrefix>().expect(text).to_string(), text);
        }
    }

    #[test]
    fn only_a_server_that_opts_in_accepts_it_and_only_while_it_is_valid() {
        let now = OffsetDateTime::now_utc();
        let der = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM");
        let [ours, other] = ["ours", "other"].map(|name| Authority::create(name, now).expect("a CA"));
        let prefix = "/größe/".parse().expect("a prefix");
        let issue = |ca: &Authority, at| {
            der(&ca.issue_to_application("a", &prefix, at, Duration::DAY).expect("signed").cert)
        };
        let good = issue(&ours, now);
        let revoked = issue(&ours, now);
        assert_eq!(Application::of(&good).expect("an application").prefix, "/größe/");
        assert_eq!(CertificateRole::of(&good), None);

        let mut roots = RootCertStore::empty();
        roots.add(der(&ours.pair().cert)).expect("a root");
        let usual = net_tls::clients_of(roots.into()).build().expect("a verifier");
        assert!(usual.verify_client_cert(&good, &[], UnixTime::now()).is_err());
        let list =
            ours.revocation_list(&[Issued::of(&revoked).expect("a serial").serial], 1, now).expect("signed");
        let list = CertificateRevocationListDer::from_pem_slice(list.as_bytes()).expect("PEM");
        let check = ClientCheck::new(usual, vec![der(&ours.pair().cert)], vec![list], AllowedNames::Any);
        assert!(check.verify_client_cert(&good, &[], UnixTime::now()).is_err());

        let check = check.with_applications(true);
        for (certificate, expected) in [
            (good, None),
            (revoked, Some(CertificateError::Revoked)),
            (issue(&ours, now - Duration::WEEK), Some(CertificateError::Expired)),
            (issue(&other, now), Some(CertificateError::UnknownIssuer)),
        ] {
            let error = check.verify_client_cert(&certificate, &[], UnixTime::now()).err();
            assert_eq!(error, expected.map(Into::into));
        }
    }
}
