//! Turning droplets on and off. A droplet does one action at a time, and DigitalOcean refuses all others meanwhile.
//! A `shutdown` that is completed was only issued: whether the droplet is off is for its status to say.

use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::json;

use crate::api::{Api, ApiError, Droplet};

/// The status that a droplet has after an action.
fn status_after(action: &str) -> Option<&'static str> {
    match action {
        "power_off" | "shutdown" => Some("off"),
        "power_on" => Some("active"),
        _ => None,
    }
}

impl Api {
    /// Does something to a droplet and waits until the action is completed. A busy droplet is waited for.
    ///
    /// # Errors
    /// It failed, or there is no answer within the limit.
    pub async fn act(&self, id: u64, action: &str) -> Result<(), ApiError> {
        let what = format!("{} the droplet", action.replace('_', " "));
        let path = format!("/v2/droplets/{id}/actions");
        let body = json!({ "type": action });
        let start = Instant::now();
        let mut attempt = 0;
        loop {
            let error = match self.once(Method::POST, &path, Some(&body), &what).await {
                Ok(answer) => match answer["action"]["id"].as_u64() {
                    Some(number) => return self.completed(&format!("{path}/{number}"), &what).await,
                    None => return Ok(()),
                },
                Err(error) => error,
            };
            let pause = match &error {
                ApiError::Lost { after, .. } => {
                    after.unwrap_or_else(|| self.backoff().pause(attempt, rand::random()))
                }
                ApiError::Refused { status: 422, .. } => self.timing().poll,
                _ => return Err(error),
            };
            if start.elapsed() + pause >= self.timing().call {
                return Err(error);
            }
            let was_locked = !error.is_lost() && self.droplet(id).await?.locked;
            tokio::time::sleep(pause).await;
            // What is pending may be this very action, whose answer was lost.
            let droplet = self.idle(id).await?;
            if status_after(action) == Some(&droplet.status) {
                return Ok(());
            }
            if !(error.is_lost() || error.is_pending() || was_locked) {
                return Err(error);
            }
            attempt += 1;
        }
    }

    async fn completed(&self, path: &str, what: &str) -> Result<(), ApiError> {
        let start = Instant::now();
        loop {
            let state = self.with_retries(Method::GET, path, None, what).await?;
            match state["action"]["status"].as_str() {
                Some("completed") => return Ok(()),
                Some("errored") => {
                    let said = "the action failed".to_owned();
                    return Err(ApiError::Refused { what: what.to_owned(), status: 200, said });
                }
                _ if start.elapsed() >= self.timing().call => {
                    let reason = format!("not done within {} s", self.timing().call.as_secs());
                    return Err(ApiError::Lost { what: what.to_owned(), reason, after: None });
                }
                _ => tokio::time::sleep(self.timing().poll).await,
            }
        }
    }

    /// The droplet once no action is pending.
    ///
    /// # Errors
    /// It is gone, or still busy at the limit.
    pub async fn idle(&self, id: u64) -> Result<Droplet, ApiError> {
        let start = Instant::now();
        loop {
            let droplet = self.droplet(id).await?;
            if !droplet.locked {
                return Ok(droplet);
            }
            if start.elapsed() >= self.timing().call {
                let reason = format!("another action is not done within {} s", self.timing().call.as_secs());
                return Err(ApiError::Lost { what: "wait for the droplet".into(), reason, after: None });
            }
            tokio::time::sleep(self.timing().poll).await;
        }
    }

    /// Whether the droplet is off within this time.
    ///
    /// # Errors
    /// It is gone, or there is no answer.
    pub async fn is_off_within(&self, id: u64, limit: Duration) -> Result<bool, ApiError> {
        let start = Instant::now();
        while self.droplet(id).await?.status != "off" {
            if start.elapsed() >= limit {
                return Ok(false);
            }
            tokio::time::sleep(self.timing().poll).await;
        }
        Ok(true)
    }
}
