//! A DNS server that listens on two sockets in a container's namespace and forwards to upstream servers.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::task::JoinSet;

use super::cache::{Cache, Key};
use super::failover;
use super::message::{self, A, AAAA, Code, PTR, Question};
use super::quota::Quota;
use super::zone::{self, Answer};
use crate::dual_stack::files;
use crate::dual_stack::model::Protocol;
use crate::dual_stack::netlink::Socket;
use crate::dual_stack::netns::{self, Netns};
use crate::dual_stack::nft;

const ADDRESS: (Ipv4Addr, u16) = (Ipv4Addr::new(127, 0, 0, 11), 53);
/// How long to wait for an upstream server's response.
const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(4);
/// The time after which an idle TCP client is disconnected.
const TCP_IDLE: Duration = Duration::from_secs(30);

/// The names that one container can resolve. The server consults this trait for each query, so the names may change at
/// any time.
pub trait Names: Send + Sync + 'static {
    /// Returns the addresses of a name, or `None` if no container has that name.
    fn addresses(&self, name: &str) -> Option<Vec<IpAddr>>;
    /// Looks up the name of an address for a reverse query.
    fn name_of(&self, address: IpAddr) -> Reverse;
    /// Returns the servers to which all other queries are forwarded. Internal networks have none.
    fn upstreams(&self) -> Vec<IpAddr>;
    /// Returns how long to wait for a server before the next server is queried too.
    fn head_start(&self) -> Duration {
        UPSTREAM_TIMEOUT
    }
    /// Returns the name servers that the user specified, which replace [`Names::upstreams`]. They are queried from the
    /// container's namespace, so they may be on the container's loopback or in an internal network.
    fn named_servers(&self) -> Vec<IpAddr> {
        Vec::new()
    }
    /// Returns the complete answer for a lower-case name in a zone that this server is authoritative for. The answer
    /// takes precedence over the results of the other lookup methods.
    fn zone_answer(&self, _name: &str, _kind: u16) -> Option<Answer> {
        None
    }
    /// Returns the maximum time for which an upstream response is cached, or `None` to disable the cache.
    fn cache_limit(&self) -> Option<Duration> {
        None
    }
    /// Whether this client gets any response.
    fn serves(&self, _client: IpAddr) -> bool {
        true
    }
}

/// The result of a reverse lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reverse {
    Name(String),
    /// The address belongs to one of the engine's networks, but is not in use.
    Nobody,
    /// The address is outside our networks, so the query is forwarded.
    Foreign,
}

/// The addresses for [`DnsServer::intercept`].
#[derive(Debug, Clone, Copy)]
pub struct Interception {
    /// The name server that clients query.
    pub server: Ipv4Addr,
    /// The address of this host to which the clients' queries are redirected.
    pub local: Ipv4Addr,
    /// An otherwise unused address through which this host can still reach the real name server.
    pub bypass: Ipv4Addr,
}

/// A running resolver, which stops when it is dropped.
#[derive(Debug)]
pub struct DnsServer {
    tasks: JoinSet<()>,
    /// The netlink socket that owns the interception's firewall rules. Closing it removes the rules.
    _rules: Option<Socket>,
}

impl DnsServer {
    /// Serves 127.0.0.11:53 in `namespace` from this process. Needs a tokio runtime.
    ///
    /// The sockets are bound to free ports, and a rule redirects port 53 to them, so that a name server in the
    /// container can still bind port 53 on all addresses. They bind port 53 directly only if the kernel lacks NAT.
    pub fn start(namespace: &Netns, names: Arc<dyn Names>) -> io::Result<Self> {
        let (mut udp, mut tcp) = namespace.bind_dns((ADDRESS.0, 0))?;
        let targets = [(Protocol::Udp, udp.local_addr()?.port()), (Protocol::Tcp, tcp.local_addr()?.port())];
        if let Err(error) = namespace.enter(|| nft::resolver::redirect(ADDRESS, targets)) {
            tracing::warn!(%error, "the resolver takes port 53 of the container");
            (udp, tcp) = namespace.bind_dns(ADDRESS)?;
        }
        Self::serve(UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?, names, namespace.path())
    }

