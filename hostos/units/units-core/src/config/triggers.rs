//! The `[Timer]`, `[Path]` and `[Socket]` sections, which configure units that start other units.

use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use unit_file::{Calendar, TimeSpan, UnitKind, UnitName, parse_span};

use super::Section;
use super::exec::octal;
use super::table::directives;

/// What a timer counts from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimerBase {
    Active,
    Boot,
    Startup,
    UnitActive,
    UnitInactive,
}

directives! {
    #[derive(Clone, Debug)]
    pub(crate) struct TimerConfig;
    fn read(section, key, calendars: Vec<Calendar>, spans: Vec<(TimerBase, Duration)>);

    "Unit" => pub(crate) unit: UnitName = triggered(section, key);
    "OnCalendar" => pub(crate) calendars: Vec<Calendar> = calendars;
    "OnActiveSec OnBootSec OnStartupSec OnUnitActiveSec OnUnitInactiveSec"
        => pub(crate) spans: Vec<(TimerBase, Duration)> = spans;
    "RandomizedDelaySec" => pub(crate) random_delay: Duration = section.span(key, Duration::ZERO);
    "Persistent" => pub(crate) persistent: bool = section.flag(key, false);
    "RemainAfterElapse" => pub(crate) remain_after_elapse: bool = section.flag(key, true);
}

impl TimerConfig {
    /// Parses the `[Timer]` section.
    ///
    /// # Errors
    /// Fails if the settings make the unit impossible to start.
    pub(crate) fn parse(section: &Section<'_>) -> Result<Self, String> {
        let mut calendars = Vec::new();
        let mut spans = Vec::new();
        for assignment in section.file.assignments.iter().filter(|a| a.section == section.name) {
            let base = match assignment.key.as_str() {
                "OnCalendar" => None,
                "OnActiveSec" => Some(TimerBase::Active),
                "OnBootSec" => Some(TimerBase::Boot),
                "OnStartupSec" => Some(TimerBase::Startup),
                "OnUnitActiveSec" => Some(TimerBase::UnitActive),
                "OnUnitInactiveSec" => Some(TimerBase::UnitInactive),
                _ => continue,
            };
            let value = section.expand(&assignment.value);
            match base {
                // An empty value resets the triggers of every kind.
                _ if value.is_empty() => {
                    calendars.clear();
                    spans.clear();
                }
                None => match value.parse() {
                    Ok(calendar) => calendars.push(calendar),
                    Err(_) => section.warn(&assignment.key, &value),
                },
                Some(base) => match parse_span(&value, Duration::from_secs(1)) {
                    Some(TimeSpan::Finite(span)) => spans.push((base, span)),
                    _ => section.warn(&assignment.key, &value),
                },
            }
        }
        if calendars.is_empty() && spans.is_empty() {
            return Err("Timer unit lacks value setting. Refusing.".into());
        }
        Ok(Self::read(section, calendars, spans))
    }
}

/// Returns the unit to start, which defaults to the service of the same name.
fn triggered(section: &Section<'_>, key: &str) -> UnitName {
    section.parsed(key, |text| text.parse().ok()).unwrap_or_else(|| section.unit.with_kind(UnitKind::Service))
}

/// What a path unit waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathEvent {
    Exists,
    ExistsGlob,
    Changed,
    Modified,
    DirectoryNotEmpty,
}

directives! {
    /// The settings of a path unit.
    #[derive(Clone, Debug)]
    pub struct PathConfig;
    fn read(section, key, watches: Vec<(PathEvent, String)>);

    "Unit" => pub unit: UnitName = triggered(section, key);
    "PathExists PathExistsGlob PathChanged PathModified DirectoryNotEmpty"
        => pub watches: Vec<(PathEvent, String)> = watches;
    "MakeDirectory" => pub(crate) make_directory: bool = section.flag(key, false);
}

