//! Requests a bearer token from a registry's authorization server.

use std::time::Duration;

use reqwest::header;
use serde::Deserialize;

use super::http::{Http, with_query};
use super::{Auth, registry_error};
use crate::error::Result;
use crate::go_json;

const TIMEOUT: Duration = Duration::from_secs(60);
const LARGEST_ANSWER: usize = 4 << 20;

pub(super) struct TokenRequest<'a> {
    pub realm: &'a str,
    pub service: &'a str,
    pub scopes: &'a [String],
    pub auth: &'a Auth,
    /// Whether this is a login, which also requests a refresh token.
    pub is_login: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Token {
    pub token: String,
    /// OAuth's name for `token`.
    access_token: String,
    /// The token that replaces the password in later requests.
    pub refresh_token: String,
}

impl TokenRequest<'_> {
    pub(super) async fn send(&self, http: &Http) -> Result<Token> {
        let Self { realm, service, scopes, auth, .. } = *self;
        let request = if auth.identity_token.is_empty() {
            let mut query: Vec<(&str, &str)> = vec![("service", service)];
            query.extend(scopes.iter().map(|scope| ("scope", scope.as_str())));
            if !auth.username.is_empty() {
                query.push(("account", &auth.username));
            }
            if self.is_login {
                query.extend([("offline_token", "true"), ("client_id", "docker")]);
            }
            let request = http.client.get(with_query(realm, &query));
            match auth.username.as_str() {
                "" => request,
                user => request.basic_auth(user, Some(&auth.password)),
            }
        } else {
            let scope = scopes.join(" ");
            let form = [
                ("grant_type", "refresh_token"),
                ("service", service),
                ("client_id", "docker"),
                ("scope", &scope),
                ("refresh_token", &auth.identity_token),
            ];
            let body = with_query("", &form);
            let kind = "application/x-www-form-urlencoded";
            http.client
                .post(realm)
                .header(header::CONTENT_TYPE, kind)
                .body(body.trim_start_matches('?').to_owned())
        };
        let response = http.send(request.timeout(TIMEOUT)).await?;
        if !response.status().is_success() {
            return Err(response.into_error().await);
        }
        let bytes = response.bytes(LARGEST_ANSWER).await?;
        let mut token: Token = go_json::read(&bytes)
            .map_err(|error| registry_error(format!("{realm} gave no readable token: {error}"), 500))?;
        if token.token.is_empty() {
            token.token = std::mem::take(&mut token.access_token);
        }
        if token.token.is_empty() {
            return Err(registry_error("authorization server did not include a token in the response", 500));
        }
        Ok(token)
    }
}
