//! `ss`: sockets of the machine, as /proc lists them.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::ExitCode;

use clap::Parser;

/// Show sockets
#[derive(Debug, Parser)]
#[command(name = "ss", disable_version_flag = true)]
struct Call {
    /// Show TCP sockets
    #[arg(short = 't', long)]
    tcp: bool,
    /// Show UDP sockets
    #[arg(short = 'u', long)]
    udp: bool,
    /// Show unix sockets
    #[arg(short = 'x', long)]
    unix: bool,
    /// Show only listening sockets
    #[arg(short = 'l', long)]
    listening: bool,
    /// Include listening sockets
    #[arg(short = 'a', long)]
    all: bool,
    /// Show the processes that use each socket
    #[arg(short = 'p', long)]
    processes: bool,
    /// Print numeric ports (always on)
    #[arg(short = 'n', long, hide = true)]
    numeric: bool,
    /// IPv4 only
    #[arg(short = '4', long)]
    ipv4: bool,
    /// IPv6 only
    #[arg(short = '6', long)]
    ipv6: bool,
    /// Do not print the header
    #[arg(short = 'H', long)]
    no_header: bool,
}

/// The states of TCP by their number in /proc.
const STATES: &[&str] = &[
    "UNKNOWN",
    "ESTAB",
    "SYN-SENT",
    "SYN-RECV",
    "FIN-WAIT-1",
    "FIN-WAIT-2",
    "TIME-WAIT",
    "UNCONN",
    "CLOSE-WAIT",
    "LAST-ACK",
    "LISTEN",
    "CLOSING",
];

#[derive(Debug, PartialEq, Eq)]
struct Row {
    kind: &'static str,
    state: &'static str,
    received: u64,
    sent: u64,
    local: String,
    peer: String,
    inode: u64,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let every = !(call.tcp || call.udp || call.unix);
    let mut rows = Vec::new();
    for (wanted, kind, files) in [
        (call.udp, "udp", ["/proc/net/udp", "/proc/net/udp6"]),
        (call.tcp, "tcp", ["/proc/net/tcp", "/proc/net/tcp6"]),
    ] {
        let families = [(call.ipv6, files[0]), (call.ipv4, files[1])];
        for (_, file) in families.iter().filter(|(excluded, _)| (wanted || every) && !excluded) {
            let text = fs::read_to_string(file).unwrap_or_default();
            rows.extend(text.lines().skip(1).filter_map(|line| internet(line, kind)));
        }
    }
    if (call.unix || every) && !(call.ipv4 || call.ipv6) {
        let text = fs::read_to_string("/proc/net/unix").unwrap_or_default();
        rows.extend(text.lines().skip(1).filter_map(unix));
    }
    rows.retain(|row| {
        let listens = matches!(row.state, "LISTEN" | "UNCONN");
        call.all || listens == call.listening
    });
    print(&call, &rows);
    ExitCode::SUCCESS
}

fn print(call: &Call, rows: &[Row]) {
    let owners = if call.processes { owners() } else { HashMap::new() };
    let widest = |text: fn(&Row) -> &str, head: &str| {
        rows.iter().map(|row| text(row).len()).max().unwrap_or(0).max(head.len())
    };
    let local = "Local Address:Port";
    let peer = "Peer Address:Port";
    let near = widest(|row| &row.local, local);
    let far = widest(|row| &row.peer, peer);
    if !call.no_header {
        let line = format!(
            "{:<6}{:<11}{:<7}{:<7}{local:>near$} {peer:>far$} Process",
            "Netid", "State", "Recv-Q", "Send-Q"
        );
        println!("{line}");
    }
    for row in rows {
        let owner = owners.get(&row.inode).map(|names| format!(" users:({})", names.join(",")));
        let line = format!(
            "{:<6}{:<11}{:<7}{:<7}{:>near$} {:>far$}{}",
            row.kind,
            row.state,
            row.received,
            row.sent,
            row.local,
            row.peer,
            owner.unwrap_or_default()
        );
        println!("{}", line.trim_end());
    }
}

