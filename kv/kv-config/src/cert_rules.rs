//! Rules that deny keys to clients by the organisational unit of their certificate (`--client-cert-rules-file`). The
//! rules override users and roles. A restricted client can neither administer the cluster nor connect as a member.
//!
//! ```json
//! [{
//!   "organizational_unit": "worker",
//!   "read": { "closed": ["/secrets/*"] },
//!   "write": { "closed": ["/machines/*"], "open": ["/machines/{common_name}/*"] }
//! }]
//! ```
//!
//! A trailing `*` matches all keys with that prefix.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use kv_api::{KeyRange, prefix_end};
use kv_core::{ClosedKeys, Restriction};
use rustls::pki_types::CertificateDer;
use serde::Deserialize;

use crate::{applications::Scope, tls::common_name};

/// The placeholder for the certificate's common name. It is allowed only in a rule's `open` keys.
const COMMON_NAME: &str = "{common_name}";

/// Why rules cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertRulesError {
    #[error("could not read the rules for certificates in `{}`: {source}", .path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("`{}` holds no rules for certificates: {reason}", .path.display())]
    Invalid { path: PathBuf, reason: String },
    #[error("--client-cert-rules-file needs --trusted-ca-file: without it clients show no certificates")]
    NoCa,
}

/// All rules of a member. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct CertRules {
    rules: Arc<[Rule]>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    organizational_unit: String,
    #[serde(default)]
    read: Keys,
    #[serde(default)]
    write: Keys,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Keys {
    closed: Vec<String>,
    #[serde(default)]
    open: Vec<String>,
}

/// The restrictions from a connection's certificate, which are attached to each request on the connection.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Restrictions {
    pub keys: Arc<[Restriction]>,
    pub application: Option<Arc<Scope>>,
}

impl Restrictions {
    /// Returns the application that a request is from, if any.
    pub fn application_of<B>(request: &http::Request<B>) -> Option<&Scope> {
        request.extensions().get::<Self>()?.application.as_deref()
    }

    /// Returns the message that explains why this restricted client may not administer the cluster.
    pub fn reason(&self) -> String {
        self.keys.first().map(|it| it.no_administration().to_string()).unwrap_or_default()
    }
}

impl CertRules {
    /// Returns whether no client is restricted.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    pub(crate) fn load(path: &Path) -> Result<Self, CertRulesError> {
        let text = text_input::read(path)
            .map_err(|source| CertRulesError::Read { path: path.to_owned(), source })?;
        Self::parse(&text).map_err(|reason| CertRulesError::Invalid { path: path.to_owned(), reason })
    }

    fn parse(text: &str) -> Result<Self, String> {
        let rules: Vec<Rule> = serde_json::from_str(text).map_err(|error| error.to_string())?;
        for rule in &rules {
            let unit = &rule.organizational_unit;
            for keys in [&rule.read, &rule.write] {
                let all = keys
                    .closed
                    .iter()
                    .map(|key| (key, ""))
                    .chain(keys.open.iter().map(|key| (key, COMMON_NAME)));
                for (key, placeholder) in all {
                    check(key, placeholder)
                        .map_err(|reason| format!("unit `{unit}`, key `{key}`: {reason}"))?;
                }
            }
        }
        Ok(Self { rules: rules.into() })
    }

    /// Returns the restrictions on a certificate's holder, or `None` if there are none. The restrictions come from
    /// these rules. An application is also restricted to the key prefix in its certificate.
    pub fn restrict(&self, certificate: &CertificateDer<'_>) -> Option<Restrictions> {
        let application = net_tls::Application::of(certificate).map(|it| Arc::new(Scope::new(it.prefix)));
        if self.rules.is_empty() && application.is_none() {
            return None;
        }
        let units = organizational_units(certificate);
        let name = common_name(certificate);
        let rules = self.rules.iter().filter(|rule| units.contains(&rule.organizational_unit));
        let own = application.iter().map(|scope| scope.restriction());
        let keys: Arc<[Restriction]> = own.chain(rules.map(|rule| rule.of(name.as_deref()))).collect();
        (!keys.is_empty()).then_some(Restrictions { keys, application })
    }
}

impl Rule {
    fn of(&self, common_name: Option<&str>) -> Restriction {
        Restriction {
            who: format!("a certificate of the organisational unit `{}`", self.organizational_unit),
            read: self.read.of(common_name),
            write: self.write.of(common_name),
        }
    }
}

