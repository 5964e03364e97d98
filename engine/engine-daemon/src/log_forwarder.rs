//! The log forwarder, a process that sends a container's output to journald or a syslog server. Each run of a container
//! gets its own forwarder.
//!
//! The forwarder follows the files that the shim writes for `docker logs`. These files act as a buffer, so the
//! container never waits for a server and the shim is the same for every driver. Like the shim, the forwarder outlives
//! the engine.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use engine_core::log_driver::{Address, Destination, JOURNAL_SOCKET};
use engine_core::record::Record;
use engine_core::timestamp::Nanos;
use engine_data::log_watch::LogWatch;
use engine_data::logfile::{Entry, Follower, parse_line};
use engine_shim::spec::{Cgroup, Log, Spec};
use engine_shim::sys;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The command-line argument that makes the engine's program run as a log forwarder. A program that gets this as its
/// first argument must call [`run`].
pub const ARGUMENT: &str = "forward-log";
const READY: &str = "ready";
/// The least time between two reads of the log.
const READ_INTERVAL: Duration = Duration::from_millis(25);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for connecting to a server. After the container has exited, it also applies to sending a line.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time for which the forwarder keeps sending lines after the container has exited, in multiples of
/// [`TIMEOUT`].
const ROUNDS_AFTER_END: u32 = 30;

/// The time when the shim exited. Log lines with a later timestamp belong to the container's next run, and are not
/// forwarded.
static ENDED: OnceLock<Nanos> = OnceLock::new();
static SENT: AtomicU64 = AtomicU64::new(0);

#[derive(Serialize, Deserialize)]
struct Job {
    container: String,
    destination: Destination,
    path: PathBuf,
    files: u32,
    pid: i32,
    cgroup: Cgroup,
}

/// Starts the log forwarder for a container if its log driver needs one. `pid` is the container's prepared process.
pub(crate) async fn start(record: &Record, spec: &Spec, pid: i32) -> io::Result<()> {
    let Log::JsonFile { path, max_file, .. } = &spec.log else { return Ok(()) };
    let destination = Destination::of(record, &engine_host::host::name()).map_err(io::Error::other)?;
    let Some(destination) = destination else { return Ok(()) };
    if record.host.log_config.kind == "journald" && !Path::new(JOURNAL_SOCKET).exists() {
        return Err(io::Error::other("journald is not enabled on this host"));
    }
    let container = record.name.clone();
    let cgroup = spec.cgroup.clone();
    let job = Job { container, destination, path: path.clone(), files: *max_file, pid, cgroup };
    let mut command = tokio::process::Command::new("/proc/self/exe");
    command.arg0("engined").arg(ARGUMENT).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn()?;
    let (mut input, mut output) = child.stdin.take().zip(child.stdout.take()).expect("both are piped");
    // Reap the forwarder when it exits.
    tokio::spawn(async move { drop(child.wait().await) });
    let mut answer = String::new();
    let exchange = async {
        input.write_all(&serde_json::to_vec(&job)?).await?;
        drop(input);
        output.read_to_string(&mut answer).await
    };
    tokio::time::timeout(3 * TIMEOUT, exchange).await??;
    if answer == READY { Ok(()) } else { Err(io::Error::other(format!("the forwarder failed: {answer}"))) }
}

/// Runs the forwarder process, which reads its job from stdin and answers on stdout.
pub fn run() -> ExitCode {
    let prepared = prepare();
    let answer = prepared.as_ref().map_or_else(ToString::to_string, |_| READY.to_owned());
    // The write fails if the engine is gone. The shim then gives up, and this process exits after it.
    let _ = io::stdout().write_all(answer.as_bytes()).and_then(|()| io::stdout().flush());
    let Ok((job, log, shim)) = prepared else { return ExitCode::FAILURE };
    // Closes the pipe, which ends the answer.
    let _ = sys::dup_to(sys::standard(0), 1);
    engine_shim::status::leave_service(&job.cgroup);
    let container = job.container.clone();
    let (watch, waker) = LogWatch::new(&job.path);
    std::thread::spawn(move || {
        while !is_readable(&shim, -1) {}
        let _ = ENDED.set(sys::now());
        waker.wake();
        for _ in 0..ROUNDS_AFTER_END {
            let before = SENT.load(Ordering::Relaxed);
            std::thread::sleep(TIMEOUT);
            if SENT.load(Ordering::Relaxed) == before {
                break;
            }
        }
        warn(&container, "its last lines were not sent to the log server; `docker logs` has them");
        std::process::exit(1);
    });
    match forward(&job, log, watch) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            warn(&job.container, &format!("could not read {}: {error}", job.path.display()));
            ExitCode::FAILURE
        }
    }
}

/// Returns the job, the log positioned at its current end, and a descriptor that becomes readable when the shim exits.
fn prepare() -> io::Result<(Job, LogFile, OwnedFd)> {
    sys::set_process_name(c"engine-log");
    sys::setsid();
    for signal in [libc::SIGPIPE, libc::SIGHUP, libc::SIGINT, libc::SIGTERM] {
        sys::ignore_signal(signal);
    }
    let job: Job = serde_json::from_slice(io::read_to_string(io::stdin())?.as_bytes())?;
    let status = std::fs::read_to_string(format!("/proc/{}/status", job.pid))?;
    let parent = status.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok());
    let shim = sys::pidfd_open(parent.ok_or(io::ErrorKind::InvalidData)?)?;
    let file = File::open(&job.path)?;
    let log = LogFile::open(&file, file.metadata()?.len())?;
    Ok((job, log, shim))
}

