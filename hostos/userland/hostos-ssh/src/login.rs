//! Connects, checks the server's key, and logs in with key files and the keys of an agent.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use russh::client::{self, ChannelOpenHandle, Handle, Msg};
use russh::keys::agent::{AgentIdentity, client::AgentClient};
use russh::keys::{self, HashAlg, PrivateKey, PrivateKeyWithHashAlg, PublicKey, PublicKeyOrCertificate};
use russh::{Channel, compression, kex};
use tokio::sync::mpsc;

use crate::forward::Incoming;
use crate::known_hosts::KnownHost;
use crate::options::Settings;

const CONNECT_LIMIT: Duration = Duration::from_secs(120);
const USUAL_KEYS: [&str; 3] = ["~/.ssh/id_rsa", "~/.ssh/id_ecdsa", "~/.ssh/id_ed25519"];

pub(crate) struct Client {
    settings: Arc<Settings>,
    known: KnownHost,
    /// The channel for forwarded connections, which closes when the SSH connection ends.
    incoming: mpsc::Sender<Incoming>,
}

impl client::Handler for Client {
    type Error = anyhow::Error;

    async fn check_server_key(&mut self, presented: &PublicKeyOrCertificate) -> Result<bool> {
        let PublicKeyOrCertificate::PublicKey { key, .. } = presented else { return Ok(false) };
        self.known.verify(&self.settings, key).context("Host key verification failed").map(|()| true)
    }

    async fn server_channel_open_forwarded_tcpip(
        &mut self,
        channel: Channel<Msg>,
        _address: &str,
        port: u32,
        _originator_address: &str,
        _originator_port: u32,
        reply: ChannelOpenHandle,
        _session: &mut client::Session,
    ) -> Result<()> {
        if let Err(full) = self.incoming.try_send(Incoming { port, channel, reply }) {
            full.into_inner().reply.reject(russh::ChannelOpenFailure::ResourceShortage).await;
        }
        Ok(())
    }
}

pub(crate) async fn connect(
    settings: &Arc<Settings>,
    incoming: mpsc::Sender<Incoming>,
) -> Result<Handle<Client>> {
    let host = settings.get("hostname");
    let port = settings.number("port")?.unwrap_or(22);
    let known = KnownHost::read(settings, port)?;
    let mut config = client::Config::default();
    // russh leaves these groups out by default, but a hardened server may offer no others.
    config.preferred.kex.to_mut().extend([
        kex::DH_G16_SHA512,
        kex::DH_G18_SHA512,
        kex::DH_G17_SHA512,
        kex::DH_G15_SHA512,
    ]);
    config.keepalive_interval = settings.seconds("serveraliveinterval")?;
    config.keepalive_max = settings.number("serveralivecountmax")?.unwrap_or(3).into();
    // A server with several keys must present one of a kind that is on file.
    config.preferred.key.to_mut().sort_by_key(|kind| {
        !known
            .keys
            .iter()
            .any(|key| key.algorithm() == *kind || key.algorithm().is_rsa() && kind.clone().is_rsa())
    });
    if settings.is("compression", "yes") {
        config.preferred.compression =
            vec![compression::ZLIB_LEGACY, compression::ZLIB, compression::NONE].into();
    }
    let greeted = async {
        let stream = net_transport::dial::tcp(host, port).await?;
        stream.peek(&mut [0]).await.map(|_| stream)
    };
    let stream =
        tokio::time::timeout(settings.seconds("connecttimeout")?.unwrap_or(CONNECT_LIMIT), greeted).await;
    let stream = stream
        .unwrap_or_else(|late| Err(late.into()))
        .context(format!("connect to host {host} port {port}"))?;
    let login = async {
        let client = Client { settings: settings.clone(), known, incoming };
        let mut handle = client::connect_stream(Arc::new(config), stream, client).await?;
        let is_admitted =
            with_files(&mut handle, settings).await? || with_agent(&mut handle, settings).await?;
        ensure!(is_admitted, "{}@{host}: Permission denied (publickey).", settings.get("user"));
        Ok(handle)
    };
    tokio::time::timeout(CONNECT_LIMIT, login).await.context("the login took more than two minutes")?
}

async fn with_files(handle: &mut Handle<Client>, settings: &Settings) -> Result<bool> {
    let is_given = !settings.is("identityfile", "");
    let mut files: Vec<&str> = settings.all("identityfile").collect();
    if !is_given {
        files.extend(USUAL_KEYS);
    }
    for file in files {
        let path = crate::expand(file)?;
        match read_key(&path, settings.is("batchmode", "yes").then_some("")) {
            Ok(key) => {
                let hash = signature_hash(handle, key.public_key()).await?;
                let key = PrivateKeyWithHashAlg::new(Arc::new(key), hash);
                if handle.authenticate_publickey(settings.get("user"), key).await?.success() {
                    return Ok(true);
                }
            }
            Err(error) if is_given || path.exists() => {
                settings.warn(&format!("the key {file} is skipped: {error:#}"))
            }
            Err(_) => {}
        }
    }
    Ok(false)
}

async fn with_agent(handle: &mut Handle<Client>, settings: &Settings) -> Result<bool> {
    if settings.is("identitiesonly", "yes") {
        return Ok(false);
    }
    let Ok(mut agent) = AgentClient::connect_env().await else { return Ok(false) };
    for identity in agent.request_identities().await? {
        let AgentIdentity::PublicKey { key, .. } = identity else { continue };
        let hash = signature_hash(handle, &key).await?;
        if handle.authenticate_publickey_with(settings.get("user"), key, hash, &mut agent).await?.success() {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn signature_hash(handle: &Handle<Client>, key: &PublicKey) -> Result<Option<HashAlg>> {
    Ok(if key.algorithm().is_rsa() {
        handle.best_supported_rsa_hash().await?.flatten().or(Some(HashAlg::Sha256))
    } else {
        None
    })
}

/// Reads a private key. Prompts for a passphrase if the key needs one and none is given.
pub(crate) fn read_key(path: &Path, passphrase: Option<&str>) -> Result<PrivateKey> {
    let file = path.metadata()?;
    let is_exposed = file.uid() == nix::unistd::getuid().as_raw() && file.mode() & 0o077 != 0;
    ensure!(!is_exposed, "others can read it; run chmod 600 on it");
    let text = text_input::read(path)?;
    match keys::decode_secret_key(&text, None) {
        Err(keys::Error::KeyIsEncrypted) => {
            let ask =
                || crate::terminal::ask_secret(&format!("Enter passphrase for key '{}': ", path.display()));
            let passphrase =
                passphrase.map_or_else(ask, |given| Ok(given.into())).context("it has a passphrase")?;
            keys::decode_secret_key(&text, Some(&passphrase)).context("incorrect passphrase")
        }
        key => Ok(key?),
    }
}
