//! The TLS settings from the flags: file paths, names, versions and cipher suites. This module opens no files.

use std::path::PathBuf;

use rustls::{
    ProtocolVersion, SupportedCipherSuite, SupportedProtocolVersion,
    crypto::ring,
    version::{TLS12, TLS13},
};

use super::{AllowedNames, SelfSigned};

/// The TLS settings of either the client ports or the peer ports.
#[derive(Debug, Clone, Default)]
pub struct TlsFiles {
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
    pub ca: Option<PathBuf>,
    /// The CA's list of revoked certificates.
    pub crl: Option<PathBuf>,
    /// A separate certificate and key for outgoing connections to other members.
    pub client: Option<(PathBuf, PathBuf)>,
    pub require_client_cert: bool,
    /// Whether a client certificate's common name identifies the user.
    pub by_certificate: bool,
    /// Whether application certificates are accepted. Set this only for a port that confines applications to their
    /// prefixes.
    pub accepts_applications: bool,
    pub(crate) allowed: AllowedNames,
    pub protocol: Protocol,
    /// The settings for generating a self-signed certificate at the first start.
    pub self_signed: Option<SelfSigned>,
}

impl TlsFiles {
    /// Uses a self-signed certificate unless a certificate is configured.
    pub fn or_self_signed(mut self, own: SelfSigned) -> Self {
        if self.cert.is_none() && !own.hosts.is_empty() {
            self.cert = Some(own.cert());
            self.key = Some(own.key());
            self.self_signed = Some(own);
        }
        self
    }
}

/// Why the configured TLS versions or cipher suites are invalid.
#[derive(Debug, thiserror::Error)]
pub enum ProtocolError {
    #[error("unexpected TLS version {0:?}: use TLS1.2 or TLS1.3")]
    Version(String),
    #[error("min version ({0}) is greater than max version ({1})")]
    MinAboveMax(String, String),
    #[error("cipher suites cannot be configured when only TLS1.3 is enabled")]
    SuitesOfTls13,
    #[error("unexpected TLS cipher suite {0:?}")]
    Suite(String),
    #[error("none of the cipher suites {0} is supported: {1} are")]
    NoSuite(String, String),
}

/// The TLS versions and cipher suites to offer.
#[derive(Debug, Clone)]
pub struct Protocol {
    versions: Vec<&'static SupportedProtocolVersion>,
    suites: Vec<SupportedCipherSuite>,
}

impl Default for Protocol {
    fn default() -> Self {
        Self { versions: vec![&TLS13, &TLS12], suites: ring::ALL_CIPHER_SUITES.to_vec() }
    }
}

impl Protocol {
    /// Parses the flags' values. Empty values select the defaults. TLS 1.3 suites are always offered, as in Go.
    pub fn new(min: &str, max: &str, suites: &str) -> Result<Self, ProtocolError> {
        let version = |text: &str, default| match text {
            "" => Ok(default),
            "TLS1.2" => Ok(ProtocolVersion::TLSv1_2),
            "TLS1.3" => Ok(ProtocolVersion::TLSv1_3),
            other => Err(ProtocolError::Version(other.to_owned())),
        };
        let lowest = version(min, ProtocolVersion::TLSv1_2)?;
        let highest = version(max, ProtocolVersion::TLSv1_3)?;
        if u16::from(lowest) > u16::from(highest) {
            return Err(ProtocolError::MinAboveMax(min.to_owned(), max.to_owned()));
        }
        let all = Self::default();
        let within = |it: &&SupportedProtocolVersion| {
            (u16::from(lowest)..=u16::from(highest)).contains(&u16::from(it.version))
        };
        let mut chosen = Self { versions: all.versions.into_iter().filter(within).collect(), ..all };
        let wanted: Vec<&str> = suites.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
        if wanted.is_empty() {
            return Ok(chosen);
        }
        if lowest == ProtocolVersion::TLSv1_3 {
            return Err(ProtocolError::SuitesOfTls13);
        }
        if let Some(unknown) = wanted.iter().find(|name| !is_suite(name)) {
            return Err(ProtocolError::Suite((*unknown).to_owned()));
        }
        let is_old = |suite: &SupportedCipherSuite| suite.tls13().is_none();
        let supported: Vec<String> = chosen.suites.iter().filter(|it| is_old(it)).map(name).collect();
        chosen.suites.retain(|suite| !is_old(suite) || wanted.iter().any(|wanted| is_named(suite, wanted)));
        if !chosen.suites.iter().any(is_old) {
            return Err(ProtocolError::NoSuite(wanted.join(","), supported.join(",")));
        }
        for missing in wanted.iter().filter(|wanted| !chosen.suites.iter().any(|it| is_named(it, wanted))) {
            tracing::warn!(
                suite = missing,
                "cipher suite is not offered: it is not considered safe any more"
            );
        }
        Ok(chosen)
    }