/// Parses a TCP or UDP line such as `0: 0100007F:0016 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 123
/// …`.
fn internet(line: &str, kind: &'static str) -> Option<Row> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [_, local, peer, state, queues, _, _, _, _, inode, ..] = words.as_slice() else { return None };
    let (sent, received) = queues.split_once(':')?;
    let number = |text: &str| u64::from_str_radix(text, 16).ok();
    Some(Row {
        kind,
        state: STATES.get(usize::try_from(number(state)?).ok()?)?,
        received: number(received)?,
        sent: number(sent)?,
        local: address(local)?,
        peer: address(peer)?,
        inode: inode.parse().ok()?,
    })
}

/// Decodes an address from /proc, which consists of 32-bit words in native byte order.
fn address(text: &str) -> Option<String> {
    let (address, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for at in (0..address.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let address: IpAddr = match bytes.as_slice() {
        [_, _, _, _] => Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?).into(),
        _ => Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).into(),
    };
    let port = u16::from_str_radix(port, 16).ok()?;
    let port = if port == 0 { "*".to_owned() } else { port.to_string() };
    Some(if address.is_ipv6() { format!("[{address}]:{port}") } else { format!("{address}:{port}") })
}

/// Parses a Unix socket line such as `0000000000000000: 00000002 00000000 00010000 0001 01 1234 /run/x.sock`.
fn unix(line: &str) -> Option<Row> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [_, _, _, flags, kind, state, inode, path @ ..] = words.as_slice() else { return None };
    let listens = u32::from_str_radix(flags, 16).ok()? & 0x10000 != 0;
    Some(Row {
        kind: match *kind {
            "0001" => "u_str",
            "0002" => "u_dgr",
            _ => "u_seq",
        },
        state: match (listens, *state) {
            (true, _) => "LISTEN",
            (_, "03") => "ESTAB",
            _ => "UNCONN",
        },
        received: 0,
        sent: 0,
        local: format!("{} {inode}", path.first().unwrap_or(&"*")),
        peer: "* 0".to_owned(),
        inode: inode.parse().ok()?,
    })
}

/// Maps the inode of each socket to the processes that have the socket open. Only root sees other users' processes.
fn owners() -> HashMap<u64, Vec<String>> {
    let mut owners: HashMap<u64, Vec<String>> = HashMap::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Some(pid) = process.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else {
            continue;
        };
        let name = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
        for file in fs::read_dir(process.path().join("fd")).into_iter().flatten().flatten() {
            let target = fs::read_link(file.path()).unwrap_or_default();
            let inode = target
                .to_str()
                .and_then(|name| name.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok());
            if let Some(inode) = inode {
                let fd = file.file_name().to_string_lossy().into_owned();
                owners.entry(inode).or_default().push(format!("(\"{}\",pid={pid},fd={fd})", name.trim()));
            }
        }
    }
    owners
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_proc_are_read() {
        let line = "   0: 0100007F:0016 00000000:0000 0A 00000000:00000003 00:00000000 00000000     0        0 123 1 x";
        let row = internet(line, "tcp").expect("it is whole");
        assert_eq!((row.state, row.received, row.inode), ("LISTEN", 3, 123));
        assert_eq!((row.local.as_str(), row.peer.as_str()), ("127.0.0.1:22", "0.0.0.0:*"));
        let six = "00000000000000000000000001000000:0035";
        assert_eq!(address(six).as_deref(), Some("[::1]:53"));
        let row =
            unix("0000000000000000: 00000002 00000000 00010000 0001 01 77 /run/x.sock").expect("it is whole");
        assert_eq!((row.kind, row.state, row.local.as_str()), ("u_str", "LISTEN", "/run/x.sock 77"));
    }
}
