//! Runs `git-upload-pack` over ssh, authenticating with the keys in the user's ssh agent.
//!
//! A build has no access to the user's `known_hosts`, so the host key is checked only if the host is among this
//! machine's own known hosts. For other hosts, any key is accepted, as in BuildKit. The agent is never forwarded to the
//! server.

use std::io;
use std::mem::discriminant;
use std::sync::Arc;

use bytes::Bytes;
use russh::client::{self, Handle, Msg};
use russh::keys::agent::AgentIdentity;
use russh::keys::agent::client::AgentClient;
use russh::keys::{Algorithm, HashAlg, PublicKey, PublicKeyOrCertificate, known_hosts};
use russh::{Channel, ChannelMsg, kex};

use super::{Transport, tcp};
use crate::remote::{self, Remote};
use crate::session::Session;
use crate::{packets, with_causes};

const KNOWN_HOSTS: &str = "/etc/ssh/ssh_known_hosts";
/// The maximum number of bytes of the server's stderr to show.
const LONGEST_MESSAGE: usize = 4096;

pub(super) struct Ssh {
    channel: Channel<Msg>,
    stderr: Vec<u8>,
    _connection: Handle<HostKeys>,
}

pub(super) fn connect(session: &Session<'_>, remote: &Remote) -> io::Result<Ssh> {
    let path = remote.path();
    if path.starts_with('-') {
        return Err(io::Error::other("the path of a repository cannot begin with a dash"));
    }
    let no_agent = || io::Error::other("no SSH key forwarded from the client; build with --ssh default");
    let agent = session.environment.agent().ok_or_else(no_agent)?;
    let mut connection = handshake(session, remote.host(), remote.url.port().unwrap_or(22))?;
    let user = Some(remote.url.username()).filter(|user| !user.is_empty()).unwrap_or("root");
    session.wait(authenticate(&mut connection, &remote::decode(user), agent))??;
    let start = async {
        let channel = connection.channel_open_session().await?;
        channel.set_env(false, "GIT_PROTOCOL", "version=2").await?;
        channel.exec(true, format!("git-upload-pack '{}'", path.replace('\'', r"'\''"))).await?;
        Ok::<_, russh::Error>(channel)
    };
    let channel = session.wait(start)?.map_err(with_causes)?;
    Ok(Ssh { channel, stderr: Vec::new(), _connection: connection })
}

fn handshake(session: &Session<'_>, host: &str, port: u16) -> io::Result<Handle<HostKeys>> {
    let known = known_hosts::known_host_keys_path(host, port, KNOWN_HOSTS)
        .map_err(|error| io::Error::other(format!("could not read {KNOWN_HOSTS}: {error}")))?;
    let known: Vec<PublicKey> = known.into_iter().map(|(_, key)| key).collect();
    let mut config = client::Config::default();
    // russh leaves these groups out by default, but a hardened server may offer no others.
    config.preferred.kex.to_mut().extend([
        kex::DH_G16_SHA512,
        kex::DH_G18_SHA512,
        kex::DH_G17_SHA512,
        kex::DH_G15_SHA512,
    ]);
    // Prefer the key types in `known_hosts`, which may list only one of the server's keys.
    let is_listed =
        |kind: &Algorithm| known.iter().any(|key| discriminant(&key.algorithm()) == discriminant(kind));
    config.preferred.key.to_mut().sort_by_key(|kind| !is_listed(kind));
    let stream = tcp::dial(session, host, port)?;
    match session.wait(client::connect_stream(Arc::new(config), stream, HostKeys { known }))? {
        Err(russh::Error::UnknownKey) => {
            Err(io::Error::other(format!("the host key of {host} differs from the one in {KNOWN_HOSTS}")))
        }
        connected => connected.map_err(with_causes),
    }
}

async fn authenticate(
    connection: &mut Handle<HostKeys>,
    user: &str,
    agent: tokio::net::UnixStream,
) -> io::Result<()> {
    let mut agent = AgentClient::connect(agent);
    let rsa_hash = connection.best_supported_rsa_hash().await.map_err(with_causes)?;
    let hash_for =
        |kind: Algorithm| if kind.is_rsa() { rsa_hash.unwrap_or(Some(HashAlg::Sha256)) } else { None };
    for identity in agent.request_identities().await.map_err(with_causes)? {
        let result = match identity {
            AgentIdentity::PublicKey { key, .. } => {
                let hash = hash_for(key.algorithm());
                connection.authenticate_publickey_with(user, key, hash, &mut agent).await
            }
            AgentIdentity::Certificate { certificate, .. } => {
                let hash = hash_for(certificate.algorithm());
                connection.authenticate_certificate_with(user, certificate, hash, &mut agent).await
            }
        };
        if result.map_err(with_causes)?.success() {
            return Ok(());
        }
    }
    Err(io::Error::other(format!(
        "permission denied: the server accepts no key of the ssh agent for {user}; add one with ssh-add"
    )))
}

/// The accepted host keys. An empty list accepts any key.
struct HostKeys {
    known: Vec<PublicKey>,
}

impl client::Handler for HostKeys {
    type Error = russh::Error;

    async fn check_server_key(&mut self, presented: &PublicKeyOrCertificate) -> Result<bool, russh::Error> {
        let key = match presented {
            PublicKeyOrCertificate::PublicKey { key, .. } => key.key_data(),
            PublicKeyOrCertificate::Certificate(certificate) => certificate.public_key(),
        };
        Ok(self.known.is_empty() || self.known.iter().any(|known| known.key_data() == key))
    }
}

impl Transport for Ssh {
    fn send(&mut self, session: &Session<'_>, request: String) -> io::Result<()> {
        session.wait(self.channel.data(request.as_bytes()))?.map_err(with_causes)
    }

    fn receive(&mut self, session: &Session<'_>) -> io::Result<Option<Bytes>> {
        loop {
            match session.wait(self.channel.wait())? {
                Some(ChannelMsg::Data { data }) => return Ok(Some(data)),
                Some(ChannelMsg::ExtendedData { data, .. }) => {
                    self.stderr.extend_from_slice(&data);
                    self.stderr.truncate(LONGEST_MESSAGE);
                }
                Some(ChannelMsg::Failure) => {
                    return Err(io::Error::other("the server refused to run git-upload-pack"));
                }
                Some(ChannelMsg::Close) | None if self.stderr.is_empty() => return Ok(None),
                Some(ChannelMsg::Close) | None => return Err(packets::remote_error(&self.stderr)),
                Some(_) => {}
            }
        }
    }
}
