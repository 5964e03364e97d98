//! Ssh keys of the account. A key is looked up by its fingerprint: DigitalOcean answers only ten lists of keys a
//! minute.

use std::time::Instant;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::Method;
use serde_json::json;

use crate::api::{Api, ApiError};

/// The fingerprint of a public key line as DigitalOcean has it: MD5, in pairs of digits.
#[must_use]
pub fn fingerprint(public: &str) -> Option<String> {
    let key = STANDARD.decode(public.split_whitespace().nth(1)?).ok()?;
    let pairs: Vec<String> = md5::compute(key).iter().map(|byte| format!("{byte:02x}")).collect();
    Some(pairs.join(":"))
}

impl Api {
    /// The number of this key, added under this name if it is missing. Repeating it does no harm: keys are unique.
    ///
    /// # Errors
    /// No answer within the limit, or a refusal.
    pub async fn key(&self, name: &str, public: &str) -> Result<u64, ApiError> {
        let start = Instant::now();
        let mut attempt = 0;
        loop {
            if let Some(id) = self.key_number(name, public).await? {
                return Ok(id);
            }
            let body = json!({ "name": name, "public_key": public.trim() });
            let mut pause = self.backoff().pause(attempt, rand::random());
            match self.once(Method::POST, "/v2/account/keys", Some(&body), "add the ssh key").await {
                Ok(answer) => {
                    if let Some(id) = answer["ssh_key"]["id"].as_u64() {
                        return Ok(id);
                    }
                }
                // It is in use already: the answer to an earlier call was lost, and the key is not shown yet.
                Err(ApiError::Refused { status: 422, .. }) if start.elapsed() < self.timing().settle => {}
                Err(ApiError::Lost { what, reason, after }) => {
                    pause = after.unwrap_or(pause);
                    if start.elapsed() + pause >= self.timing().call {
                        return Err(ApiError::Lost { what, reason, after });
                    }
                }
                Err(error) => return Err(error),
            }
            if start.elapsed() >= self.timing().call {
                let reason = "it gives no number to the key".to_owned();
                return Err(ApiError::Lost { what: "add the ssh key".into(), reason, after: None });
            }
            tokio::time::sleep(pause).await;
            attempt += 1;
        }
    }

    async fn key_number(&self, name: &str, public: &str) -> Result<Option<u64>, ApiError> {
        let Some(fingerprint) = fingerprint(public) else { return self.find_key(name).await };
        let path = format!("/v2/account/keys/{fingerprint}");
        match self.with_retries(Method::GET, &path, None, "look up the ssh key").await {
            Ok(answer) => Ok(answer["ssh_key"]["id"].as_u64()),
            Err(ApiError::Gone(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The number of the key of this name, from the list of all keys.
    ///
    /// # Errors
    /// No answer within the limit, or a refusal.
    pub async fn find_key(&self, name: &str) -> Result<Option<u64>, ApiError> {
        let mut page = 1;
        loop {
            let path = format!("/v2/account/keys?per_page=200&page={page}");
            let answer = self.with_retries(Method::GET, &path, None, "list ssh keys").await?;
            let keys = answer["ssh_keys"].as_array().map(Vec::as_slice).unwrap_or_default();
            if let Some(key) = keys.iter().find(|key| key["name"] == *name) {
                return Ok(key["id"].as_u64());
            }
            if keys.len() < 200 || page >= 50 {
                return Ok(None);
            }
            page += 1;
        }
    }

    /// Removes a key by its number; gone is fine.
    ///
    /// # Errors
    /// No answer within the limit, or a refusal.
    pub async fn delete_key(&self, id: u64) -> Result<(), ApiError> {
        self.delete(&format!("/v2/account/keys/{id}"), "remove the ssh key").await
    }

    /// Removes the key that was added under this name. Its public key spares the list of all keys.
    ///
    /// # Errors
    /// No answer within the limit, or a refusal.
    pub async fn delete_key_named(&self, name: &str, public: Option<&str>) -> Result<(), ApiError> {
        if let Some(fingerprint) = public.and_then(fingerprint) {
            return self.delete(&format!("/v2/account/keys/{fingerprint}"), "remove the ssh key").await;
        }
        while let Some(id) = self.find_key(name).await? {
            self.delete_key(id).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_is_the_one_of_ssh_keygen() {
        // `ssh-keygen -l -E md5` prints it for this key.
        let public = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIL2Nbalqy7T7IQwHSweSwLEfSFmo3PDofRwhPIe/0USE test";
        assert_eq!(fingerprint(public).as_deref(), Some("ee:c9:57:ec:d1:d9:1c:dc:81:5c:3c:5b:91:9f:8b:1a"));
        assert_eq!(fingerprint("ssh-ed25519"), None);
    }
}