impl PathConfig {
    /// Parses the `[Path]` section.
    ///
    /// # Errors
    /// Fails if the settings make the unit impossible to start.
    pub(crate) fn parse(section: &Section<'_>) -> Result<Self, String> {
        let mut watches = Vec::new();
        for (key, event) in [
            ("PathExists", PathEvent::Exists),
            ("PathExistsGlob", PathEvent::ExistsGlob),
            ("PathChanged", PathEvent::Changed),
            ("PathModified", PathEvent::Modified),
            ("DirectoryNotEmpty", PathEvent::DirectoryNotEmpty),
        ] {
            watches.extend(
                section.list(key).into_iter().filter(|path| path.starts_with('/')).map(|path| (event, path)),
            );
        }
        if watches.is_empty() {
            return Err("Path unit lacks path setting. Refusing.".into());
        }
        Ok(Self::read(section, watches))
    }
}

/// An address to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// A socket in the file system.
    Path(PathBuf),
    /// `@name`: a socket of the abstract namespace.
    Abstract(String),
    /// A port on all IPv6 and IPv4 addresses, as far as the kernel supports each family.
    Port(u16),
    Inet(SocketAddr),
    /// A vsock address, `vsock:CID:PORT`. An omitted CID means any CID.
    Vsock(u32, u32),
}

/// What a socket unit opens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Listen {
    Stream(Address),
    Datagram(Address),
    SequentialPacket(Address),
    Fifo(PathBuf),
}

impl Listen {
    /// Returns the listener's path in the filesystem, if it has one.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Fifo(path)
            | Self::Stream(Address::Path(path))
            | Self::Datagram(Address::Path(path))
            | Self::SequentialPacket(Address::Path(path)) => Some(path),
            _ => None,
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => write!(f, "{}", path.display()),
            Self::Abstract(name) => write!(f, "@{name}"),
            Self::Port(port) => write!(f, "port {port}"),
            Self::Inet(address) => write!(f, "{address}"),
            Self::Vsock(libc::VMADDR_CID_ANY, port) => write!(f, "vsock::{port}"),
            Self::Vsock(cid, port) => write!(f, "vsock:{cid}:{port}"),
        }
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stream(address) | Self::Datagram(address) | Self::SequentialPacket(address) => {
                address.fmt(f)
            }
            Self::Fifo(path) => write!(f, "{}", path.display()),
        }
    }
}

/// The value of `BindIPv6Only=`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Ipv6Only {
    /// Follows the kernel's `net.ipv6.bindv6only`.
    #[default]
    Default,
    Both,
    Only,
}

directives! {
    /// The settings of a socket unit.
    #[derive(Clone, Debug)]
    pub struct SocketConfig;
    fn read(section, key, listen: Vec<Listen>);

    "Service" => pub unit: UnitName = triggered(section, key);
    "ListenStream ListenDatagram ListenSequentialPacket ListenFIFO" => pub listen: Vec<Listen> = listen;
    "Accept" => pub(crate) accept: bool = section.flag(key, false);
    "SocketMode" => pub mode: u32 = section.parsed(key, octal).unwrap_or(0o666);
    "SocketUser" => pub user: Option<String> = section.text(key);
    "SocketGroup" => pub group: Option<String> = section.text(key);
    "Backlog" => pub backlog: i32 = section.parsed(key, |text| text.parse().ok()).unwrap_or(4096);
    "RemoveOnStop" => pub(crate) remove_on_stop: bool = section.flag(key, false);
    "FileDescriptorName" => pub(crate) descriptor_name: Option<String> = section.text(key);
    "BindIPv6Only" => pub ipv6_only: Ipv6Only = section.parsed(key, ipv6_only).unwrap_or_default();
    "ReusePort" => pub reuse_port: bool = section.flag(key, false);
    "FreeBind" => pub free_bind: bool = section.flag(key, false);
    "KeepAlive" => pub keep_alive: bool = section.flag(key, false);
    "NoDelay" => pub no_delay: bool = section.flag(key, false);
    "BindToDevice" => pub device: Option<String> = section.text(key);
    "ReceiveBuffer" => pub receive_buffer: Option<usize> = section.parsed(key, bytes);
    "SendBuffer" => pub send_buffer: Option<usize> = section.parsed(key, bytes);
    "PassCredentials" => pub pass_credentials: bool = section.flag(key, false);
    "Broadcast" => pub broadcast: bool = section.flag(key, false);
    "DirectoryMode" => pub directory_mode: u32 = section.parsed(key, octal).unwrap_or(0o755);
    /// Links to the socket's file.
    "Symlinks" => pub links: Vec<PathBuf> =
        section.parsed_words(key, |path| path.starts_with('/').then(|| path.into()));
}

