//! Connects to systemd through its private socket, or else through the message bus. The private socket exists even
//! without a bus, but only the user that systemd runs as may use it. Each connection lasts for one operation, because
//! systemd sends signals to every client of that socket, and unread signals would pile up.
//!
//! We encode the D-Bus messages ourselves, because only ten methods are called, with strings, lists and flags as
//! arguments. zbus would add ten crates, and enable features of syn and serde that force a rebuild of the whole
//! workspace.

use std::collections::VecDeque;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::wire::{ANSWER, Argument, Callee, ERROR, Malformed, Message, SIGNAL, call};
use crate::ManagerError;

const ANSWER_LIMIT: Duration = Duration::from_secs(30);
const CONNECT_LIMIT: Duration = Duration::from_secs(10);
pub(super) const SYSTEMD: Callee<'_> = Callee {
    destination: "org.freedesktop.systemd1",
    path: "/org/freedesktop/systemd1",
    interface: "org.freedesktop.systemd1.Manager",
};
const BUS: Callee<'_> = Callee {
    destination: "org.freedesktop.DBus",
    path: "/org/freedesktop/DBus",
    interface: "org.freedesktop.DBus",
};
/// The handshake, which authenticates with the socket's peer credentials. All its lines are sent in one write, because
/// no line depends on the reply to an earlier line.
const HANDSHAKE: &[u8] = b"\0AUTH EXTERNAL\r\nDATA\r\nBEGIN\r\n";
/// The start of the last line of a successful handshake reply.
const WELCOME: &str = "OK ";

/// An error in a call to systemd.
#[derive(Debug)]
pub(super) enum CallError {
    /// systemd knows no unit of that name.
    NoSuchUnit(String),
    /// systemd rejected the call for another reason, with this message.
    Refused(String),
    /// systemd was unreachable, or its reply was invalid.
    Other(ManagerError),
}

impl CallError {
    /// Converts an error reply from systemd into success, and keeps all other errors. Use it for operations that can be
    /// skipped if systemd rejects them.
    pub(super) fn unless_refused(self) -> Result<(), Self> {
        match self {
            Self::NoSuchUnit(_) | Self::Refused(_) => Ok(()),
            Self::Other(_) => Err(self),
        }
    }
}

impl From<CallError> for ManagerError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::NoSuchUnit(reason) | CallError::Refused(reason) => Self::Refused(reason),
            CallError::Other(error) => error,
        }
    }
}

impl From<Malformed> for CallError {
    fn from(error: Malformed) -> Self {
        Self::Other(ManagerError::Protocol(error.to_string()))
    }
}

/// Where a systemd can be reached.
#[derive(Clone, Debug)]
pub(super) struct Sockets {
    private: Option<PathBuf>,
    bus: Option<PathBuf>,
}

impl Sockets {
    /// Returns the sockets of the system's systemd.
    pub(super) fn of_system() -> Self {
        let bus = bus_socket("DBUS_SYSTEM_BUS_ADDRESS").unwrap_or("/run/dbus/system_bus_socket".into());
        Self { private: Some("/run/systemd/private".into()), bus: Some(bus) }
    }

    /// Returns the sockets of the current user's systemd.
    pub(super) fn of_user() -> Self {
        let directory = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).unwrap_or_else(|| {
            let user = std::fs::metadata("/proc/self").map_or(0, |own| own.uid());
            format!("/run/user/{user}").into()
        });
        let bus = bus_socket("DBUS_SESSION_BUS_ADDRESS").unwrap_or_else(|| directory.join("bus"));
        Self { private: Some(directory.join("systemd/private")), bus: Some(bus) }
    }

    /// Uses only the message bus at `socket`.
    pub(super) fn bus(socket: &Path) -> Self {
        Self { private: None, bus: Some(socket.to_owned()) }
    }

    /// Connects to systemd.
    pub(super) async fn open(&self) -> Result<Connection, CallError> {
        let opened = tokio::time::timeout(CONNECT_LIMIT, self.connect()).await;
        opened.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(|source| {
            let ways = [&self.private, &self.bus].into_iter().flatten();
            let ways: Vec<String> = ways.map(|way| way.display().to_string()).collect();
            CallError::Other(ManagerError::Unreachable { at: ways.join(" or "), source })
        })
    }

    async fn connect(&self) -> io::Result<Connection> {
        let private = match &self.private {
            Some(socket) => Connection::open(socket).await,
            None => Err(io::ErrorKind::NotFound.into()),
        };
        match (private, &self.bus) {
            (Ok(connection), _) => Ok(connection),
            (Err(error), None) => Err(error),
            (Err(_), Some(socket)) => {
                let mut connection = Connection::open(socket).await?;
                connection.over_bus = true;
                connection
                    .call_method(BUS, "Hello", &[])
                    .await
                    .map_err(|error| io::Error::other(format!("{error:?}")))?;
                Ok(connection)
            }
        }
    }
}

/// Returns the bus socket that an environment variable names. Only Unix sockets are supported.
fn bus_socket(variable: &str) -> Option<PathBuf> {
    let addresses = std::env::var(variable).ok()?;
    let mut paths = addresses.split(';').filter_map(|address| address.strip_prefix("unix:path="));
    paths.next().map(|path| path.split(',').next().unwrap_or(path).into())
}

/// A connection to a systemd, or to the bus that it is on.
pub(super) struct Connection {
    socket: PathBuf,
    stream: UnixStream,
    over_bus: bool,
    serial: u32,
    /// Received bytes that have not been parsed yet.
    received: Vec<u8>,
    /// Signals that arrived while a call was waiting for its reply.
    signals: VecDeque<Message>,
    listens: bool,
}

