//! Parses the registry credentials that clients send and the authentication challenges that registries send.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde::{Deserialize, Deserializer, de};
use serde_json::Value;

use crate::error::ImageError;

/// Credentials of one registry (`X-Registry-Auth`, an entry of `X-Registry-Config`, the body of `POST /auth`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Auth {
    pub username: String,
    pub password: String,
    /// `user:password` in base64, as an alternative to the separate fields.
    pub auth: String,
    pub identity_token: String,
    pub registry_token: String,
    pub server_address: String,
}

/// Accepts keys in any case and `null` for absent values, as Go does. docker-py sends `Username` and `IdentityToken`,
/// while Docker's client sends `username` and `identitytoken`.
impl<'de> Deserialize<'de> for Auth {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = Option::<BTreeMap<String, Value>>::deserialize(deserializer)?.unwrap_or_default();
        let mut auth = Self::default();
        for (key, value) in fields {
            let field = match key.to_ascii_lowercase().replace('_', "").as_str() {
                "username" => &mut auth.username,
                "password" => &mut auth.password,
                "auth" => &mut auth.auth,
                "identitytoken" => &mut auth.identity_token,
                "registrytoken" => &mut auth.registry_token,
                "serveraddress" => &mut auth.server_address,
                _ => continue,
            };
            match value {
                Value::Null => {}
                Value::String(text) => *field = text,
                _ => return Err(de::Error::custom(format!("the value of {key:?} is not a string"))),
            }
        }
        if auth.username.is_empty()
            && let Ok(decoded) = STANDARD.decode(&auth.auth)
            && let Some((user, password)) = String::from_utf8_lossy(&decoded).split_once(':')
        {
            auth.username = user.to_owned();
            auth.password = password.trim_end_matches('\0').to_owned();
        }
        Ok(auth)
    }
}

impl Auth {
    /// Decodes a header that contains JSON in base64 (either alphabet, padded or not). An unreadable value means
    /// anonymous access, because some clients send the header even when they have no credentials.
    pub fn from_header(value: &str) -> Self {
        Self::from_json(&decode_header(value)).unwrap_or_default()
    }

    pub fn from_json(bytes: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(bytes)
    }

    /// Reads a mirror's credentials from `HOST/auth.json` in `certs.d`. They cannot come from the client, which sends
    /// only the upstream registry's credentials with a pull.
    pub(super) fn of_mirror(certificates: &Path, host: &str) -> Result<Self, ImageError> {
        let path = certificates.join(host).join("auth.json");
        let text = match text_input::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            text => text.map_err(ImageError::file("read", &path))?,
        };
        // The parser's message could quote the password.
        let invalid = format!(r#"{} must hold {{"username": "...", "password": "..."}}"#, path.display());
        Self::from_json(text.as_bytes())
            .ok()
            .filter(|auth| !auth.is_anonymous())
            .ok_or(ImageError::Invalid(invalid))
    }

    pub fn is_anonymous(&self) -> bool {
        self.username.is_empty() && self.identity_token.is_empty() && self.registry_token.is_empty()
    }
}

/// Credentials by registry: the header `X-Registry-Config` of a build.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuthConfigs {
    by_registry: BTreeMap<String, Auth>,
}

impl AuthConfigs {
    /// Decodes a header like [`Auth::from_header`], but as a map of credentials. An unreadable entry does not affect
    /// the others.
    pub fn from_header(value: &str) -> Self {
        serde_json::from_slice::<Value>(&decode_header(value)).map(Self::from).unwrap_or_default()
    }

    /// Returns the credentials for a registry. The key may be `host`, `https://host` or `https://host/v1/`, as typed at
    /// login. The bare host name is preferred.
    pub fn of(&self, domain: &str) -> Auth {
        let names: &[&str] = match domain {
            "docker.io" => {
                &["https://index.docker.io/v1/", "index.docker.io", "docker.io", "registry-1.docker.io"]
            }
            other => &[other],
        };
        let exact = names.iter().find_map(|name| self.by_registry.get(*name));
        let same_host = || {
            let entry = self.by_registry.iter().find(|(key, _)| names.contains(&host_of(key)));
            entry.map(|(_, auth)| auth)
        };
        exact.or_else(same_host).cloned().unwrap_or_default()
    }
}

/// The host (and port) of a registry's address, whatever scheme and path it is written with.
pub fn host_of(address: &str) -> &str {
    let bare =
        address.strip_prefix("https://").or_else(|| address.strip_prefix("http://")).unwrap_or(address);
    bare.split('/').next().unwrap_or_default()
}

