//! `nc`, with the options of OpenBSD's version. It probes ports, or connects standard input and output to one
//! connection.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::net::{SendFlags, Shutdown};

const LOOKUP_LIMIT: Duration = Duration::from_secs(30);

/// Connect or listen, and copy standard input and output
#[derive(Debug, Parser)]
#[command(name = "nc", args_override_self = true)]
struct Call {
    /// Only test whether the port is open
    #[arg(short, conflicts_with_all = ["listen", "udp"])]
    zero: bool,
    /// Report connections and failures
    #[arg(short)]
    verbose: bool,
    /// Connection and idle timeout
    #[arg(short, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    wait: Option<u32>,
    /// Quit this many seconds after the input ends; implies -N
    #[arg(short, value_name = "SECONDS")]
    quit: Option<u32>,
    /// Shut down the sending side at the end of the input
    #[arg(short = 'N')]
    shutdown: bool,
    /// Do not read standard input
    #[arg(short)]
    detached: bool,
    /// Listen for a TCP or unix connection
    #[arg(short, conflicts_with = "udp")]
    listen: bool,
    /// Listen again when a connection has ended
    #[arg(short, requires = "listen")]
    keep_listening: bool,
    /// The port to listen on
    #[arg(short = 'p', value_name = "PORT", requires = "listen")]
    local_port: Option<String>,
    /// Use UDP
    #[arg(short)]
    udp: bool,
    /// Use a unix socket
    #[arg(short = 'U', conflicts_with = "udp")]
    unix: bool,
    /// Accept only numeric addresses; do not resolve host names
    #[arg(short)]
    numeric: bool,
    /// Use IPv4 only
    #[arg(short = '4')]
    ipv4: bool,
    /// Use IPv6 only
    #[arg(short = '6')]
    ipv6: bool,
    /// HOST and one or more PORT or FIRST-LAST; with -l, [ADDRESS] PORT; with -U, PATH
    operands: Vec<String>,
}

/// Connects to the first address of `host` that passes `is_usable` and responds within `limit`.
///
/// # Errors
/// Fails if the host has no usable address, or if the last address refuses the connection.
pub fn dial(
    host: &str,
    port: u16,
    is_udp: bool,
    limit: Option<Duration>,
    is_usable: impl Fn(&IpAddr) -> bool,
) -> io::Result<OwnedFd> {
    let connect = |address: SocketAddr| -> io::Result<OwnedFd> {
        if is_udp {
            let socket = UdpSocket::bind((any_address(address.is_ipv6()), 0))?;
            return socket.connect(address).map(|()| socket.into());
        }
        limit
            .map_or_else(|| TcpStream::connect(address), |it| TcpStream::connect_timeout(&address, it))
            .map(Into::into)
    };
    let mut outcome = Err(io::Error::other("it has no address of that family"));
    for address in hostos_names::lookup(host, Instant::now() + limit.unwrap_or(LOOKUP_LIMIT))? {
        if outcome.is_err() && is_usable(&address) {
            outcome = connect(SocketAddr::new(address, port));
        }
    }
    outcome
}

fn any_address(is_ipv6: bool) -> IpAddr {
    if is_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() }
}

pub(crate) fn nc(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let words: Vec<_> = call.operands.iter().chain(&call.local_port).map(String::as_str).collect();
    let outcome = match (call.unix, call.listen, &words[..]) {
        (true, false, [path]) => {
            UnixStream::connect(path).and_then(|stream| call.copy(&stream.into())).map(|()| true)
        }
        (true, true, [path]) => {
            UnixListener::bind(path).and_then(|it| call.serve(|| Ok(it.accept()?.0.into())))
        }
        (false, true, [port]) => call.listen(&any_address(call.ipv6).to_string(), port),
        (false, true, [host, port]) => call.listen(host, port),
        (false, false, [host, ports @ ..]) if !ports.is_empty() => call.connect(host, ports),
        _ => Err(io::Error::other("name a host and a port; see nc --help")),
    };
    match outcome {
        Ok(has_connected) => ExitCode::from(u8::from(!has_connected)),
        Err(error) => crate::failed("nc", &error.to_string()),
    }
}

fn port(text: &str) -> io::Result<u16> {
    text.parse().map_err(|_| io::Error::other(format!("`{text}` is not a valid port number")))
}

