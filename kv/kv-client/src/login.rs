//! Keeps a user's password so that the client can log in again when its token expires.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use http::HeaderValue;
use kv_api::{
    ErrorKind,
    etcdserverpb::{AuthenticateRequest, auth_client::AuthClient},
};
use tonic::Status;

use crate::{Client, Result, client::Kind, connect::Channel};

/// The errors that a new token may resolve. If a call fails with one of these errors, the call had no effect.
pub(crate) const STALE_TOKEN: [ErrorKind; 3] =
    [ErrorKind::UserEmpty, ErrorKind::InvalidAuthToken, ErrorKind::AuthOldRevision];

/// The password and token that all channels of a client share.
#[derive(Clone, Default)]
pub(crate) struct Login {
    secrets: Arc<Mutex<Secrets>>,
}

#[derive(Default)]
struct Secrets {
    request: Option<AuthenticateRequest>,
    token: Option<HeaderValue>,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Login")
    }
}

impl Login {
    pub(crate) fn token(&self) -> Option<HeaderValue> {
        self.secrets().token.clone()
    }

    fn secrets(&self) -> MutexGuard<'_, Secrets> {
        self.secrets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Client {
    /// Authenticates with a password, and returns a token for a new client's [`Config::token`](crate::Config::token).
    /// The token expires some minutes after its last use.
    pub async fn log_in(&self, user: &str, password: &str) -> Result<HeaderValue> {
        let request = &AuthenticateRequest { name: user.to_owned(), password: password.to_owned() };
        let log_in =
            |channel| async move { authenticate(channel, request.clone()).await.map(tonic::Response::new) };
        self.call(Kind::Read, log_in).await
    }

    /// Logs in like [`Client::log_in`], and stays logged in. This client and its clones use the token, and log in again
    /// when the token expires. The password is kept even if the login fails, since authentication may be turned on
    /// later.
    pub async fn stay_logged_in(&self, user: &str, password: &str) -> Result<HeaderValue> {
        let request = AuthenticateRequest { name: user.to_owned(), password: password.to_owned() };
        let login = self.channel().login;
        login.secrets().request = Some(request);
        let token = self.log_in(user, password).await?;
        login.secrets().token = Some(token.clone());
        Ok(token)
    }
}

/// Gets a new token for all channels of the client that `channel` belongs to. Returns false if the client has no
/// password.
pub(crate) async fn renew(channel: &Channel) -> std::result::Result<bool, Status> {
    let Some(request) = channel.login.secrets().request.clone() else { return Ok(false) };
    // Boxed, so that this rare path does not enlarge every call.
    let token = Box::pin(authenticate(channel.clone(), request)).await?;
    channel.login.secrets().token = Some(token);
    Ok(true)
}

async fn authenticate(
    mut channel: Channel,
    request: AuthenticateRequest,
) -> std::result::Result<HeaderValue, Status> {
    // Some releases of etcd refuse even this call if it shows an expired token.
    channel.login = Login::default();
    let token = AuthClient::new(channel).authenticate(request).await?.into_inner().token;
    let mut token = HeaderValue::from_str(&token)
        .map_err(|_| Status::internal("the server gave a token that no call can show"))?;
    token.set_sensitive(true);
    Ok(token)
}
