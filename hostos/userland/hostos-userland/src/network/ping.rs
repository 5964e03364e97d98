//! `ping`: sends echo requests over the kernel's unprivileged ICMP sockets.

use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};

/// Test whether a host is reachable
#[derive(Debug, Parser)]
#[command(name = "ping", disable_version_flag = true)]
struct Call {
    /// Stop after COUNT requests
    #[arg(short = 'c', value_name = "COUNT")]
    count: Option<u64>,
    /// Seconds between two requests
    #[arg(short = 'i', value_name = "SECONDS", default_value_t = 1.0)]
    interval: f64,
    /// Seconds to wait for an answer
    #[arg(short = 'W', value_name = "SECONDS", default_value_t = 10.0)]
    timeout: f64,
    /// Stop after this many seconds
    #[arg(short = 'w', value_name = "SECONDS")]
    deadline: Option<f64>,
    /// Bytes of data in a request
    #[arg(short = 's', value_name = "BYTES", default_value_t = 56)]
    size: u16,
    /// Print only the summary
    #[arg(short = 'q')]
    quiet: bool,
    /// Print numeric addresses (always on)
    #[arg(short = 'n', hide = true)]
    _numeric: bool,
    /// IPv4 only
    #[arg(short = '4', conflicts_with = "sixth")]
    fourth: bool,
    /// IPv6 only
    #[arg(short = '6')]
    sixth: bool,
    /// Name or address
    host: String,
}

/// The size of the ICMP header in bytes.
const HEADER: usize = 8;

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let seconds = |value: f64| Duration::try_from_secs_f64(value).ok();
    let (Some(interval), Some(timeout)) = (seconds(call.interval), seconds(call.timeout)) else {
        return trouble(&call.host, &"times are seconds from 0");
    };
    let found = match hostos_names::lookup(&call.host, Instant::now() + Duration::from_secs(15)) {
        Ok(found) => found,
        Err(error) => return trouble(&call.host, &error),
    };
    let wanted = |address: &&IpAddr| !(call.fourth && address.is_ipv6() || call.sixth && address.is_ipv4());
    let Some(address) = found.iter().find(wanted).copied() else {
        return trouble(&call.host, &"it has no address of this family");
    };
    let socket = match open(address) {
        Ok(socket) => socket,
        Err(error) => return trouble(&call.host, &error),
    };
    println!("PING {} ({address}) {} bytes of data.", call.host, call.size);
    let mut run = Run { call: &call, address, socket, times: Vec::new(), sent: 0, begun: Instant::now() };
    let end = call.deadline.and_then(seconds).map(|limit| run.begun + limit);
    let is_over = |now: Instant| end.is_some_and(|end| now >= end);
    while call.count.is_none_or(|count| run.sent < count) && !is_over(Instant::now()) {
        let next = Instant::now() + interval;
        if let Err(error) = run.once(timeout) {
            eprintln!("ping: {address}: {error}");
        }
        if call.count.is_none_or(|count| run.sent < count) {
            let until = end.map_or(next, |end| end.min(next));
            std::thread::sleep(until.saturating_duration_since(Instant::now()));
        }
    }
    run.summary()
}

fn trouble(host: &str, problem: &dyn std::fmt::Display) -> ExitCode {
    eprintln!("ping: {host}: {problem}");
    ExitCode::from(2)
}

/// Opens an ICMP socket, which is used like a UDP socket.
fn open(address: IpAddr) -> io::Result<UdpSocket> {
    let (family, protocol) = match address {
        IpAddr::V4(_) => (AddressFamily::Inet, SockProtocol::Icmp),
        IpAddr::V6(_) => (AddressFamily::Inet6, SockProtocol::IcmpV6),
    };
    let fd = socket(family, SockType::Datagram, SockFlag::SOCK_CLOEXEC, protocol)?;
    let socket = UdpSocket::from(fd);
    socket.connect((address, 0))?;
    Ok(socket)
}

struct Run<'a> {
    call: &'a Call,
    address: IpAddr,
    socket: UdpSocket,
    /// The round-trip time of each reply, in milliseconds.
    times: Vec<f64>,
    sent: u64,
    begun: Instant,
}

impl Run<'_> {
    /// Sends one echo request and waits for the reply.
    fn once(&mut self, timeout: Duration) -> io::Result<()> {
        self.sent += 1;
        // The kernel fills in checksum and identifier.
        let kind = if self.address.is_ipv4() { 8 } else { 128 };
        let number = u16::try_from(self.sent % 65_536).unwrap_or(0);
        let mut packet = vec![kind, 0, 0, 0, 0, 0];
        packet.extend(number.to_be_bytes());
        packet.resize(HEADER + usize::from(self.call.size), 0x42);
        let sent = Instant::now();
        self.socket.send(&packet)?;
        let mut buffer = vec![0; packet.len() + 1];
        loop {
            let left = timeout.saturating_sub(sent.elapsed());
            if left.is_zero() {
                return Ok(());
            }
            self.socket.set_read_timeout(Some(left))?;
            let length = match self.socket.recv(&mut buffer) {
                Ok(length) => length,
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                    return Ok(());
                }
                Err(error) => return Err(error),
            };
            let time = sent.elapsed().as_secs_f64() * 1000.0;
            if buffer[..length].get(6..HEADER) == Some(&number.to_be_bytes()) {
                if !self.call.quiet {
                    println!(
                        "{length} bytes from {}: icmp_seq={} time={time:.3} ms",
                        self.address, self.sent
                    );
                }
                self.times.push(time);
                return Ok(());
            }
        }
    }

    fn summary(&self) -> ExitCode {
        let received = self.times.len() as u64;
        let lost = ((self.sent - received) * 100).checked_div(self.sent).unwrap_or(0);
        println!("\n--- {} ping statistics ---", self.call.host);
        println!(
            "{} packets transmitted, {received} received, {lost}% packet loss, time {}ms",
            self.sent,
            self.begun.elapsed().as_millis()
        );
        if self.times.is_empty() {
            return ExitCode::FAILURE;
        }
        let count = self.times.len() as f64;
        let average = self.times.iter().sum::<f64>() / count;
        let square = self.times.iter().map(|time| (time - average).powi(2)).sum::<f64>() / count;
        let min = self.times.iter().copied().fold(f64::INFINITY, f64::min);
        let max = self.times.iter().copied().fold(0.0, f64::max);
        println!("rtt min/avg/max/mdev = {min:.3}/{average:.3}/{max:.3}/{:.3} ms", square.sqrt());
        ExitCode::SUCCESS
    }
}
