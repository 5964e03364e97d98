//! Chooses the proxy for a URL by curl's rules, and opens tunnels through HTTP and SOCKS5 proxies.

use std::io;
use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::header::{HOST, PROXY_AUTHORIZATION};
use net_transport::{Stream, client};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use url::Url;

use crate::error::{CurlError, TransferError};

#[derive(Debug, clap::Args)]
pub(crate) struct ProxyOptions {
    /// Proxy to use (http, https, socks5 or socks5h).
    /// Overrides `http_proxy`, `https_proxy` and `all_proxy`
    #[arg(short = 'x', long, value_name = "URL")]
    pub(crate) proxy: Option<String>,
    /// The same as --proxy socks5://HOST:PORT
    #[arg(long, value_name = "HOST:PORT")]
    socks5: Option<String>,
    /// Like --socks5, but the proxy resolves names
    #[arg(long, value_name = "HOST:PORT")]
    socks5_hostname: Option<String>,
    /// Domains and networks to reach without a proxy; overrides no_proxy
    #[arg(long, value_name = "LIST")]
    pub(crate) noproxy: Option<String>,
    /// User and password for the proxy
    #[arg(short = 'U', long, value_name = "USER:PASSWORD")]
    pub(crate) proxy_user: Option<String>,
    /// Also tunnel http requests through the proxy with CONNECT
    #[arg(short = 'p', long)]
    proxytunnel: bool,
    /// The proxy variables for `wget`. `None` for `curl`, which reads its environment.
    #[arg(skip)]
    pub(crate) variables: Option<Vec<(String, String)>>,
}

pub(crate) struct Proxy {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) has_tls: bool,
    pub(crate) mode: Mode,
    /// The proxy credentials, as `USER:PASSWORD`.
    credentials: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The proxy gets the request, with the whole URL.
    Forward,
    Connect,
    Socks {
        resolves_names: bool,
    },
}

impl ProxyOptions {
    pub(crate) fn for_url(&self, url: &Url) -> Result<Option<Proxy>, TransferError> {
        let exempt = self.noproxy.clone().or_else(|| self.variable("no_proxy")).unwrap_or_default();
        let socks = |scheme, address: &Option<String>| address.as_ref().map(|it| format!("{scheme}://{it}"));
        let given =
            self.proxy.clone().or(socks("socks5", &self.socks5)).or(socks("socks5h", &self.socks5_hostname));
        let text = given.or(self.variable(&format!("{}_proxy", url.scheme()))).or(self.variable("all_proxy"));
        let is_used =
            |text: &String| !text.is_empty() && !is_exempt(&exempt, url.host_str().unwrap_or_default());
        let Some(text) = text.filter(is_used) else { return Ok(None) };

        let (scheme, address) = text.split_once("://").unwrap_or(("http", &text));
        let scheme = scheme.to_ascii_lowercase();
        let mode = match scheme.as_str() {
            "http" | "https" if self.proxytunnel || url.scheme() == "https" => Mode::Connect,
            "http" | "https" => Mode::Forward,
            "socks5" | "socks5h" => Mode::Socks { resolves_names: scheme == "socks5h" },
            _ => return Err(TransferError::ProxyScheme(scheme)),
        };
        // Use a dummy scheme, because for `http` the parser would drop `:80` as the default port.
        let mut parsed = Url::parse(&format!("proxy://{address}")).map_err(|_| TransferError::ProxySyntax)?;
        let usual_port = match scheme.as_str() {
            "https" => 443,
            "http" if self.variables.is_some() => 80,
            _ => 1080,
        };
        Ok(Some(Proxy {
            host: parsed.host_str().ok_or(TransferError::ProxySyntax)?.to_owned(),
            port: parsed.port().unwrap_or(usual_port),
            has_tls: scheme == "https",
            mode,
            credentials: self.proxy_user.clone().or_else(|| crate::request::user_of(&mut parsed)),
        }))
    }

    /// Looks up a proxy variable. Ignores `HTTP_PROXY`, because the client of a CGI script can set it.
    fn variable(&self, name: &str) -> Option<String> {
        let get = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        match &self.variables {
            Some(all) => all.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.clone()),
            None if name == "http_proxy" => get(name),
            None => get(name).or_else(|| get(&name.to_uppercase())),
        }
    }
}