    /// Intercepts and answers the queries that this host and its containers send to a name server. Port 53 stays free
    /// for containers to publish. Once the returned value is dropped, or the process dies, queries reach the real
    /// server again. Needs a tokio runtime.
    pub fn intercept(addresses: Interception, names: Arc<dyn Names>) -> io::Result<Self> {
        let udp = std::net::UdpSocket::bind((addresses.local, 0))?;
        let tcp = std::net::TcpListener::bind((addresses.local, 0))?;
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        let targets = [(Protocol::Udp, udp.local_addr()?.port()), (Protocol::Tcp, tcp.local_addr()?.port())];
        let rules = nft::resolver::intercept(addresses, targets).map_err(io::Error::other)?;
        let namespace = Path::new("/proc/self/ns/net");
        let server = Self::serve(UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?, names, namespace)?;
        Ok(Self { _rules: Some(rules), ..server })
    }

    /// Serves on sockets of this process's namespace. Needs a tokio runtime.
    pub fn on(udp: UdpSocket, tcp: TcpListener, names: Arc<dyn Names>) -> io::Result<Self> {
        Self::serve(udp, tcp, names, Path::new("/proc/self/ns/net"))
    }

    fn serve(udp: UdpSocket, tcp: TcpListener, names: Arc<dyn Names>, namespace: &Path) -> io::Result<Self> {
        let resolver = Arc::new(Resolver { names, namespace: namespace.to_owned(), cache: Mutex::default() });
        let mut tasks = JoinSet::new();
        tasks.spawn(serve_udp(Arc::new(udp), resolver.clone()));
        tasks.spawn(serve_tcp(tcp, resolver));
        Ok(Self { tasks, _rules: None })
    }

    /// Whether the UDP and TCP sockets are both still served.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.tasks.len() == 2
    }
}

struct Resolver {
    names: Arc<dyn Names>,
    namespace: PathBuf,
    cache: Mutex<Cache>,
}

async fn serve_udp(socket: Arc<UdpSocket>, resolver: Arc<Resolver>) {
    let mut buffer = vec![0; 4096];
    let quota = Quota::default();
    let mut work = JoinSet::new();
    loop {
        while work.try_join_next().is_some() {}
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
        if !resolver.names.serves(client.ip()) {
            continue;
        }
        let query = buffer[..length].to_vec();
        // Local names are answered inline. Only a forwarded query needs its own task.
        match resolver.answer_locally(&query, false) {
            Local::Answer(answer) => drop(socket.send_to(&answer, client).await),
            Local::Ignore => {}
            Local::Forward(question, partial) => {
                let Some(permit) = quota.admit(client.ip()) else {
                    let answer = zone::respond_plainly(&query, &question, Code::ServerFailure, &[], false);
                    let _ = socket.send_to(&answer, client).await;
                    continue;
                };
                let socket = socket.clone();
                let resolver = resolver.clone();
                work.spawn(async move {
                    let answer = resolver.complete(&query, &question, partial, false).await;
                    let _ = socket.send_to(&answer, client).await;
                    drop(permit);
                });
            }
        }
    }
}

async fn serve_tcp(listener: TcpListener, resolver: Arc<Resolver>) {
    let quota = Quota::default();
    let mut work = JoinSet::new();
    loop {
        while work.try_join_next().is_some() {}
        let Ok((client, peer)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(10)).await;
            continue;
        };
        if resolver.names.serves(peer.ip())
            && let Some(permit) = quota.admit(peer.ip())
        {
            let resolver = resolver.clone();
            work.spawn(async move {
                // The error is ignored, because even a normal close by the client ends `serve_client` with an error.
                let _ = serve_client(client, &resolver).await;
                drop(permit);
            });
        }
    }
}

async fn serve_client(mut client: TcpStream, resolver: &Resolver) -> io::Result<()> {
    loop {
        let length = tokio::time::timeout(TCP_IDLE, client.read_u16()).await??;
        let mut query = vec![0; usize::from(length)];
        tokio::time::timeout(TCP_IDLE, client.read_exact(&mut query)).await??;
        let answer = match resolver.answer_locally(&query, true) {
            Local::Answer(answer) => answer,
            Local::Ignore => return Ok(()),
            Local::Forward(question, partial) => resolver.complete(&query, &question, partial, true).await,
        };
        let mut out = (answer.len() as u16).to_be_bytes().to_vec();
        out.extend(answer);
        tokio::time::timeout(TCP_IDLE, client.write_all(&out)).await??;
    }
}

enum Local {
    Answer(Vec<u8>),
    /// The query is forwarded upstream. If the name is in our zone but is an alias for a name outside it, the `Answer`
    /// holds the chain of aliases so far.
    Forward(Question, Option<Answer>),
    Ignore,
}