impl SocketConfig {
    /// Parses the `[Socket]` section.
    ///
    /// # Errors
    /// Fails if the settings make the unit impossible to start.
    pub(crate) fn parse(section: &Section<'_>) -> Result<Self, String> {
        let mut listen = Vec::new();
        for assignment in section.file.assignments.iter().filter(|a| a.section == section.name) {
            let value = section.expand(&assignment.value);
            let found = match assignment.key.as_str() {
                "ListenStream" => address(&value).map(Listen::Stream),
                "ListenDatagram" => address(&value).map(Listen::Datagram),
                // Only Unix sockets have this type.
                "ListenSequentialPacket" => address(&value)
                    .filter(|address| matches!(address, Address::Path(_) | Address::Abstract(_)))
                    .map(Listen::SequentialPacket),
                "ListenFIFO" if value.starts_with('/') => Some(Listen::Fifo(value.clone().into())),
                "ListenFIFO" => None,
                _ => continue,
            };
            match found {
                Some(found) => listen.push(found),
                None if value.is_empty() => listen.clear(),
                None => section.warn(&assignment.key, &value),
            }
        }
        if listen.is_empty() {
            return Err(
                "Unit has no Listen setting (ListenStream=, ListenDatagram=, ListenFIFO=, ...). Refusing."
                    .into(),
            );
        }
        Ok(Self::read(section, listen))
    }
}

fn bytes(text: &str) -> Option<usize> {
    unit_file::parse_size(text).and_then(|size| usize::try_from(size).ok())
}

fn address(text: &str) -> Option<Address> {
    if text.starts_with('/') {
        return Some(Address::Path(text.into()));
    }
    if let Some(name) = text.strip_prefix('@') {
        // The kernel keeps 108 bytes, of which the first marks the namespace.
        return (1..=107).contains(&name.len()).then(|| Address::Abstract(name.to_owned()));
    }
    if let Some(rest) = text.strip_prefix("vsock:") {
        let (cid, port) = rest.split_once(':')?;
        let cid = if cid.is_empty() { libc::VMADDR_CID_ANY } else { cid.parse().ok()? };
        return Some(Address::Vsock(cid, port.parse().ok()?));
    }
    if let Ok(port) = text.parse::<u16>() {
        return (port > 0).then_some(Address::Port(port));
    }
    text.parse().ok().map(Address::Inet)
}

fn ipv6_only(text: &str) -> Option<Ipv6Only> {
    match text {
        "default" => Some(Ipv6Only::Default),
        "both" => Some(Ipv6Only::Both),
        "ipv6-only" => Some(Ipv6Only::Only),
        _ => None,
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_systemd_reads_them() {
        let shown = |text: &str| address(text).map(|address| format!("{address:?}"));
        assert_eq!(shown("22").as_deref(), Some("Port(22)"));
        assert_eq!(shown("0.0.0.0:22").as_deref(), Some("Inet(0.0.0.0:22)"));
        assert_eq!(shown("[::1]:22").as_deref(), Some("Inet([::1]:22)"));
        assert_eq!(shown("@a/b").as_deref(), Some("Abstract(\"a/b\")"));
        assert_eq!(address("vsock::1234"), Some(Address::Vsock(libc::VMADDR_CID_ANY, 1234)));
        assert_eq!(address("vsock:2:1234"), Some(Address::Vsock(2, 1234)));
        for wrong in ["0", "70000", "@", "vsock:1", "vsock:a:1", "run/x", "localhost:22", ""] {
            assert_eq!(address(wrong), None, "{wrong}");
        }
    }
}