impl Call {
    /// Connects to the ports in `ranges`, and returns whether any port was open.
    fn connect(&self, host: &str, ranges: &[&str]) -> io::Result<bool> {
        if self.numeric && host.parse::<IpAddr>().is_err() {
            return Err(io::Error::other(format!("`{host}` is not an address, which -n requires")));
        }
        let mut has_connected = false;
        let protocol = if self.udp { "udp" } else { "tcp" };
        for range in ranges {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            for port in port(first)?..=port(last)? {
                match dial(host, port, self.udp, self.limit(), |address| self.is_usable(address)) {
                    Ok(socket) => {
                        self.report(&format!("Connection to {host} {port} port [{protocol}/*] succeeded!"));
                        has_connected = true;
                        self.copy(&socket)?;
                    }
                    Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(error),
                    Err(error) => self
                        .report(&format!("nc: connect to {host} port {port} ({protocol}) failed: {error}")),
                }
            }
        }
        Ok(has_connected)
    }

    fn listen(&self, host: &str, number: &str) -> io::Result<bool> {
        let address = hostos_names::lookup(host, Instant::now() + LOOKUP_LIMIT)?
            .into_iter()
            .find(|it| self.is_usable(it));
        let address =
            address.ok_or_else(|| io::Error::other(format!("{host} has no address of that family")))?;
        let listener = TcpListener::bind((address, port(number)?))?;
        self.report(&format!("Listening on {address} {}", listener.local_addr()?.port()));
        self.serve(|| Ok(listener.accept()?.0.into()))
    }

    fn serve(&self, accept: impl Fn() -> io::Result<OwnedFd>) -> io::Result<bool> {
        loop {
            self.copy(&accept()?)?;
            if !self.keep_listening {
                return Ok(true);
            }
        }
    }

    /// Copies in both directions until the peer has finished. Sending never blocks receiving.
    fn copy(&self, socket: &OwnedFd) -> io::Result<()> {
        let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
        let mut buffer = vec![0_u8; 16 * 1024];
        let mut unsent = Vec::new();
        let mut reads = !self.detached;
        let mut receives = !self.zero;
        let mut deadline = None::<Instant>;
        while receives || !unsent.is_empty() {
            let mut events = PollFlags::empty();
            events.set(PollFlags::POLLIN, receives);
            events.set(PollFlags::POLLOUT, !unsent.is_empty());
            let mut watched = vec![PollFd::new(socket.as_fd(), events)];
            watched
                .extend((reads && unsent.is_empty()).then(|| PollFd::new(input.as_fd(), PollFlags::POLLIN)));
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            let limit = left.into_iter().chain(self.limit()).min();
            let limit =
                limit.map_or(PollTimeout::NONE, |it| PollTimeout::try_from(it).unwrap_or(PollTimeout::MAX));
            if poll(&mut watched, limit)? == 0 || left.is_some_and(|left| left.is_zero()) {
                break;
            }
            let has_input = watched.get(1).and_then(PollFd::any).unwrap_or(false);
            let has_data =
                watched[0].revents().is_some_and(|it| !it.difference(PollFlags::POLLOUT).is_empty());
            if has_input {
                let length = input.read(&mut buffer)?;
                unsent.extend_from_slice(&buffer[..length]);
                reads = length > 0;
                if !reads && (self.shutdown || self.quit.is_some()) {
                    let _ = rustix::net::shutdown(socket, Shutdown::Write);
                    deadline = self.quit.map(|seconds| Instant::now() + Duration::from_secs(seconds.into()));
                }
            }
            if !unsent.is_empty() {
                match rustix::net::send(socket, &unsent, SendFlags::DONTWAIT | SendFlags::NOSIGNAL) {
                    Ok(length) => drop(unsent.drain(..length)),
                    Err(rustix::io::Errno::AGAIN) => {}
                    Err(_) => {
                        reads = false;
                        unsent = Vec::new();
                    }
                }
            }
            if has_data && receives {
                // A connection reset is treated as a normal close.
                let length = rustix::io::read(socket, &mut buffer[..]).unwrap_or(0);
                io::stdout().write_all(&buffer[..length]).and_then(|()| io::stdout().flush())?;
                receives = length > 0;
            }
        }
        Ok(())
    }

    fn limit(&self) -> Option<Duration> {
        self.wait.map(|seconds| Duration::from_secs(seconds.into()))
    }

    fn is_usable(&self, address: &IpAddr) -> bool {
        if address.is_ipv4() { !self.ipv6 } else { !self.ipv4 }
    }

    fn report(&self, line: &str) {
        if self.verbose {
            eprintln!("{line}");
        }
    }
}