impl Keys {
    fn of(&self, common_name: Option<&str>) -> ClosedKeys {
        let closed = self.closed.iter().map(|key| (key.clone(), range(key, "")));
        // Keys that contain the common-name placeholder are not opened to a certificate without a common name.
        let open = self.open.iter().filter(|key| common_name.is_some() || !key.contains(COMMON_NAME));
        ClosedKeys::new(
            closed.collect(),
            open.map(|key| range(key, common_name.unwrap_or_default())).collect(),
        )
    }
}

/// Checks the syntax of a key in the rules file.
fn check(key: &str, placeholder: &str) -> Result<(), &'static str> {
    let rest = if placeholder.is_empty() { key.to_owned() } else { key.replace(placeholder, "") };
    if key.is_empty() {
        Err("write `*` for all keys")
    } else if rest.strip_suffix('*').unwrap_or(&rest).contains('*') {
        Err("`*` stands for the rest of a key, at its end only")
    } else if rest.contains(['{', '}']) {
        Err("the only placeholder is {common_name}, below `open`")
    } else {
        Ok(())
    }
}

fn range(key: &str, common_name: &str) -> KeyRange {
    let filled = |key: &str| Bytes::from(key.replace(COMMON_NAME, common_name));
    match key.strip_suffix('*') {
        Some(prefix) => {
            let prefix = filled(prefix);
            KeyRange::new(&prefix, &prefix_end(&prefix))
        }
        None => KeyRange::new(&filled(key), &Bytes::new()),
    }
}

fn organizational_units(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, certificate)) = x509_parser::parse_x509_certificate(certificate) else { return Vec::new() };
    let units = certificate.subject().iter_organizational_unit();
    units.filter_map(|unit| unit.as_str().ok().map(str::to_owned)).collect()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair};

    use super::*;

    const RULES: &str = r#"[{
        "organizational_unit": "worker",
        "read": { "closed": ["secrets/*"] },
        "write": { "closed": ["machines/*", "lead"], "open": ["machines/{common_name}", "machines/{common_name}/*"] }
    }]"#;

    fn certificate(names: &[(DnType, &str)]) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        names.iter().for_each(|(kind, name)| params.distinguished_name.push(kind.clone(), *name));
        params.self_signed(&KeyPair::generate().expect("a key")).expect("a certificate").der().clone()
    }

    #[test]
    fn a_certificate_is_restricted_by_its_unit_and_named_by_its_common_name() {
        let rules = CertRules::parse(RULES).expect("good");
        let unit = DnType::OrganizationalUnitName;
        assert!(rules.restrict(&certificate(&[(DnType::CommonName, "worker")])).is_none());
        assert!(rules.restrict(&certificate(&[(unit.clone(), "manager")])).is_none());
        let one = |names: &[_]| rules.restrict(&certificate(names)).expect("restricted").keys[0].clone();
        let m1 = one(&[(unit.clone(), "worker"), (DnType::CommonName, "m1")]);
        assert_eq!(m1.who, "a certificate of the organisational unit `worker`");
        let open = vec![range("machines/m1", ""), range("machines/m1/*", "")];
        let closed = vec![("machines/*".into(), range("machines/*", "")), ("lead".into(), range("lead", ""))];
        assert_eq!(m1.write, ClosedKeys::new(closed.clone(), open));
        let nameless = one(&[(unit, "worker")]);
        assert_eq!(nameless.write, ClosedKeys::new(closed, Vec::new()), "`machines/` belongs to no holder");
    }

    #[test]
    fn a_mistake_in_the_rules_is_named() {
        let rules = |keys: &str| format!(r#"[{{"organizational_unit": "w", "write": {keys}}}]"#);
        for (text, reason) in [
            (
                rules(r#"{"closed": ["a*b"]}"#),
                "unit `w`, key `a*b`: `*` stands for the rest of a key, at its end only",
            ),
            (
                rules(r#"{"closed": ["{common_name}"]}"#),
                "the only placeholder is {common_name}, below `open`",
            ),
            (rules(r#"{"closed": [], "open": ["{name}"]}"#), "the only placeholder is {common_name}"),
            (rules(r#"{"closed": [""]}"#), "write `*` for all keys"),
            (rules(r#"{"close": []}"#), "unknown field `close`"),
            ("{".to_owned(), "line 1"),
        ] {
            let error = CertRules::parse(&text).expect_err(&text);
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
