//! The token that `cluster user add` prints, and the messages below `/fleet/v1/access`.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use crate::Role;
use crate::stacks::Scope;
use crate::users::{DAY, State};

const TOKEN_PREFIX: &str = "RMUSER-1-";

/// Everything that a workstation needs to log in. The `Display` output contains the secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Token {
    pub cluster: String,
    pub user: String,
    /// The fleet ports of managers, as `HOST:PORT`.
    pub managers: Vec<String>,
    /// The [digest](crate::digest) of the cluster's CA.
    pub authority: String,
    pub secret: String,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(serde_json::json!(self).to_string()))
    }
}

impl FromStr for Token {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some(encoded) = text.trim().strip_prefix(TOKEN_PREFIX) else {
            return Err(format!("this is not a user's token, which begins with {TOKEN_PREFIX}"));
        };
        let json = URL_SAFE_NO_PAD.decode(encoded).unwrap_or_default();
        serde_json::from_slice(&json).map_err(|_| "the token is damaged: was it copied whole?".to_owned())
    }
}

/// The response to `GET standing`, by which a machine learns whether it is still a member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Standing {
    pub is_removed: bool,
    /// Whether the machine is removed, and no administrator still has to delete it or may add it again.
    #[serde(default)]
    pub is_released: bool,
    /// The ids of the members of the cluster's present store.
    pub store_members: BTreeSet<u64>,
    /// The ids of the removed users.
    pub removed_users: BTreeSet<String>,
}

/// The body of `POST users`. The response is a [`Token`] as a JSON string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct NewUser {
    pub name: String,
    pub role: Role,
    /// The Kubernetes namespace in which a user with the role `deploy` works. The default is the user's name.
    pub namespace: Option<String>,
    /// How long the credential stays valid without being used.
    #[serde(default = "default_life")]
    pub life_seconds: i64,
    /// Whether the token logs in any number of times, as a CI job needs.
    #[serde(default)]
    pub reusable: bool,
    /// The stacks that a user with the role `deploy` owns. Without it, the user may change all stacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
}

fn default_life() -> i64 {
    90 * DAY
}

impl NewUser {
    /// Creates a user with a single-use token and a credential that is valid for 90 days.
    pub fn new(name: &str, role: Role) -> Self {
        Self {
            name: name.to_owned(),
            role,
            namespace: None,
            life_seconds: default_life(),
            reusable: false,
            scope: None,
        }
    }

    /// Fails with a message for the user if a field is not valid.
    pub fn check(&self) -> Result<(), String> {
        check_name(&self.name)?;
        if !(1..=3650 * DAY).contains(&self.life_seconds) {
            return Err("a credential is valid for between one second and ten years".into());
        }
        if let Some(scope) = &self.scope {
            if self.role != Role::Deploy {
                return Err("only the role `deploy` has stacks, ports and shared objects".into());
            }
            scope.check()?;
        }
        match &self.namespace {
            Some(_) if self.role != Role::Deploy => Err("only the role `deploy` has a namespace".into()),
            Some(namespace) => check_name(namespace),
            None => Ok(()),
        }
    }
}

/// Checks a user's name. The name must be a valid Kubernetes namespace name, because it may be used as one.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if (1..=63).contains(&name.len()) && name.bytes().all(is_allowed) && name.trim_matches('-') == name {
        return Ok(());
    }
    Err(format!(
        "`{}` is not a valid name: use up to 63 lower-case letters, digits and inner dashes",
        name.escape_debug()
    ))
}

/// An element of the answer to `GET users`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Listed {
    pub name: String,
    pub role: Role,
    pub state: State,
    pub namespace: Option<String>,
    pub reusable: bool,
    /// The expiry time, in seconds since 1970.
    pub valid_until: i64,
    /// How long the credential stays valid without being used. Managers up to 0.5.0 do not report it.
    #[serde(default = "default_life")]
    pub life_seconds: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<Scope>,
}

/// The settings that a command names for a user. Those that it leaves out keep their values.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Settings {
    pub role: Option<Role>,
    pub namespace: Option<String>,
    pub life_seconds: Option<i64>,
    pub reusable: Option<bool>,
    /// Each of its lists that is not empty replaces the user's.
    pub scope: Scope,
}

