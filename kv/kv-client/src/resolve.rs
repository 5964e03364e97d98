//! Names to addresses without getaddrinfo: literals, /etc/hosts, then DNS at the servers of /etc/resolv.conf; and where
//! services are (SRV records). UDP first, TCP for what it cuts short. No search domains, no caching.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

/// Every address of `host`, IPv4 first.
///
/// # Errors
/// When nobody knows the name.
pub async fn lookup(host: &str) -> io::Result<Vec<IpAddr>> {
    if let Ok(ip) = host.parse() {
        return Ok(vec![ip]);
    }
    let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
    let found = in_hosts(&hosts, host);
    if !found.is_empty() {
        return Ok(found);
    }
    if host.eq_ignore_ascii_case("localhost") {
        return Ok(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
    }
    let conf = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    ask(&servers(&conf), host).await
}

fn in_hosts(hosts: &str, host: &str) -> Vec<IpAddr> {
    let lines = hosts.lines().map(|line| line.split('#').next().unwrap_or_default());
    let matching = lines.filter_map(|line| {
        let mut words = line.split_whitespace();
        let ip = words.next()?.parse().ok()?;
        words.any(|name| name.eq_ignore_ascii_case(host)).then_some(ip)
    });
    let mut found: Vec<IpAddr> = matching.collect();
    found.sort_by_key(IpAddr::is_ipv6);
    found
}

fn servers(conf: &str) -> Vec<IpAddr> {
    conf.lines()
        .filter_map(|line| line.trim().strip_prefix("nameserver"))
        .filter_map(|rest| rest.trim().parse().ok())
        .collect()
}

async fn ask(servers: &[IpAddr], host: &str) -> io::Result<Vec<IpAddr>> {
    let mut found = Vec::new();
    for server in servers {
        for kind in [A, AAAA] {
            if let Ok(records) = query(*server, host, kind).await {
                found.extend(records.iter().filter_map(|data| address(data)));
            }
        }
        if !found.is_empty() {
            return Ok(found);
        }
    }
    Err(io::Error::new(
        io::ErrorKind::NotFound,
        format!("`{host}` is not in /etc/hosts and DNS knows no address"),
    ))
}

/// Where a service is, as an SRV record says.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Service {
    /// Lower ones come first.
    pub priority: u16,
    pub weight: u16,
    pub port: u16,
    pub host: String,
}

/// Where `_NAME._tcp.DOMAIN` is, by priority.
///
/// # Errors
/// When no server knows of it.
pub async fn services(name: &str, domain: &str) -> io::Result<Vec<Service>> {
    let conf = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let asked = format!("_{name}._tcp.{domain}");
    for server in servers(&conf) {
        let Ok(records) = query(server, &asked, SRV).await else { continue };
        let mut found: Vec<Service> = records.iter().filter_map(|data| service(data)).collect();
        if !found.is_empty() {
            found.sort();
            return Ok(found);
        }
    }
    Err(io::Error::new(io::ErrorKind::NotFound, format!("DNS has no SRV record {asked}")))
}

/// The client URLs of a cluster that DNS knows: those of `_etcd-client-ssl._tcp` with TLS, then those of
/// `_etcd-client._tcp`, if `insecure` allows them. `suffix` tells clusters of one domain apart; it may be empty.
///
/// # Errors
/// When no server knows any, or only such as are not allowed.
pub async fn client_urls(domain: &str, suffix: &str, insecure: bool) -> io::Result<Vec<String>> {
    let suffix = if suffix.is_empty() { String::new() } else { format!("-{suffix}") };
    let urls = |scheme, found: Vec<Service>| -> Vec<String> {
        found.iter().map(|it| format!("{scheme}://{}:{}", it.host, it.port)).collect()
    };
    let with_tls = services(&format!("etcd-client-ssl{suffix}"), domain).await;
    let without = services(&format!("etcd-client{suffix}"), domain).await;
    match (with_tls, without) {
        (Ok(found), Ok(more)) if insecure => Ok([urls("https", found), urls("http", more)].concat()),
        (Ok(found), _) => Ok(urls("https", found)),
        (Err(_), Ok(found)) if insecure => Ok(urls("http", found)),
        (Err(_), Ok(_)) => Err(io::Error::other(format!(
            "{domain} has SRV records only of members without TLS: give --insecure-discovery to use them"
        ))),
        (Err(error), Err(_)) => Err(error),
    }
}

const A: u16 = 1;
const AAAA: u16 = 28;
const SRV: u16 = 33;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The data of the records of this kind, names in it written out.
async fn query(server: IpAddr, host: &str, kind: u16) -> io::Result<Vec<Vec<u8>>> {
    let asked = async {
        let (id, packet) = by_udp(server, host, kind).await?;
        let packet = if is_cut(&packet) { by_tcp(server, &question(id, host, kind)).await? } else { packet };
        answers(&packet, id, kind).ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))
    };
    timeout(RESPONSE_TIMEOUT, asked).await?
}

async fn by_udp(server: IpAddr, host: &str, kind: u16) -> io::Result<(u16, Vec<u8>)> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(SocketAddr::new(server, 53)).await?;
    let id = socket.local_addr()?.port();
    socket.send(&question(id, host, kind)).await?;
    let mut buffer = vec![0; 1500];
    let length = socket.recv(&mut buffer).await?;
    buffer.truncate(length);
    Ok((id, buffer))
}