    pub(super) fn versions(&self) -> &[&'static SupportedProtocolVersion] {
        &self.versions
    }

    pub(super) fn suites(&self) -> &[SupportedCipherSuite] {
        &self.suites
    }
}

fn name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

/// Returns whether `wanted` is Go's name for the suite. Some of Go's names omit the hash.
fn is_named(suite: &SupportedCipherSuite, wanted: &str) -> bool {
    let name = name(suite);
    name == wanted || name.strip_suffix("_SHA256") == Some(wanted) && name.contains("CHACHA20")
}

/// Returns whether Go knows a suite of this name.
fn is_suite(name: &str) -> bool {
    let Some((exchange, cipher)) = name.strip_prefix("TLS_").and_then(|name| name.split_once("WITH_")) else {
        return ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"]
            .contains(&name);
    };
    let ciphers = [
        "RC4_128_SHA",
        "3DES_EDE_CBC_SHA",
        "AES_128_CBC_SHA",
        "AES_256_CBC_SHA",
        "AES_128_CBC_SHA256",
        "AES_128_GCM_SHA256",
        "AES_256_GCM_SHA384",
        "CHACHA20_POLY1305",
        "CHACHA20_POLY1305_SHA256",
    ];
    ["RSA_", "ECDHE_RSA_", "ECDHE_ECDSA_"].contains(&exchange) && ciphers.contains(&cipher)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suites(wanted: &str) -> Result<usize, ProtocolError> {
        let is_old = |suite: &&SupportedCipherSuite| suite.tls13().is_none();
        Protocol::new("TLS1.2", "", wanted).map(|chosen| chosen.suites.iter().filter(is_old).count())
    }

    #[test]
    fn only_the_suites_asked_for_are_offered() {
        let sample = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
        assert_eq!(suites(sample).expect("good"), 2);
        assert_eq!(suites("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305").expect("Go's name"), 1);
        assert_eq!(suites(&format!("{sample},TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA")).expect("the rest"), 2);
        assert_eq!(suites("").expect("all"), 6);
        let old = suites("TLS_RSA_WITH_AES_128_CBC_SHA").expect_err("nothing is left");
        assert!(old.to_string().contains("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"), "{old}");
        let wrong = suites("TLS_NO_SUCH").expect_err("no suite");
        assert_eq!(wrong.to_string(), "unexpected TLS cipher suite \"TLS_NO_SUCH\"");
    }

    #[test]
    fn versions_are_a_range() {
        let versions = |min, max| Protocol::new(min, max, "").map(|it| it.versions.len());
        assert_eq!(versions("", "").expect("both"), 2);
        assert_eq!(versions("TLS1.3", "").expect("one"), 1);
        assert_eq!(versions("TLS1.2", "TLS1.2").expect("one"), 1);
        assert!(versions("TLS1.3", "TLS1.2").is_err() && versions("TLS1.1", "").is_err());
        assert!(Protocol::new("TLS1.3", "", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256").is_err());
    }
}
