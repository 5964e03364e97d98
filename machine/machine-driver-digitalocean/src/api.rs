//! DigitalOcean's API (v2) as far as a driver needs it: requests, and making and removing droplets. Calls that
//! change nothing, or can be repeated without harm, are repeated here; making a droplet is not one of them.

use std::time::{Duration, Instant, SystemTime};

use machine_cloud::retry::{Backoff, requested_delay};
use machine_cloud::{Timing, http_client};
use reqwest::{Client, Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::config::DropletConfig;

const MAX_PAGES: u32 = 1000;

/// Why a call did not do what it should.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The client could not be built.
    #[error("could not set up calls to DigitalOcean")]
    Setup(#[source] reqwest::Error),
    /// The request was rejected.
    #[error("DigitalOcean refuses to {what}: {said} ({status})")]
    Refused {
        /// What was asked for.
        what: String,
        /// Its status code.
        status: u16,
        /// Its words.
        said: String,
    },
    /// It has no such thing.
    #[error("DigitalOcean has no such thing: {0}")]
    Gone(String),
    /// It is unknown whether it was done: no response, or an invalid one.
    #[error("DigitalOcean gave no answer when asked to {what}: {reason}")]
    Lost {
        /// What was asked for.
        what: String,
        /// What happened.
        reason: String,
        /// When it asks to be asked again.
        after: Option<Duration>,
    },
}

impl ApiError {
    /// Whether asking again may help.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost { .. })
    }

    /// Whether the droplet was busy with another action.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        matches!(self, Self::Refused { status: 422, said, .. } if said.to_lowercase().contains("pending"))
    }
}

/// A droplet as the API describes it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Droplet {
    /// Its number.
    pub id: u64,
    /// new, active, off or archive.
    pub status: String,
    /// Whether an action is pending. DigitalOcean refuses all others until it is done.
    #[serde(default)]
    pub locked: bool,
    #[serde(default)]
    networks: Networks,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
struct Networks {
    #[serde(default)]
    v4: Vec<Address>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
struct Address {
    ip_address: String,
    #[serde(rename = "type")]
    kind: String,
}

impl Droplet {
    /// Its public IPv4 address, once it has one.
    #[must_use]
    pub fn address(&self) -> Option<&str> {
        let public = self.networks.v4.iter().find(|address| address.kind == "public")?;
        Some(&public.ip_address)
    }

    pub(crate) fn private_address(&self) -> Option<String> {
        Some(self.networks.v4.iter().find(|address| address.kind == "private")?.ip_address.clone())
    }
}

/// A client of the API.
pub struct Api {
    client: Client,
    base: String,
    token: String,
    timing: Timing,
}

impl Api {
    /// To this endpoint with this token, which stays in memory.
    ///
    /// # Errors
    /// TLS cannot be set up.
    pub fn new(base: &str, token: &str, timing: Timing) -> Result<Self, ApiError> {
        let client = http_client(base, None).map_err(ApiError::Setup)?;
        Ok(Self { client, base: base.trim_end_matches('/').to_owned(), token: token.to_owned(), timing })
    }

    /// Its timeouts.
    #[must_use]
    pub fn timing(&self) -> &Timing {
        &self.timing
    }

    /// The droplets with this tag.
    ///
    /// # Errors
    /// No answer within the limit, or a refusal.
    pub async fn droplets(&self, tag: &str) -> Result<Vec<Droplet>, ApiError> {
        let path = format!("/v2/droplets?tag_name={tag}&per_page=200");
        let answer = self.with_retries(Method::GET, &path, None, "list droplets").await?;
        take(&answer["droplets"], "list droplets")
    }

    /// All pages of a collection. `path` ends in `?` or `&`.
    pub(crate) async fn list<T: serde::de::DeserializeOwned>(
        &self,
        path: &str,
        field: &str,
    ) -> Result<Vec<T>, ApiError> {
        let (mut all, what) = (Vec::new(), format!("list {field}"));
        for page in 1..=MAX_PAGES {
            let response = self
                .with_retries(Method::GET, &format!("{path}per_page=200&page={page}"), None, &what)
                .await?;
            all.extend(take::<Vec<T>>(&response[field], &what)?);
            if response["links"]["pages"]["next"].is_null() {
                break;
            }
        }
        Ok(all)
    }

    /// One droplet.
    ///
    /// # Errors
    /// It is gone, no answer within the limit, or a refusal.
    pub async fn droplet(&self, id: u64) -> Result<Droplet, ApiError> {
        let answer =
            self.with_retries(Method::GET, &format!("/v2/droplets/{id}"), None, "show the droplet").await?;
        take(&answer["droplet"], "show the droplet")
    }