fn forward(job: &Job, mut log: LogFile, mut watch: LogWatch) -> io::Result<()> {
    let mut entry = Entry::default();
    let mut connection = None;
    loop {
        // Check for an exit or a rotation before reading, so that no line written before either event is missed.
        let ended = ENDED.get().is_some();
        let next = log.successor(job)?;
        while let Some(line) = log.lines.next_line()? {
            if !parse_line(line.trim_ascii_end(), &mut entry) {
                continue;
            }
            let time = entry.nanos();
            if ENDED.get().is_some_and(|end| time > *end) {
                return Ok(());
            }
            if let Some(message) = job.destination.message(&entry.text, entry.stderr, time, job.pid) {
                send(job, &mut connection, &message);
            }
            SENT.fetch_add(1, Ordering::Relaxed);
        }
        match next {
            Some(next) => log = next,
            None if ended => return Ok(()),
            None => watch.wait(READ_INTERVAL),
        }
    }
}

struct LogFile {
    lines: Follower,
    inode: u64,
}

impl LogFile {
    fn open(file: &File, offset: u64) -> io::Result<Self> {
        let lines = Follower::open(Path::new(&format!("/proc/self/fd/{}", file.as_raw_fd())), offset)?;
        Ok(Self { lines, inode: file.metadata()?.ino() })
    }

    /// Opens the log file that follows this file after a rotation. If this file has been deleted, opens the oldest
    /// remaining file. Returns `None` if there is no newer file.
    fn successor(&self, job: &Job) -> io::Result<Option<Self>> {
        let mut newer = None;
        // Scan from newest to oldest. Rotation moves files in the same direction, so a concurrent rotation cannot hide
        // a file.
        for number in 0..job.files {
            let suffix = if number == 0 { String::new() } else { format!(".{number}") };
            let Ok(file) = File::open(format!("{}{suffix}", job.path.display())) else { continue };
            if file.metadata()?.ino() == self.inode {
                break;
            }
            newer = Some(file);
        }
        newer.map(|file| Self::open(&file, 0)).transpose()
    }
}

/// Sends one message, retrying for as long as the server is unavailable.
fn send(job: &Job, connection: &mut Option<File>, message: &[u8]) {
    let address = job.destination.address();
    for attempt in 0_u64.. {
        // Check whether the server has closed the connection. A write after the close would succeed, but the message
        // would be lost.
        let is_open = |mut socket: &File| {
            !is_readable(socket, 0) || socket.read(&mut [0; 512]).is_ok_and(|length| length > 0)
        };
        let socket = connection.take().filter(|socket| is_open(socket)).map_or_else(|| connect(address), Ok);
        match socket.and_then(|mut socket| socket.write_all(message).map(|()| socket)) {
            Ok(socket) => return *connection = Some(socket),
            Err(error) if error.raw_os_error() == Some(libc::EMSGSIZE) => {
                return warn(&job.container, "a line with its fields is too long for the log server");
            }
            // Retry immediately, because the first attempt may have used a stale connection.
            Err(_) if attempt == 0 => continue,
            Err(error) if attempt == 1 => {
                warn(&job.container, &format!("could not reach the log server, trying again: {error}"));
            }
            Err(_) => {}
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

fn connect(address: &Address) -> io::Result<File> {
    let socket = match address {
        Address::Unix(path) => {
            let socket = UnixDatagram::unbound()?;
            match socket.connect(path) {
                Err(error) if error.raw_os_error() == Some(libc::EPROTOTYPE) => {
                    UnixStream::connect(path)?.into()
                }
                connected => connected.map(|()| socket.into())?,
            }
        }
        Address::Tcp(host, port) => {
            connect_any(host, *port, |server| Ok(TcpStream::connect_timeout(&server, TIMEOUT)?.into()))?
        }
        Address::Udp(host, port) => connect_any(host, *port, |server| {
            let socket = match server {
                SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?,
                SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?,
            };
            socket.connect(server).map(|()| socket.into())
        })?,
        _ => return Err(io::ErrorKind::Unsupported.into()),
    };
    Ok(File::from(socket))
}

/// Connects to any address of a server. The server's name is resolved on each call, because its address may change
/// after an outage.
fn connect_any(
    host: &str,
    port: u16,
    open: impl Fn(SocketAddr) -> io::Result<OwnedFd>,
) -> io::Result<OwnedFd> {
    let mut socket = Err(io::ErrorKind::NotFound.into());
    for ip in hostos_names::lookup(host, Instant::now() + TIMEOUT)? {
        socket = socket.or_else(|_| open(SocketAddr::new(ip, port)));
    }
    socket
}

fn is_readable(fd: &impl AsRawFd, milliseconds: i32) -> bool {
    let entry = sys::PollFd { fd: fd.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    sys::poll(&mut [entry], milliseconds).is_ok_and(|ready| ready > 0)
}

fn warn(container: &str, message: &str) {
    // The engine's stderr may be closed if the engine has exited.
    let _ = writeln!(io::stderr(), "warning: container {container}: {message}");
}
