//! An asynchronous wrapper around the driver's blocking API client, for programs that use this crate as a library.

use std::time::Duration;

use machine_cloud::{ApiResult, Call, Timing, http_client};
use machine_core::driver::{Cancel, DriverError};

use crate::DropletConfig;
use crate::client::{Client, Rejection};
use crate::droplets::Droplet;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The client could not be built.
    #[error("could not set up calls to DigitalOcean")]
    Setup(#[source] reqwest::Error),
    /// The request was rejected.
    #[error("DigitalOcean refuses to {what}: {said} ({status})")]
    Refused {
        /// The operation that failed.
        what: String,
        /// The response's status code.
        status: u16,
        /// DigitalOcean's error message.
        said: String,
    },
    /// The resource does not exist.
    #[error("DigitalOcean has no such thing: {0}")]
    Gone(String),
    /// The response was missing or invalid, so the request may or may not have had an effect.
    #[error("DigitalOcean did not respond to the request to {what}: {reason}")]
    Lost {
        /// The operation that failed.
        what: String,
        /// Why there is no valid response.
        reason: String,
        /// The delay that DigitalOcean requested.
        after: Option<Duration>,
    },
}

impl ApiError {
    /// Whether a retry may help.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost { .. })
    }

    fn new(what: &str, error: machine_cloud::ApiError) -> Self {
        let what = what.to_owned();
        if let Some(Rejection { status, message }) = Rejection::of(&error) {
            return Self::Refused { what, status: *status, said: message.clone() };
        }
        match error {
            machine_cloud::ApiError::NotFound(_) => Self::Gone(what),
            machine_cloud::ApiError::Exists(said) => Self::Refused { what, status: 422, said },
            machine_cloud::ApiError::Busy { message, retry_after } => {
                Self::Lost { what, reason: message, after: retry_after }
            }
            other => Self::Lost { what, reason: DriverError::from(other).message, after: None },
        }
    }
}

/// A client of the API. Its calls need a tokio runtime, and all but `create_droplet` are retried.
pub struct Api {
    base: String,
    token: String,
    timing: Timing,
}

/// Ends a call whose future is dropped.
struct CancelOnDrop {
    flag: Cancel,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.flag.cancel();
    }
}

impl Api {
    /// Creates a client for the endpoint `base`. The token is kept only in memory.
    pub fn new(base: &str, token: &str, timing: Timing) -> Result<Self, ApiError> {
        http_client(base, None).map_err(ApiError::Setup)?;
        Ok(Self { base: base.to_owned(), token: token.to_owned(), timing })
    }

    /// Returns the client's timeouts.
    #[must_use]
    pub fn timing(&self) -> &Timing {
        &self.timing
    }

    /// The droplets with this tag.
    pub async fn droplets(&self, tag: &str) -> Result<Vec<Droplet>, ApiError> {
        let tag = tag.to_owned();
        self.run("list droplets", move |client| client.droplets(&tag)).await
    }

    /// Fetches the droplet with this id.
    pub async fn droplet(&self, id: u64) -> Result<Droplet, ApiError> {
        self.run("show the droplet", move |client| client.droplet(id)).await
    }

    /// Creates a droplet. If the response is lost, look for the droplet by its tag before calling this method again.
    pub async fn create_droplet(
        &self,
        config: &DropletConfig,
        key: u64,
        user_data: &str,
    ) -> Result<Droplet, ApiError> {
        let config = config.clone();
        let user_data = user_data.to_owned();
        self.run("create the droplet", move |client| client.create_droplet(&config, key, &user_data, None))
            .await
    }

    /// Removes all droplets with this tag, if there are any.
    pub async fn delete_droplets(&self, tag: &str) -> Result<(), ApiError> {
        let tag = tag.to_owned();
        self.run("remove the droplet", move |client| client.delete_droplets(&tag)).await
    }

    /// Removes one droplet, if it exists.
    pub async fn delete_droplet(&self, id: u64) -> Result<(), ApiError> {
        self.run("remove the droplet", move |client| client.delete_droplet(id)).await
    }

    /// Performs an action such as `power_on`, and waits until it is completed.
    pub async fn act(&self, id: u64, action: &str) -> Result<(), ApiError> {
        let what = format!("{} the droplet", action.replace('_', " "));
        let action = action.to_owned();
        self.run(&what, move |client| client.call.retry(|| client.act(id, &action))).await
    }

    /// Returns the id of the public key. If the account does not have the key, first adds it under `name`.
    pub async fn key(&self, name: &str, public: &str) -> Result<u64, ApiError> {
        let name = name.to_owned();
        let public = public.to_owned();
        self.run("add the ssh key", move |client| {
            client.call.retry(|| {
                client.find_key(&name, &public)?.map_or_else(|| client.create_key(&name, &public), Ok)
            })
        })
        .await
    }

    /// The id of the key with this name, from the list of all keys.
    pub async fn find_key(&self, name: &str) -> Result<Option<u64>, ApiError> {
        let name = name.to_owned();
        self.run("list ssh keys", move |client| client.find_key(&name, "")).await
    }

    /// Removes a key, if it exists.
    pub async fn delete_key(&self, id: u64) -> Result<(), ApiError> {
        self.run("remove the ssh key", move |client| client.delete_key(id)).await
    }

    async fn run<T: Send + 'static>(
        &self,
        what: &str,
        operation: impl FnOnce(&Client<'_>) -> ApiResult<T> + Send + 'static,
    ) -> Result<T, ApiError> {
        let base = self.base.clone();
        let token = self.token.clone();
        let timing = self.timing;
        let cancel = Cancel::default();
        let _guard = CancelOnDrop { flag: cancel.clone() };
        let task = tokio::task::spawn_blocking(move || {
            operation(&Client::new(&base, &token, &Call { cancel: &cancel, observer: None, timing })?)
        });
        let result = task.await.unwrap_or_else(|error| Err(machine_cloud::ApiError::Lost(error.to_string())));
        result.map_err(|error| ApiError::new(what, error))
    }
}
