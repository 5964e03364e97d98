//! Logs in with a private key in any format that OpenSSH, OpenSSL and cloud providers write: OpenSSH's own, PKCS #1,
//! PKCS #8 and SEC 1. A key with a passphrase is used through ssh-agent, which holds it unlocked.

use std::path::Path;
use std::sync::Arc;

use russh::AgentAuthError;
use russh::client::Handle;
use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::AgentClient;
use russh::keys::ssh_key::{Algorithm, HashAlg};
use russh::keys::{self, PrivateKey, PrivateKeyWithHashAlg, PublicKey, decode_secret_key};

use crate::SshError;
use crate::session::Client;

/// The maximum number of keys to try. Servers end a connection after six tries.
const TRIES: usize = 5;

/// The ways in which a private key file can be used to log in.
#[derive(Clone, Debug)]
pub enum LoginKey {
    /// The key has no passphrase.
    Open(Box<PrivateKey>),
    /// The key has a passphrase. Holds the public key if the file format stores it unencrypted.
    Locked(Option<PublicKey>),
    /// There is no key file, so any key of ssh-agent may be used.
    Agent,
}

impl LoginKey {
    /// Parses the text of a private key file. An empty text means that the keys of ssh-agent are to be used.
    ///
    /// # Errors
    /// The text is not a private key, or the key's type is not supported.
    pub fn parse(text: &str) -> Result<Self, SshError> {
        if text.trim().is_empty() {
            return Ok(Self::Agent);
        }
        let encrypted = ["-----BEGIN ENCRYPTED PRIVATE KEY", "Proc-Type: 4,ENCRYPTED"];
        if text.lines().any(|line| encrypted.iter().any(|start| line.starts_with(start))) {
            return Ok(Self::Locked(None));
        }
        match decode_secret_key(text.trim(), None) {
            Ok(key) => Ok(Self::Open(Box::new(key))),
            Err(keys::Error::KeyIsEncrypted) => {
                let public = PrivateKey::from_openssh(text.trim()).ok();
                Ok(Self::Locked(public.map(|key| key.public_key().clone())))
            }
            Err(keys::Error::SshKey(error)) => Err(SshError::Key(error)),
            Err(error) => Err(SshError::KeyFormat(error)),
        }
    }

    /// Logs in, and returns whether the server accepted a key.
    pub(crate) async fn log_in(
        &self,
        handle: &mut Handle<Client>,
        user: &str,
        agent: Option<&Path>,
    ) -> Result<bool, SshError> {
        match self {
            Self::Open(key) => with_key(handle, user, key).await,
            Self::Locked(public) => {
                let is_ours = |key: &PublicKey| {
                    public.as_ref().is_none_or(|public| public.key_data() == key.key_data())
                };
                with_agent(handle, user, agent, is_ours).await?.ok_or(SshError::Locked)
            }
            Self::Agent => with_agent(handle, user, agent, |_| true).await?.ok_or(SshError::NoKey),
        }
    }
}

async fn with_key(handle: &mut Handle<Client>, user: &str, key: &PrivateKey) -> Result<bool, SshError> {
    for hash in hashes(handle, &key.algorithm()).await? {
        let key = PrivateKeyWithHashAlg::new(Arc::new(key.clone()), hash);
        if handle.authenticate_publickey(user, key).await?.success() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the hash algorithms to try for signing. Since 8.8, OpenSSH accepts RSA signatures only with SHA-2. A server
/// that does not advertise what it accepts may be too old for SHA-2, so both SHA-2 and SHA-1 are tried.
async fn hashes(handle: &Handle<Client>, algorithm: &Algorithm) -> Result<Vec<Option<HashAlg>>, SshError> {
    if !matches!(algorithm, Algorithm::Rsa { .. }) {
        return Ok(vec![None]);
    }
    Ok(match handle.best_supported_rsa_hash().await? {
        Some(hash) => vec![hash],
        None => vec![Some(HashAlg::Sha256), None],
    })
}

/// Logs in through ssh-agent. Returns `None` if there is no agent, or if none of the agent's keys satisfies `is_ours`.
async fn with_agent(
    handle: &mut Handle<Client>,
    user: &str,
    agent: Option<&Path>,
    is_ours: impl Fn(&PublicKey) -> bool,
) -> Result<Option<bool>, SshError> {
    let Some(socket) = agent else { return Ok(None) };
    let mut agent = AgentClient::connect_uds(socket).await.map_err(SshError::Agent)?;
    let identities = agent.request_identities().await.map_err(SshError::Agent)?;
    let keys = identities.into_iter().filter_map(|identity| match identity {
        AgentIdentity::PublicKey { key, .. } if is_ours(&key) => Some(key),
        _ => None,
    });
    let mut answer = None;
    for key in keys.take(TRIES) {
        answer = Some(false);
        let hash = hashes(handle, &key.algorithm()).await?.first().copied().flatten();
        let tried = handle.authenticate_publickey_with(user, key, hash, &mut agent).await;
        let tried = tried.map_err(|error| match error {
            AgentAuthError::Send(_) => SshError::Protocol(russh::Error::SendError),
            AgentAuthError::Key(error) => SshError::Agent(error),
        })?;
        if tried.success() {
            return Ok(Some(true));
        }
    }
    Ok(answer)
}

#[cfg(test)]
mod tests;
