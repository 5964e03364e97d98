//! Configures the connections that a member or proxy opens to members: the certificate, the source address and the
//! write timeout.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderMap, Request};
use kv_client::{ConfigError, Dialer, Tls, Trust, connect::Wire, fetch};
use kv_config::{Config, TlsFiles, host};
use nix::sys::socket::{setsockopt, sockopt::TcpUserTimeout};
use tokio::net::{TcpSocket, TcpStream};

/// Returns the client configuration for connections to peer URLs.
pub fn to_peers(config: &Config) -> Result<kv_client::Config, ConfigError> {
    let source = config.tuning.set_member_localaddr.then(|| local_address(&config.advertise_peer)).flatten();
    Ok(kv_client::Config {
        tls: client_tls(&config.peer_tls)?,
        dialer: dialer(source, config.tuning.raft_write_timeout()),
        ..kv_client::Config::new::<String>([])
    })
}

/// Fetches the headers and body of a URL. Fails if they do not arrive within `limit`.
pub async fn get(
    url: &str,
    client: &kv_client::Config,
    limit: Duration,
) -> Result<(HeaderMap, String), String> {
    let page =
        async { fetch::read(url, fetch::open(url, Request::new(Bytes::new()), client, None).await?).await };
    match tokio::time::timeout(limit, page).await {
        Ok(Ok((200, headers, text))) => Ok((headers, text)),
        Ok(Ok((status, ..))) => Err(format!("{url} answers with status {status}")),
        // In Go's words, which are what users search for.
        Ok(Err(error)) => Err(error
            .to_string()
            .replace("received fatal alert: BadCertificate", "remote error: tls: bad certificate")),
        Err(_) => Err(format!("{url} did not answer in time")),
    }
}

/// Returns the TLS settings for outgoing connections. If this member uses a self-signed certificate, it accepts any
/// peer certificate, because such members have no CA with which to verify each other.
fn client_tls(tls: &TlsFiles) -> Result<Option<Tls>, ConfigError> {
    let trust = match &tls.ca {
        _ if tls.self_signed.is_some() => Trust::Anything,
        Some(ca) => Trust::Ca(ca),
        None if tls.cert.is_some() => Trust::System,
        None => return Ok(None),
    };
    let own = if tls.self_signed.is_none() { tls.cert.as_deref().zip(tls.key.as_deref()) } else { None };
    let identity = tls.client.as_ref().map(|(cert, key)| (cert.as_path(), key.as_path())).or(own);
    Ok(Some(Tls::reloading(trust, identity)?.for_peers()))
}

/// Returns the first advertised address that is not a loopback address.
fn local_address(urls: &[String]) -> Option<IpAddr> {
    let mut addresses = urls.iter().filter_map(|url| host(url).parse::<IpAddr>().ok());
    addresses.find(|address| !address.is_loopback() && !address.is_unspecified())
}

/// Returns a dialer that applies the source address and write timeout, or `None` if an ordinary connection suffices.
pub fn dialer(source: Option<IpAddr>, write_timeout: Option<Duration>) -> Option<Dialer> {
    (source.is_some() || write_timeout.is_some()).then(|| {
        Dialer::new(move |host, port| {
            Box::pin(async move {
                let mut last =
                    io::Error::new(io::ErrorKind::NotFound, format!("no address known for `{host}`"));
                for address in kv_client::resolve::lookup(&host).await? {
                    match connect(SocketAddr::new(address, port), source, write_timeout).await {
                        Ok(stream) => return Ok(Box::new(stream) as Box<dyn Wire>),
                        Err(error) => last = error,
                    }
                }
                Err(last)
            })
        })
    })
}

async fn connect(
    to: SocketAddr,
    source: Option<IpAddr>,
    write_timeout: Option<Duration>,
) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(source) = source.filter(|source| source.is_ipv4() == to.is_ipv4()) {
        socket.bind(SocketAddr::new(source, 0))?;
    }
    if let Some(timeout) = write_timeout {
        // The kernel ends the connection when the other side takes nothing for this long.
        setsockopt(&socket, TcpUserTimeout, &(timeout.as_millis().min(i32::MAX as u128) as u32))?;
    }
    let stream = socket.connect(to).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncWriteExt as _, net::TcpListener};

    use super::*;

    #[test]
    fn the_source_is_the_first_advertised_address_beyond_loopback() {
        let urls = ["http://kv1:1", "http://127.0.0.1:1", "http://0.0.0.0:1", "https://[fd00::2]:1"];
        let urls = urls.map(str::to_owned);
        assert_eq!(local_address(&urls), "fd00::2".parse().ok());
        assert_eq!(local_address(&urls[..3]), None);
    }

    #[tokio::test]
    async fn a_connection_comes_from_the_source_and_ends_when_a_write_stalls() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("bound"));
        let source = IpAddr::from([127, 0, 0, 9]);
        let dialer = dialer(Some(source), Some(Duration::from_millis(300)));
        let config = kv_client::Config { dialer, ..kv_client::Config::new([&url]) };
        let mut stream = kv_client::connect::stream(&url, &config).await.expect("a URL").expect("connected");
        let (_never_read, from) = listener.accept().await.expect("accepted");
        assert_eq!(from.ip(), source);
        let data = vec![0; 64 << 20];
        let written = tokio::time::timeout(Duration::from_secs(30), stream.write_all(&data)).await;
        assert_eq!(written.expect("it ends").expect_err("stalled").kind(), io::ErrorKind::TimedOut);
    }
}