async fn by_tcp(server: IpAddr, question: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(SocketAddr::new(server, 53)).await?;
    let length = (question.len() as u16).to_be_bytes();
    stream.write_all(&[&length, question].concat()).await?;
    let mut packet = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut packet).await?;
    Ok(packet)
}

/// Whether an answer was too long for its packet.
fn is_cut(packet: &[u8]) -> bool {
    packet.get(2).is_some_and(|flags| flags & 2 != 0)
}

fn question(id: u16, host: &str, kind: u16) -> Vec<u8> {
    let mut packet = id.to_be_bytes().to_vec();
    packet.extend([1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in host.trim_end_matches('.').split('.') {
        let label = &label.as_bytes()[..label.len().min(63)];
        packet.push(label.len() as u8);
        packet.extend(label);
    }
    packet.push(0);
    packet.extend(kind.to_be_bytes());
    packet.extend([0, 1]);
    packet
}

/// The records of this kind in a reply to question `id`; nothing when the reply is malformed or for another question.
fn answers(packet: &[u8], id: u16, kind: u16) -> Option<Vec<Vec<u8>>> {
    if word(packet, 0)? != id || word(packet, 4)? != 1 {
        return None;
    }
    let count = word(packet, 6)?;
    let mut at = skip_name(packet, 12)? + 4;
    let mut found = Vec::new();
    for _ in 0..count {
        at = skip_name(packet, at)?;
        let (this, length) = (word(packet, at)?, usize::from(word(packet, at + 8)?));
        let data = packet.get(at + 10..at + 10 + length)?;
        if this == SRV && kind == SRV {
            // The name in it may point into the packet.
            found.push([data.get(..6)?, name(packet, at + 16)?.as_bytes()].concat());
        } else if this == kind {
            found.push(data.to_vec());
        }
        at += 10 + length;
    }
    Some(found)
}

fn word(packet: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_be_bytes(packet.get(at..at + 2)?.try_into().ok()?))
}

fn address(data: &[u8]) -> Option<IpAddr> {
    match data.len() {
        4 => Some(<[u8; 4]>::try_from(data).ok()?.into()),
        16 => Some(<[u8; 16]>::try_from(data).ok()?.into()),
        _ => None,
    }
}

fn service(data: &[u8]) -> Option<Service> {
    let host = String::from_utf8(data.get(6..)?.to_vec()).ok()?;
    Some(Service { priority: word(data, 0)?, weight: word(data, 2)?, port: word(data, 4)?, host })
}

/// The name that begins there, without a dot at its end.
fn name(packet: &[u8], mut at: usize) -> Option<String> {
    let mut labels = Vec::new();
    // A name has no more parts; pointers that lead in a circle end here too.
    for _ in 0..128 {
        match *packet.get(at)? {
            0 => return Some(labels.join(".")),
            pointer if pointer >= 0xc0 => at = usize::from(word(packet, at)? & 0x3fff),
            length => {
                let end = at + 1 + usize::from(length);
                labels.push(std::str::from_utf8(packet.get(at + 1..end)?).ok()?);
                at = end;
            }
        }
    }
    None
}

fn skip_name(packet: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *packet.get(at)? {
            0 => return Some(at + 1),
            pointer if pointer >= 0xc0 => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_file_is_read_ipv4_first() {
        let hosts = "::1 localhost kv\n# 9.9.9.9 kv\n10.0.0.1\tkv alias # note\n";
        assert_eq!(in_hosts(hosts, "KV"), ["10.0.0.1".parse::<IpAddr>().unwrap(), "::1".parse().unwrap()]);
        assert!(in_hosts(hosts, "9.9.9.9").is_empty());
    }

    #[test]
    fn an_answer_with_an_alias_is_read() {
        let mut packet = question(7, "kv.example", A);
        packet[2] = 0x81;
        packet[7] = 2;
        packet.extend([0xc0, 12, 0, 5, 0, 1, 0, 0, 0, 9, 0, 2, 0xc0, 12]);
        packet.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 10, 1, 2, 3]);
        assert_eq!(answers(&packet, 7, A).unwrap(), [[10, 1, 2, 3]]);
        assert!(answers(&packet, 8, A).is_none());
        for cut in 0..packet.len() {
            let _ = answers(&packet[..cut], 7, A);
        }
    }

    #[test]
    fn a_service_whose_name_points_into_the_packet_is_read() {
        let mut packet = question(7, "_etcd-client._tcp.kv.example", SRV);
        packet[7] = 1;
        // `kv.example` begins after the head and two labels.
        let domain = 12 + 13 + 5;
        packet.extend([0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 9, 0, 10, 0, 1, 0, 2, 9, 75, 1, b'a', 0xc0, domain]);
        let records = answers(&packet, 7, SRV).unwrap();
        let found = Service { priority: 1, weight: 2, port: 2379, host: "a.kv.example".to_owned() };
        assert_eq!(service(&records[0]), Some(found));
        for cut in 0..packet.len() {
            let _ = answers(&packet[..cut], 7, SRV);
        }
        // A name that points at itself.
        let end = packet.len();
        packet[end - 4..].copy_from_slice(&[0xc0, end as u8 - 4, 0, 0]);
        assert!(answers(&packet, 7, SRV).is_none());
    }
}