/// Converts a JSON object of credentials, such as `auths` in config.json. Any other value gives an empty map.
impl From<Value> for AuthConfigs {
    fn from(entries: Value) -> Self {
        let Value::Object(entries) = entries else { return Self::default() };
        let read = |(key, entry)| Some((key, serde_json::from_value(entry).ok()?));
        Self { by_registry: entries.into_iter().filter_map(read).collect() }
    }
}

fn decode_header(value: &str) -> Vec<u8> {
    let value = value.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
    URL_SAFE_NO_PAD.decode(value).unwrap_or_default()
}

/// A `WWW-Authenticate` challenge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Challenge {
    Basic,
    /// A request for a bearer token. `error` says why the previous token was insufficient (RFC 6750).
    Bearer {
        realm: String,
        service: String,
        scope: String,
        error: String,
    },
}

pub(super) fn challenge(header: &str) -> Option<Challenge> {
    let (scheme, rest) = header.trim().split_once(' ').unwrap_or((header.trim(), ""));
    if scheme.eq_ignore_ascii_case("basic") {
        return Some(Challenge::Basic);
    }
    if !scheme.eq_ignore_ascii_case("bearer") {
        return None;
    }
    let value = |name: &str| parameter(rest, name).unwrap_or_default();
    let realm = value("realm");
    (!realm.is_empty()).then(|| Challenge::Bearer {
        realm,
        service: value("service"),
        scope: value("scope"),
        error: value("error"),
    })
}

/// Finds `name="value"` in a comma-separated list whose values may contain commas.
fn parameter(list: &str, wanted: &str) -> Option<String> {
    let mut rest = list;
    while let Some((name, after)) = rest.split_once('=') {
        let name = name.trim().trim_start_matches(',').trim();
        let (value, next) = match after.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => after.split_once(',').unwrap_or((after, "")),
        };
        if name.eq_ignore_ascii_case(wanted) {
            return Some(value.to_owned());
        }
        rest = next;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_read() {
        assert!(Auth::from_header("e30=").is_anonymous());
        let json = r#"{"username":"u","password":"p","serveraddress":"r"}"#;
        let header = base64::engine::general_purpose::URL_SAFE.encode(json);
        assert_eq!(Auth::from_header(&header).username, "u");
        assert_eq!(Auth::from_json(br#"{"auth":"dTpw"}"#).expect("fine").password, "p");
        assert!(Auth::from_header("%%").is_anonymous() && Auth::from_header("placeholder").is_anonymous());
    }

    #[test]
    fn keys_are_found_in_any_case() {
        let docker_py =
            r#"{"Username":"u","Password":null,"Email":null,"IdentityToken":"t","ServerAddress":"r"}"#;
        let expected = Auth {
            username: "u".into(),
            identity_token: "t".into(),
            server_address: "r".into(),
            ..Auth::default()
        };
        assert_eq!(Auth::from_json(docker_py.as_bytes()).expect("fine"), expected);
        let client = r#"{"username":"u","identitytoken":"t","serveraddress":"r"}"#;
        assert_eq!(Auth::from_json(client.as_bytes()).expect("fine"), expected);
        assert!(Auth::from_json(b"null").expect("fine").is_anonymous());
        assert!(Auth::from_json(br#"{"username":5}"#).is_err());
    }

    #[test]
    fn a_build_finds_credentials_by_host() {
        let json = r#"{
            "https://reg.example/v1/": {"username": "by-url"},
            "reg.example:5000": {"username": "bare"},
            "http://reg.example:5000": {"username": "url"},
            "index.docker.io/v1/": {"username": "hub"},
            "broken": 7
        }"#;
        let auths = AuthConfigs::from_header(&STANDARD.encode(json));
        let user = |domain: &str| auths.of(domain).username;
        assert_eq!(
            [user("reg.example"), user("reg.example:5000"), user("docker.io")],
            ["by-url", "bare", "hub"]
        );
        assert!(auths.of("other.example").is_anonymous() && auths.of("broken").is_anonymous());
    }

    #[test]
    fn challenges_are_read() {
        let header = r#"Bearer realm="https://a/token",service="r",scope="repository:x:pull,push""#;
        let expected = Challenge::Bearer {
            realm: "https://a/token".into(),
            service: "r".into(),
            scope: "repository:x:pull,push".into(),
            error: String::new(),
        };
        assert_eq!(challenge(header), Some(expected));
        assert_eq!(challenge("Basic realm=\"x\""), Some(Challenge::Basic));
    }
}