    /// Makes a droplet. Asks once only: whether it was made must be looked up before asking again.
    ///
    /// # Errors
    /// A refusal, or a lost answer.
    pub async fn create_droplet(
        &self,
        config: &DropletConfig,
        key: u64,
        user_data: &str,
    ) -> Result<Droplet, ApiError> {
        let mut tags = config.tags.clone();
        tags.push(config.tag());
        let image = config.image.parse::<u64>().map_or_else(|_| json!(config.image), |id| json!(id));
        let request = json!({
            "name": config.machine_name, "region": config.region, "size": config.size, "image": image,
            "ssh_keys": [key], "backups": config.backups, "ipv6": config.ipv6,
            "monitoring": config.monitoring, "tags": tags, "user_data": user_data,
        });
        let answer = self.once(Method::POST, "/v2/droplets", Some(&request), "make the droplet").await?;
        take(&answer["droplet"], "make the droplet")
    }

    /// Removes all droplets with this tag; none is fine.
    ///
    /// # Errors
    /// No answer within the limit, or a refusal.
    pub async fn delete_droplets(&self, tag: &str) -> Result<(), ApiError> {
        let path = format!("/v2/droplets?tag_name={tag}");
        self.delete(&path, "remove the droplet").await
    }

    /// Removes one droplet; gone is fine.
    ///
    /// # Errors
    /// No answer within the limit, or a refusal.
    pub async fn delete_droplet(&self, id: u64) -> Result<(), ApiError> {
        self.delete(&format!("/v2/droplets/{id}"), "remove the droplet").await
    }

    /// Removes what is at this path; gone is fine. A droplet with a pending action is removed after it.
    pub(crate) async fn delete(&self, path: &str, what: &str) -> Result<(), ApiError> {
        let start = Instant::now();
        loop {
            match self.with_retries(Method::DELETE, path, None, what).await {
                Ok(_) | Err(ApiError::Gone(_)) => return Ok(()),
                Err(error) if error.is_pending() && start.elapsed() < self.timing.call => {
                    tokio::time::sleep(self.timing.poll).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Retries while the response is lost, until the limit.
    pub(crate) async fn with_retries(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        what: &str,
    ) -> Result<Value, ApiError> {
        let start = Instant::now();
        for attempt in 0.. {
            match self.once(method.clone(), path, body, what).await {
                Err(ApiError::Lost { what, reason, after }) => {
                    let pause = after.unwrap_or_else(|| self.backoff().pause(attempt, rand::random()));
                    if start.elapsed() + pause >= self.timing.call {
                        return Err(ApiError::Lost { what, reason, after: None });
                    }
                    tracing::debug!(what, reason, ?pause, "asking DigitalOcean again");
                    tokio::time::sleep(pause).await;
                }
                done => return done,
            }
        }
        unreachable!("the loop ends by the limit only")
    }

    /// One request.
    pub(crate) async fn once(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        what: &str,
    ) -> Result<Value, ApiError> {
        let lost = |reason: String, after| ApiError::Lost { what: what.to_owned(), reason, after };
        let is_delete = method == Method::DELETE;
        let mut request = self
            .client
            .request(method, format!("{}{path}", self.base))
            .bearer_auth(&self.token)
            .timeout(self.timing.request);
        if let Some(body) = body {
            request = request.json(body);
        }
        // The URL is in reqwest's errors, the token is not.
        let response = request.send().await.map_err(|error| lost(chain(&error), None))?;
        let status = response.status();
        let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        let after = requested_delay(header, SystemTime::now()).filter(|_| !status.is_success());
        let text = response.text().await.map_err(|error| lost(chain(&error), after))?;
        let answer: Option<Value> = serde_json::from_str(&text).ok();
        match status {
            StatusCode::NO_CONTENT => Ok(Value::Null),
            StatusCode::NOT_FOUND => Err(ApiError::Gone(what.to_owned())),
            status if status.is_success() && is_delete => Ok(Value::Null),
            status if status.is_success() => {
                answer.ok_or_else(|| lost("its answer is not JSON".to_owned(), after))
            }
            StatusCode::TOO_MANY_REQUESTS => {
                let until =
                    after.map(|after| format!("; it accepts requests again in {} s", after.as_secs()));
                Err(lost(format!("{status}{}", until.unwrap_or_default()), after))
            }
            StatusCode::REQUEST_TIMEOUT => Err(lost(status.to_string(), after)),
            status if status.is_server_error() => Err(lost(status.to_string(), after)),
            status => {
                let said =
                    answer.as_ref().and_then(|answer| answer["message"].as_str()).unwrap_or("no reason");
                let (what, said) = (what.to_owned(), said.to_owned());
                Err(ApiError::Refused { what, status: status.as_u16(), said })
            }
        }
    }

    pub(crate) fn backoff(&self) -> Backoff {
        Backoff { first: self.timing.pause, most: self.timing.pause * 32 }
    }
}

pub(crate) fn take<T: serde::de::DeserializeOwned>(value: &Value, what: &str) -> Result<T, ApiError> {
    serde_json::from_value(value.clone()).map_err(|error| ApiError::Lost {
        what: what.to_owned(),
        reason: format!("its answer makes no sense: {error}"),
        after: None,
    })
}

fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