impl Resolver {
    fn answer_locally(&self, query: &[u8], tcp: bool) -> Local {
        let local = self.answer_from_names(query, tcp);
        match &local {
            Local::Forward(question, None) => self.cached(query, question, tcp).map_or(local, Local::Answer),
            _ => local,
        }
    }

    fn cached(&self, query: &[u8], question: &Question, tcp: bool) -> Option<Vec<u8>> {
        self.names.cache_limit()?;
        let key = Key::of(query, question, tcp)?;
        let response = self.cache().get(&key, Instant::now())?;
        Some(key.address_to(query, response))
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn answer_from_names(&self, query: &[u8], tcp: bool) -> Local {
        let Some(question) = message::parse(query) else {
            return message::refuse(query).map_or(Local::Ignore, Local::Answer);
        };
        match self.names.zone_answer(&question.name, question.kind) {
            Some(answer) if answer.unresolved.is_some() => return Local::Forward(question, Some(answer)),
            Some(answer) => return Local::Answer(zone::respond(query, &question, &answer, tcp)),
            None => {}
        }
        let answer = |code, records: &[Vec<u8>]| {
            Local::Answer(zone::respond_plainly(query, &question, code, records, tcp))
        };
        match question.kind {
            A | AAAA => {
                let Some(addresses) = self.names.addresses(&question.name) else {
                    return Local::Forward(question, None);
                };
                // A name without an address of the wanted family exists all the same.
                let wanted = addresses.into_iter().filter(|a| a.is_ipv4() == (question.kind == A));
                let records: Vec<Vec<u8>> = wanted.map(crate::dual_stack::route::bytes).collect();
                answer(Code::Ok, &records)
            }
            PTR => {
                match message::reverse_address(&question.name).map(|address| self.names.name_of(address)) {
                    Some(Reverse::Name(name)) => answer(Code::Ok, &[message::encode_name(&name)]),
                    Some(Reverse::Nobody) => answer(Code::NoSuchName, &[]),
                    Some(Reverse::Foreign) | None => Local::Forward(question, None),
                }
            }
            _ => match self.names.addresses(&question.name) {
                Some(_) => answer(Code::Ok, &[]),
                None => Local::Forward(question, None),
            },
        }
    }

    /// Forwards the query upstream. If there is a `partial` answer, which ends in an alias, queries the target of that
    /// alias instead, because clients' stub resolvers do not follow aliases themselves.
    async fn complete(
        &self,
        query: &[u8],
        question: &Question,
        partial: Option<Answer>,
        tcp: bool,
    ) -> Vec<u8> {
        let Some(mut answer) = partial else { return self.forward(query, question, tcp).await };
        let target = answer.unresolved.take().unwrap_or_default();
        let inner = zone::query(&target, question.kind);
        if let Some(inner_question) = message::parse(&inner) {
            let mut response = self.forward(&inner, &inner_question, false).await;
            if response.get(2).is_some_and(|flags| flags & message::TRUNCATED != 0) {
                response = self.forward(&inner, &inner_question, true).await;
            }
            answer.add_addresses(&inner_question, &response);
        }
        zone::respond(query, question, &answer, tcp)
    }

    async fn forward(&self, query: &[u8], question: &Question, tcp: bool) -> Vec<u8> {
        if let Some(response) = self.cached(query, question, tcp) {
            return response;
        }
        let Some((limit, key)) = self.names.cache_limit().zip(Key::of(query, question, tcp)) else {
            return self.query_upstreams(query, question, tcp).await;
        };
        let response = self.query_upstreams(&key.query(), question, tcp).await;
        self.cache().insert(&key, &response, limit, Instant::now());
        key.address_to(query, response)
    }

    async fn query_upstreams(&self, query: &[u8], question: &Question, tcp: bool) -> Vec<u8> {
        let (mut upstreams, namespace) = match self.names.named_servers() {
            named if named.is_empty() => (self.names.upstreams(), None),
            named => (named, Some(self.namespace.as_path())),
        };
        // Do not forward to this resolver's own address.
        upstreams.retain(|server| namespace.is_none() || *server != ADDRESS.0);
        let none_left = || zone::respond_plainly(query, question, Code::ServerFailure, &[], tcp);
        if upstreams.is_empty() {
            return none_left();
        }
        let exchanges = upstreams.into_iter().map(|upstream| {
            let mut server = SocketAddr::new(upstream, 53);
            if let (SocketAddr::V6(server), None) = (&mut server, namespace) {
                server.set_scope_id(host_interface(upstream).unwrap_or(0));
            }
            let query = query.to_vec();
            let namespace = namespace.map(Path::to_owned);
            let exchange = async move {
                if tcp {
                    query_tcp(server, &query, namespace.as_deref()).await
                } else {
                    query_udp(server, &query, namespace.as_deref()).await
                }
            };
            async move { tokio::time::timeout(UPSTREAM_TIMEOUT, exchange).await.ok()?.ok() }
        });
        let exchanges = exchanges.collect();
        failover::first_answer(exchanges, self.names.head_start()).await.unwrap_or_else(none_left)
    }
}

/// Returns the index of the interface through which the host reaches a link-local server. The index changes when a
/// network card is plugged in again.
fn host_interface(server: IpAddr) -> Option<u32> {
    if !files::needs_zone(server) {
        return None;
    }
    let host = std::fs::read_to_string("/etc/resolv.conf").ok()?;
    let zone = files::zone_of(&host, server)?;
    let socket = std::os::unix::net::UnixDatagram::unbound().ok()?;
    rustix::net::netdevice::name_to_index(&socket, zone).ok().or_else(|| zone.parse().ok())
}

/// Queries a server over UDP. Each query has its own socket, so that its port is as hard to guess as its id.
async fn query_udp(server: SocketAddr, query: &[u8], namespace: Option<&Path>) -> io::Result<Vec<u8>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = open_in(namespace, || std::net::UdpSocket::bind((any, 0)))?;
    socket.set_nonblocking(true)?;
    let socket = UdpSocket::from_std(socket)?;
    socket.connect(server).await?;
    socket.send(query).await?;
    // Allocate the buffer only once an answer has arrived.
    socket.ready(Interest::READABLE | Interest::ERROR).await?;
    let mut buffer = vec![0; 65_535];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if length >= 12 && buffer[..2] == query[..2] {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

async fn query_tcp(server: SocketAddr, query: &[u8], namespace: Option<&Path>) -> io::Result<Vec<u8>> {
    let socket =
        open_in(namespace, || if server.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() })?;
    let mut stream = socket.connect(server).await?;
    let mut out = (query.len() as u16).to_be_bytes().to_vec();
    out.extend_from_slice(query);
    stream.write_all(&out).await?;
    let length = stream.read_u16().await?;
    let mut answer = vec![0; usize::from(length)];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

/// Opens a socket in the pinned network namespace `namespace`, or in this process's namespace if that is `None`.
fn open_in<T: Send>(namespace: Option<&Path>, open: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    match namespace {
        Some(path) => netns::inside(&std::fs::File::open(path)?, open),
        None => open(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fixed;

    impl Names for Fixed {
        fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
            let all = ["10.0.0.2", "fd00::2", "10.0.0.3"].map(|a| a.parse().unwrap());
            match name {
                "web" => Some(all.to_vec()),
                "four" => Some(vec![all[0]]),
                _ => None,
            }
        }

        fn name_of(&self, address: IpAddr) -> Reverse {
            if address == IpAddr::from([10, 0, 0, 2]) {
                Reverse::Name("web.net".into())
            } else {
                Reverse::Nobody
            }
        }

        fn upstreams(&self) -> Vec<IpAddr> {
            Vec::new()
        }
    }

    #[tokio::test]
    async fn names_are_answered_over_both_transports() {
        let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let udp_at = udp.local_addr().unwrap();
        let tcp_at = tcp.local_addr().unwrap();
        let server = DnsServer::serve(udp, tcp, Arc::new(Fixed), Path::new("")).unwrap();
        let ask =
            async |name: &str, kind| query_udp(udp_at, &message::query(name, kind), None).await.unwrap();
        assert!(ask("WEB", A).await.ends_with(&[0, 4, 10, 0, 0, 3]));
        assert!(
            ask("web", AAAA).await.ends_with(&[0, 16, 0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2])
        );
        let none = ask("four", AAAA).await;
        assert_eq!((none[3] & 15, none[7]), (0, 0), "the name exists, without such an address");
        assert_eq!(ask("elsewhere.example", A).await[3] & 15, Code::ServerFailure as u8);
        assert!(ask("2.0.0.10.in-addr.arpa", PTR).await.ends_with(b"\x03web\x03net\0"));
        assert_eq!(ask("9.0.0.10.in-addr.arpa", PTR).await[3] & 15, Code::NoSuchName as u8);
        let answer = query_tcp(tcp_at, &message::query("web", A), None).await.unwrap();
        assert!(answer.ends_with(&[0, 4, 10, 0, 0, 3]));
        assert!(server.is_serving());
    }
}
