//! Manages the account's ssh keys. A key is looked up by its fingerprint, because DigitalOcean allows only ten key
//! listings a minute.

use std::fmt::Display;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use machine_cloud::{ApiResult, optional};
use machine_core::driver::DriverError;
use serde::Deserialize;
use serde_json::json;

use crate::client::Client;

pub(crate) const KEYS: &str = "/v2/account/keys";

#[derive(Deserialize)]
struct Key {
    id: u64,
    #[serde(default)]
    name: String,
}

/// Returns the fingerprint of a public key line in DigitalOcean's format: an MD5 hash as pairs of hexadecimal digits.
#[must_use]
pub fn fingerprint(public: &str) -> Option<String> {
    let key = STANDARD.decode(public.split_whitespace().nth(1)?).ok()?;
    let pairs: Vec<String> = md5::compute(key).iter().map(|byte| format!("{byte:02x}")).collect();
    Some(pairs.join(":"))
}

impl Client<'_> {
    /// Finds the id of the key `public`. If `public` is not a valid key, searches by `name`.
    pub(crate) fn find_key(&self, name: &str, public: &str) -> ApiResult<Option<u64>> {
        // A key's name is the machine's tag, optionally followed by the store's tag.
        let tagged = format!("{name} rmachine-store-");
        let has_name = |key: &Key| key.name == name || key.name.starts_with(&tagged);
        let key = match fingerprint(public) {
            Some(fingerprint) => optional(self.get(&format!("{KEYS}/{fingerprint}"), "ssh_key"))?,
            None => self.list(&format!("{KEYS}?"), "ssh_keys")?.into_iter().find(has_name),
        };
        Ok(key.map(|key: Key| key.id))
    }

    /// Finds the id of the key `public`, if the driver added that key. If the key's name does not start with `tag`, the
    /// key was already in the account and is ignored.
    pub(crate) fn find_own_key(&self, tag: &str, public: &str) -> ApiResult<Option<u64>> {
        let Some(fingerprint) = fingerprint(public) else { return self.find_key(tag, public) };
        let key: Option<Key> = optional(self.get(&format!("{KEYS}/{fingerprint}"), "ssh_key"))?;
        Ok(key.filter(|key| key.name.starts_with(tag)).map(|key| key.id))
    }

    /// The id of a key that the account has.
    pub(crate) fn existing_key(&self, fingerprint: &str) -> ApiResult<u64> {
        let key: Option<Key> = optional(self.get(&format!("{KEYS}/{fingerprint}"), "ssh_key"))?;
        key.map(|key| key.id).ok_or_else(|| {
            DriverError::check(format!("the account has no ssh key with the fingerprint {fingerprint}"))
                .hint("`doctl compute ssh-key list` shows the fingerprints")
                .into()
        })
    }

    /// Adds a key to the account, without retrying.
    pub(crate) fn create_key(&self, name: &str, public: &str) -> ApiResult<u64> {
        let request = json!({ "name": name, "public_key": public.trim() });
        Ok(self.send("POST", KEYS, &request)?.field::<Key>("ssh_key")?.id)
    }

    pub(crate) fn delete_key(&self, id: impl Display) -> ApiResult<()> {
        self.delete(&format!("{KEYS}/{id}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_is_the_one_of_ssh_keygen() {
        // The expected fingerprint comes from `ssh-keygen -l -E md5`.
        let public = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIL2Nbalqy7T7IQwHSweSwLEfSFmo3PDofRwhPIe/0USE test";
        assert_eq!(fingerprint(public).as_deref(), Some("ee:c9:57:ec:d1:d9:1c:dc:81:5c:3c:5b:91:9f:8b:1a"));
        assert_eq!(fingerprint("ssh-ed25519"), None);
    }
}