impl Settings {
    /// Returns the user to add. `previous` is the user of this name that it replaces.
    pub fn complete(&self, name: &str, previous: Option<&Listed>) -> NewUser {
        let role = self.role.or(previous.map(|it| it.role)).unwrap_or(Role::Read);
        let mut user = NewUser::new(name, role);
        if let Some(previous) = previous {
            user.life_seconds = previous.life_seconds;
            // A token that a job holds must not become an administrator's unasked.
            if previous.role == role {
                user.reusable = previous.reusable;
                user.namespace.clone_from(&previous.namespace);
                user.scope.clone_from(&previous.scope);
            }
        }
        user.life_seconds = self.life_seconds.unwrap_or(user.life_seconds);
        user.reusable = self.reusable.unwrap_or(user.reusable);
        user.namespace = self.namespace.clone().or(user.namespace);
        if self.scope != Scope::default() {
            let scope = user.scope.get_or_insert_default();
            replace_unless_empty(&mut scope.stacks, &self.scope.stacks);
            replace_unless_empty(&mut scope.ports, &self.scope.ports);
            replace_unless_empty(&mut scope.uses, &self.scope.uses);
        }
        user
    }
}

fn replace_unless_empty<T: Clone>(present: &mut BTreeSet<T>, given: &BTreeSet<T>) {
    if !given.is_empty() {
        present.clone_from(given);
    }
}

/// The body of `POST login`.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LoginRequest {
    pub secret: String,
    /// A certificate signing request in PEM. Only its public key is used.
    pub request: String,
    /// A public Ed25519 key in OpenSSH's format. It is stored only if the user is an administrator.
    pub ssh_key: Option<String>,
}

/// The answer to `POST login` and `POST renew`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Grant {
    pub user: NewUser,
    /// The user's certificate, in PEM.
    pub certificate: String,
}

impl Grant {
    pub fn new(user: NewUser, certificate: String) -> Self {
        Self { user, certificate }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_one_word_and_a_damaged_one_is_not_quoted() {
        let token = Token { secret: "sesame".into(), ..Token::default() };
        let text = token.to_string();
        assert!(text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)));
        assert!(format!("{text}\r\n").parse::<Token>() == Ok(token));
        let error = text[..text.len() - 4].parse::<Token>().err().unwrap();
        assert_eq!(error, "the token is damaged: was it copied whole?");
    }

    #[test]
    fn a_name_is_safe_in_a_path_a_header_and_a_line() {
        for name in ["", "a b", "a/b", "a\n", "-a", "Ops", "system:masters", &"a".repeat(64)] {
            assert!(NewUser::new(name, Role::Read).check().is_err(), "{name}");
        }
        assert_eq!(NewUser::new("ci-2", Role::Read).check(), Ok(()));
    }

    #[test]
    fn a_repeated_addition_keeps_the_settings_that_it_does_not_name() {
        let previous: Listed = serde_json::from_value(serde_json::json!({
            "name": "ci", "role": "deploy", "state": "expired", "namespace": "shop", "reusable": true, "validUntil": 0,
            "lifeSeconds": 60, "scope": {"stacks": ["shop"], "ports": ["80"]},
        }))
        .unwrap();
        let mut settings = Settings::default();
        assert_eq!(settings.complete("ci", None), NewUser::new("ci", Role::Read));
        for role in [None, Some(Role::Deploy)] {
            settings.role = role;
            let user = settings.complete("ci", Some(&previous));
            assert_eq!((user.role, user.reusable, user.life_seconds), (Role::Deploy, true, 60));
            assert_eq!((&user.namespace, &user.scope), (&previous.namespace, &previous.scope));
        }
        settings.scope.ports.insert("81".parse().unwrap());
        assert_eq!(
            settings.complete("ci", Some(&previous)).scope.unwrap().to_string(),
            "--stack shop --port 81"
        );
        let admin =
            Settings { role: Some(Role::Admin), ..Settings::default() }.complete("ci", Some(&previous));
        assert_eq!((admin.check(), admin.reusable), (Ok(()), false));
    }
}