fn is_exempt(list: &str, host: &str) -> bool {
    let plain = |name: &str| name.trim_matches(['[', ']', '.']).to_ascii_lowercase();
    let host = plain(host);
    let covers = |entry: String| match host.parse::<IpAddr>() {
        Ok(address) => {
            entry.parse() == Ok(address)
                || entry.parse::<ipnet::IpNet>().is_ok_and(|it| it.contains(&address))
        }
        Err(_) => host == entry || host.ends_with(&format!(".{entry}")),
    };
    list == "*" || list.split([',', ' ']).map(plain).any(covers)
}

impl Proxy {
    pub(crate) fn authorization(&self) -> Option<String> {
        self.credentials.as_ref().map(|credentials| format!("Basic {}", STANDARD.encode(credentials)))
    }

    /// Opens a tunnel to the server over a connection to the proxy.
    pub(crate) async fn tunnel(
        &self,
        mut stream: Stream,
        host: &str,
        port: u16,
    ) -> Result<Stream, TransferError> {
        match self.mode {
            Mode::Forward => Ok(stream),
            Mode::Connect => self.connect(stream, &format!("{host}:{port}")).await,
            Mode::Socks { .. } => {
                self.socks_login(&mut stream).await.map_err(TransferError::Socks)?;
                socks_connect(&mut stream, host, port).await.map_err(TransferError::Socks)?;
                Ok(stream)
            }
        }
    }

    async fn connect(&self, stream: Stream, target: &str) -> Result<Stream, TransferError> {
        let mut request = hyper::Request::connect(target).header(HOST, target);
        if let Some(value) = self.authorization() {
            request = request.header(PROXY_AUTHORIZATION, value);
        }
        let request = request.body(Bytes::new()).map_err(|_| CurlError::Url)?;
        let response =
            client::exchange(stream, request).await.map_err(|error| crate::client::failed(&error))?;
        if !response.status().is_success() {
            return Err(TransferError::Tunnel(response.status().as_u16()));
        }
        Ok(client::upgrade(response).await.map_err(|error| CurlError::Receive(error.to_string()))?)
    }

    /// Authenticates to a SOCKS5 proxy (RFC 1928 and 1929). Method 0 needs no login, and method 2 needs a password.
    async fn socks_login(&self, stream: &mut Stream) -> io::Result<()> {
        stream.write_all(if self.credentials.is_some() { &[5, 2, 0, 2] } else { &[5, 1, 0] }).await?;
        let is_admitted = match (stream.read_u16().await?.to_be_bytes(), &self.credentials) {
            ([5, 2], Some(credentials)) => {
                let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
                stream.write_all(&[vec![1], counted(user)?, counted(password)?].concat()).await?;
                stream.read_u16().await?.to_be_bytes()[1] == 0
            }
            (reply, _) => reply == [5, 0],
        };
        if is_admitted { Ok(()) } else { Err(io::Error::other("the login was rejected")) }
    }
}

async fn socks_connect(stream: &mut Stream, host: &str, port: u16) -> io::Result<()> {
    let (kind, address) = match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(address)) => (1, address.octets().to_vec()),
        Ok(IpAddr::V6(address)) => (4, address.octets().to_vec()),
        Err(_) => (3, counted(host)?),
    };
    stream.write_all(&[&[5, 1, 0, kind], &address[..], &port.to_be_bytes()].concat()).await?;
    let length = match stream.read_u32().await?.to_be_bytes() {
        [5, 0, _, 1] => 4,
        [5, 0, _, 4] => 16,
        [5, 0, _, 3] => stream.read_u8().await?,
        [_, code, ..] => {
            return Err(io::Error::other(format!("cannot reach {host} port {port} (reply {code})")));
        }
    };
    stream.read_exact(&mut vec![0; usize::from(length) + 2]).await.map(drop)
}

fn counted(text: &str) -> io::Result<Vec<u8>> {
    let length =
        u8::try_from(text.len()).map_err(|_| io::Error::other("a name or password has over 255 bytes"))?;
    Ok([&[length], text.as_bytes()].concat())
}
