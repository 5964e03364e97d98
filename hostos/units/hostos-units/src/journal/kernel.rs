//! Reads the messages of the kernel and of PID 1 from /dev/kmsg.

use std::fs::{File, OpenOptions};
use std::io::Read as _;
use std::os::unix::fs::OpenOptionsExt as _;

use super::record::{Entry, Transport};
use crate::clock::wall_clock;

/// Opens the kernel log at its beginning.
pub(crate) fn open() -> Option<File> {
    OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK | libc::O_CLOEXEC).open("/dev/kmsg").ok()
}

/// Reads the next message, if any. Skips messages that the kernel has already overwritten.
pub(crate) fn next_message(log: &mut File) -> Option<Entry> {
    let mut buffer = [0; 8192];
    for _ in 0..16 {
        match log.read(&mut buffer) {
            Ok(0) => return None,
            Ok(count) => {
                if let Some(entry) = parse(&String::from_utf8_lossy(&buffer[..count])) {
                    return Some(entry);
                }
            }
            Err(error) if error.raw_os_error() == Some(libc::EPIPE) => {}
            Err(_) => return None,
        }
    }
    None
}

/// Parses a record of the kernel's log, such as `6,339,5140900,-;message`. Only messages from the kernel and from PID 1
/// are kept.
fn parse(text: &str) -> Option<Entry> {
    let (prefix, message) = text.split_once(';')?;
    let mut fields = prefix.split(',');
    let level: u32 = fields.next()?.parse().ok()?;
    let monotonic: u64 = fields.nth(1)?.parse().ok()?;
    let line = message.lines().next().unwrap_or_default();
    let (transport, pid, identifier, message) = match level >> 3 {
        0 => (Transport::Kernel, 0, "kernel", line),
        _ => (Transport::Syslog, 1, "hostos-init", line.strip_prefix("hostos-init: ")?),
    };
    let unit = match message.split(':').next() {
        Some("hostos_net") => "systemd-networkd.service",
        Some("hostos_timesync") => "systemd-timesyncd.service",
        _ => "",
    };
    let age = crate::clock::now().0.saturating_sub(monotonic);
    Some(Entry {
        realtime: wall_clock().saturating_sub(age),
        monotonic,
        fields: Vec::new(),
        priority: u8::try_from(level & 7).unwrap_or(6),
        transport,
        pid,
        unit: unit.into(),
        identifier: identifier.into(),
        message: message.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_the_kernel_and_of_init_only() {
        let lease =
            parse("30,9,1,-;hostos-init: hostos_net::manager::link: lease granted\n").expect("a message");
        assert_eq!((lease.priority, lease.pid, lease.unit.as_str()), (6, 1, "systemd-networkd.service"));
        let entry = parse("3,12,345,-;usb 1-1: no\n SUBSYSTEM=usb\n").expect("a message");
        assert_eq!((entry.priority, entry.monotonic, entry.message.as_str()), (3, 345, "usb 1-1: no"));
        assert_eq!(parse("30,13,346,-;systemd[1]: hello"), None);
        assert_eq!(parse("nonsense"), None);
    }
}
