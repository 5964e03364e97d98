//! Forwards TCP ports for `-L` and `-R`. The program exits if a port cannot be opened.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use russh::client::{ChannelOpenHandle, Handle, Msg};
use russh::{Channel, ChannelOpenFailure};
use tokio::io::copy_bidirectional;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::login::Client;
use crate::options::Settings;

/// The connection limit for each local port, and for all remote ports together. Further connections wait.
pub(crate) const MAX_CONNECTIONS: usize = 256;

/// An incoming connection to a forwarded port on the server (`-R`).
pub(crate) struct Incoming {
    pub(crate) port: u32,
    pub(crate) channel: Channel<Msg>,
    pub(crate) reply: ChannelOpenHandle,
}

#[derive(Clone)]
struct Forward {
    address: String,
    port: u16,
    target: (String, u16),
}

impl Forward {
    fn parse(text: &str) -> Result<Self> {
        let mut is_bracketed = false;
        let parts = text.split(|character| {
            is_bracketed = character == '[' || is_bracketed && character != ']';
            !is_bracketed && [':', ' '].contains(&character)
        });
        let invalid = || format!("`{text}` is not of the form [ADDRESS:]PORT:HOST:PORT");
        let (address, port, host, target_port) =
            match parts.map(|it| it.trim_matches(['[', ']'])).collect::<Vec<_>>()[..] {
                [port, host, target_port] => ("localhost", port, host, target_port),
                [address, port, host, target_port] => (address.trim_matches('*'), port, host, target_port),
                _ => bail!(invalid()),
            };
        let number = |text: &str| text.parse::<u16>().with_context(invalid);
        Ok(Self { address: address.into(), port: number(port)?, target: (host.into(), number(target_port)?) })
    }
}

/// Opens all forwarded ports, and returns the tasks that serve them. These tasks run until they fail, for example
/// because the connection has closed.
pub(crate) async fn start(
    handle: &Arc<Handle<Client>>,
    settings: &Settings,
    incoming: mpsc::Receiver<Incoming>,
) -> Result<JoinSet<Result<()>>> {
    let mut tasks = JoinSet::new();
    for text in settings.all("localforward") {
        let forward = Forward::parse(text)?;
        let address: IpAddr = match forward.address.as_str() {
            "localhost" => Ipv4Addr::LOCALHOST.into(),
            "" => Ipv4Addr::UNSPECIFIED.into(),
            other => other.parse().context(format!("cannot listen on `{other}`"))?,
        };
        let listener =
            TcpListener::bind((address, forward.port)).await.context(format!("cannot listen for {text}"))?;
        tasks.spawn(serve_local(handle.clone(), listener, forward.target));
    }
    let mut targets = BTreeMap::new();
    for text in settings.all("remoteforward") {
        let Forward { address, port, target } = Forward::parse(text)?;
        let chosen = handle.tcpip_forward(address, port.into()).await;
        let chosen = chosen.context(format!("remote port forwarding failed for listen port {port}"))?;
        if port == 0 {
            eprintln!("Allocated port {chosen} for remote forward to {}:{}", target.0, target.1);
        }
        targets.insert(if port == 0 { chosen } else { port.into() }, target);
    }
    tasks.spawn(serve_remote(incoming, targets));
    Ok(tasks)
}

async fn serve_local(
    handle: Arc<Handle<Client>>,
    listener: TcpListener,
    target: (String, u16),
) -> Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let (mut stream, peer) = listener.accept().await?;
        let handle = handle.clone();
        let (host, port) = target.clone();
        let relay = async move {
            let opened = handle.channel_open_direct_tcpip(
                host,
                port.into(),
                peer.ip().to_string(),
                peer.port().into(),
            );
            Ok(copy_bidirectional(&mut stream, &mut opened.await?.into_stream()).await?)
        };
        admit(&mut connections, relay).await;
    }
}

async fn serve_remote(
    mut incoming: mpsc::Receiver<Incoming>,
    targets: BTreeMap<u32, (String, u16)>,
) -> Result<()> {
    let mut connections = JoinSet::new();
    while let Some(Incoming { port, channel, reply }) = incoming.recv().await {
        let Some((host, port)) = targets.get(&port).cloned() else {
            reply.reject(ChannelOpenFailure::AdministrativelyProhibited).await;
            continue;
        };
        let relay = async move {
            let stream = net_transport::dial::tcp(&host, port).await;
            if stream.is_ok() {
                reply.accept().await
            } else {
                reply.reject(ChannelOpenFailure::ConnectFailed).await
            }
            Ok(copy_bidirectional(&mut stream?, &mut channel.into_stream()).await?)
        };
        admit(&mut connections, relay).await;
    }
    bail!("the connection was closed")
}

async fn admit(
    connections: &mut JoinSet<()>,
    relay: impl Future<Output = Result<(u64, u64)>> + Send + 'static,
) {
    if connections.len() == MAX_CONNECTIONS {
        connections.join_next().await;
    }
    connections.spawn(async {
        if let Err(error) = relay.await {
            eprintln!("ssh: a forwarded connection failed: {error:#}");
        }
    });
}
