//! Handles the user credential that `rmachine cluster login` stores in a cluster's directory, and decides when to renew
//! it.
//!
//! `ca.pem`, `cert.pem` and `key.pem` have the same names as on the workstation that created the cluster, so every
//! client uses them in the same way. `login.json` marks the directory as a user login.

use std::path::Path;

use access_core::wire::{Grant, NewUser};
use machine_store::{read, write_atomic};
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;

use crate::failure::Failure;

const FILE: &str = "login.json";
/// The files of an administrator's private and public ssh key.
pub const SSH_FILES: [&str; 2] = ["id_ed25519", "id_ed25519.pub"];
/// The path for renewals, below the prefix of fleet's API.
pub const RENEW_PATH: &str = "/access/renew";
const RENEWAL_SECONDS: i64 = 86_400;
const RETRY_SECONDS: i64 = 300;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Login {
    user: NewUser,
    /// The time after which the certificate is renewed, in seconds since 1970.
    renew_after: i64,
}

/// Returns the logged-in user, or `None` in a directory that has the cluster's own keys instead.
pub fn user(directory: &Path) -> Option<NewUser> {
    Some(load(directory)?.user)
}

/// Returns whether the caller should renew the certificate now. If so, no other renewal is attempted for some minutes,
/// so that callers do not keep retrying while the cluster is down.
pub fn claim_renewal(directory: &Path) -> bool {
    let due = load(directory).filter(|login| login.renew_after <= OffsetDateTime::now_utc().unix_timestamp());
    due.is_some_and(|login| schedule(directory, login.user, RETRY_SECONDS).is_ok())
}

/// Stores a certificate for the key that is in the directory.
pub fn store(directory: &Path, grant: Grant) -> Result<(), Failure> {
    let key = read(&directory.join("key.pem"))?;
    if !machine_pki::key_matches(&grant.certificate, &String::from_utf8_lossy(&key)) {
        return Err(Failure::new("the cluster sent a certificate for another key"));
    }
    write_atomic(&directory.join("cert.pem"), grant.certificate.as_bytes(), 0o644)?;
    schedule(directory, grant.user, RENEWAL_SECONDS)
}

/// Copies the user's ssh key into a machine's directory. Returns false and does nothing if `cluster` does not hold a
/// user login.
pub(crate) fn copy_ssh_key(cluster: &Path, machine: &Path) -> Result<bool, Failure> {
    let Some(user) = user(cluster) else { return Ok(false) };
    if user.role != access_core::Role::Admin {
        return Err(Failure::new(user.role.refusal("ssh", access_core::Role::Admin)).code(255));
    }
    for name in SSH_FILES {
        let key = read(&cluster.join(name))?;
        if read(&machine.join(name)).ok().as_ref() != Some(&key) {
            write_atomic(&machine.join(name), &key, 0o600)?;
        }
    }
    Ok(true)
}

fn load(directory: &Path) -> Option<Login> {
    serde_json::from_slice(&read(&directory.join(FILE)).ok()?).ok()
}

fn schedule(directory: &Path, user: NewUser, seconds: i64) -> Result<(), Failure> {
    let renew_after = OffsetDateTime::now_utc().unix_timestamp() + seconds.min(user.life_seconds / 10).max(1);
    let text = serde_json::to_vec_pretty(&Login { user, renew_after }).expect("a login is plain JSON");
    Ok(write_atomic(&directory.join(FILE), &text, 0o600)?)
}