impl Connection {
    async fn open(socket: &Path) -> io::Result<Self> {
        let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", socket.display()));
        let mut connection = Self {
            socket: socket.to_owned(),
            stream: UnixStream::connect(socket).await.map_err(named)?,
            over_bus: false,
            serial: 0,
            received: Vec::new(),
            signals: VecDeque::new(),
            listens: false,
        };
        connection.stream.write_all(HANDSHAKE).await?;
        loop {
            let line = connection.line().await?;
            if line.starts_with(WELCOME) {
                return Ok(connection);
            }
            // `DATA` is the server's challenge, which the handshake has already answered. Any other line is a
            // rejection.
            if line.trim() != "DATA" {
                let refused = format!("{}: it does not take this user: {}", socket.display(), line.trim());
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, refused));
            }
        }
    }

    async fn line(&mut self) -> io::Result<String> {
        loop {
            if let Some(end) = self.received.windows(2).position(|two| two == b"\r\n") {
                let line: Vec<u8> = self.received.drain(..end + 2).collect();
                return Ok(String::from_utf8_lossy(&line).into_owned());
            }
            self.receive().await?;
        }
    }

    /// Calls a method of systemd's manager.
    pub(super) async fn call(
        &mut self,
        method: &str,
        arguments: &[Argument<'_>],
    ) -> Result<Message, CallError> {
        self.call_method(SYSTEMD, method, arguments).await
    }

    /// Reads a property of a unit, by the path of its object.
    pub(super) async fn property(
        &mut self,
        path: &str,
        interface: &str,
        name: &str,
    ) -> Result<Message, CallError> {
        let unit = Callee { path, interface: "org.freedesktop.DBus.Properties", ..SYSTEMD };
        self.call_method(unit, "Get", &[Argument::Text(interface), Argument::Text(name)]).await
    }

    /// Subscribes to signals, which are queued until they are read.
    pub(super) async fn listen(&mut self) -> Result<(), CallError> {
        self.listens = true;
        if !self.over_bus {
            return Ok(());
        }
        let rule =
            format!("type='signal',sender='{}',path_namespace='{}'", SYSTEMD.destination, SYSTEMD.path);
        self.call_method(BUS, "AddMatch", &[Argument::Text(&rule)]).await?;
        // systemd sends no signals to the bus until a client subscribes.
        self.call("Subscribe", &[]).await.map(drop)
    }

    /// Waits for the next signal. Cancel safe.
    pub(super) async fn signal(&mut self) -> Result<Message, CallError> {
        loop {
            if let Some(signal) = self.signals.pop_front() {
                return Ok(signal);
            }
            let message = self.message().await?;
            self.keep(message);
        }
    }

    fn keep(&mut self, message: Message) {
        if self.listens && message.kind == SIGNAL {
            self.signals.push_back(message);
        }
    }

    async fn call_method(
        &mut self,
        callee: Callee<'_>,
        method: &str,
        arguments: &[Argument<'_>],
    ) -> Result<Message, CallError> {
        self.serial += 1;
        let bytes = call(self.serial, callee, method, arguments);
        let answered = async {
            self.stream.write_all(&bytes).await.map_err(|error| self.broken(error))?;
            loop {
                let message = self.message().await?;
                if message.answers == self.serial && matches!(message.kind, ANSWER | ERROR) {
                    return Ok(message);
                }
                self.keep(message);
            }
        };
        let answer = tokio::time::timeout(ANSWER_LIMIT, answered).await;
        let answer = answer
            .unwrap_or_else(|_| Err(CallError::Other(ManagerError::Timeout { what: method.to_owned() })))?;
        if answer.kind == ANSWER { Ok(answer) } else { Err(call_error(method, &answer)) }
    }

    async fn message(&mut self) -> Result<Message, CallError> {
        loop {
            if let Some((message, length)) = Message::parse(&self.received)? {
                self.received.drain(..length);
                return Ok(message);
            }
            self.receive().await.map_err(|error| self.broken(error))?;
        }
    }

    async fn receive(&mut self) -> io::Result<()> {
        match self.stream.read_buf(&mut self.received).await? {
            0 => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "it hung up")),
            _ => Ok(()),
        }
    }

    fn broken(&self, source: io::Error) -> CallError {
        CallError::Other(ManagerError::Unreachable { at: self.socket.display().to_string(), source })
    }
}

/// Converts a D-Bus error message to a [`CallError`].
fn call_error(method: &str, error: &Message) -> CallError {
    let text = error.reader("s").and_then(|mut reader| reader.text()).unwrap_or_else(|_| error.error.clone());
    let reason = format!("{method}: {}", text.trim_end_matches('.'));
    match error.error.strip_prefix("org.freedesktop.").unwrap_or_default() {
        "systemd1.NoSuchUnit" => CallError::NoSuchUnit(reason),
        "DBus.Error.AccessDenied" | "DBus.Error.InteractiveAuthorizationRequired" => CallError::Refused(
            format!("{reason}; run fleetd as root, or set systemd_user for the systemd of its user"),
        ),
        "DBus.Error.ServiceUnknown" | "DBus.Error.NameHasNoOwner" | "DBus.Error.NoReply" => {
            let source = io::Error::other(reason);
            CallError::Other(ManagerError::Unreachable { at: SYSTEMD.destination.to_owned(), source })
        }
        _ => CallError::Refused(reason),
    }
}
