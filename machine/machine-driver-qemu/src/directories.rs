//! Ways to directories of this workstation: for each a virtio-serial port of the machine, with a socket in its directory
//! where a file server connects. A port can be plugged in and out while the machine runs; a PCI device, as virtiofs and
//! 9p need, cannot be added to a directory that QEMU was not started with.

use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::thread;
use std::time::{Duration, Instant};

use hostos_api::directories::{KERNEL_ARGUMENT, PORT_PREFIX};
use machine_core::directory::Directory;
use machine_core::driver::{DriverError, Event, Place, Session};
use serde_json::json;

use crate::qmp::{Qmp, QmpError};

const LIMIT: Duration = Duration::from_secs(5);

/// The socket in a machine's directory where the files of a directory are served.
#[must_use]
pub fn socket(number: u32) -> String {
    machine_core::files::directory_socket(number)
}

/// QEMU's name for the port and its socket.
fn id(number: u32) -> String {
    format!("directory{number}")
}

/// Those that a start can have: one that is gone must not keep a machine from booting.
fn present(directories: &[Directory]) -> impl Iterator<Item = &Directory> {
    directories.iter().filter(|directory| directory.source.is_dir())
}

/// Makes room for the sockets of a start, and reports directories that are gone.
pub(crate) fn prepare(directories: &[Directory], session: &Session<'_>) {
    for directory in directories {
        // Missing is what we want.
        let _ = fs::remove_file(session.place.dir.join(socket(directory.number)));
        if !directory.source.is_dir() {
            session.observer.notice(Event::Warning(format!(
                "there is no directory {} any more: the machine starts without it",
                directory.source.display()
            )));
        }
    }
}

/// What QEMU is started with.
pub(crate) fn arguments(directories: &[Directory]) -> Vec<(&'static str, String)> {
    let pair = |directory: &Directory| {
        let (number, id) = (directory.number, id(directory.number));
        [
            ("-chardev", format!("socket,id={id},path={},server=on,wait=off", socket(number))),
            ("-device", format!("virtserialport,chardev={id},name={PORT_PREFIX}{number},id={id}")),
        ]
    };
    present(directories).flat_map(pair).collect()
}

/// The kernel's command line, which tells the machine how many directories to wait for.
pub(crate) fn announce(line: String, directories: &[Directory]) -> String {
    match present(directories).count() {
        0 => line,
        count => format!("{line} {KERNEL_ARGUMENT}={count}"),
    }
}

/// The directory with a number that is free.
pub(crate) fn number(others: &[Directory], directory: Directory) -> Directory {
    let number = others.iter().map(|other| other.number + 1).max().unwrap_or(1);
    Directory { number, ..directory }
}

/// Gives a running machine another port.
pub(crate) fn plug_in(qmp: &mut Qmp, place: &Place, directory: &Directory) -> Result<(), DriverError> {
    let failed = |error: QmpError| {
        DriverError::failed(format!("could not plug a port into machine `{}`", place.name)).source(error)
    };
    // A socket's path may be longer than the kernel takes, and QEMU has left the machine's directory: it goes through ours.
    let dir = File::open(&place.dir)
        .map_err(|error| DriverError::failed("could not open the machine's directory").source(error))?;
    let path = format!("/proc/{}/fd/{}/{}", std::process::id(), dir.as_raw_fd(), socket(directory.number));
    // A port of that number that was unplugged by hand has left its socket.
    let _ = fs::remove_file(place.dir.join(socket(directory.number)));
    let id = id(directory.number);
    let address = json!({ "type": "unix", "data": { "path": path } });
    let backend = json!({ "type": "socket", "data": { "addr": address, "server": true, "wait": false } });
    qmp.execute("chardev-add", json!({ "id": id, "backend": backend }), LIMIT).map_err(failed)?;
    let name = format!("{PORT_PREFIX}{}", directory.number);
    let device = json!({ "driver": "virtserialport", "chardev": id, "name": name, "id": id });
    if let Err(error) = qmp.execute("device_add", device, LIMIT) {
        // It was of no use without the port.
        let _ = qmp.execute("chardev-remove", json!({ "id": id }), LIMIT);
        return Err(failed(error));
    }
    Ok(())
}

/// Takes a port from a running machine. Not being there is fine: its directory may have been gone at the start.
pub(crate) fn unplug(qmp: &mut Qmp, place: &Place, number: u32) -> Result<(), DriverError> {
    let deadline = Instant::now() + LIMIT;
    for command in ["device_del", "chardev-remove"] {
        loop {
            match qmp.execute(command, json!({ "id": id(number) }), LIMIT) {
                Ok(_) => break,
                Err(QmpError::Refused { reason, .. }) if reason.contains("not found") => break,
                // The port lets go of its socket a moment after it was unplugged.
                Err(QmpError::Refused { reason, .. })
                    if reason.contains("is busy") && Instant::now() < deadline =>
                {
                    thread::sleep(Duration::from_millis(20));
                }
                Err(error) => {
                    let what = format!("could not unplug a port from machine `{}`", place.name);
                    return Err(DriverError::failed(what).source(error));
                }
            }
        }
    }
    let _ = fs::remove_file(place.dir.join(socket(number)));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn directory(number: u32, source: &str) -> Directory {
        Directory { number, source: source.into(), target: "/x".into(), read_only: false }
    }

    #[test]
    fn a_directory_that_is_gone_is_left_out() {
        let all = [directory(1, "/"), directory(2, "/no/such/directory"), directory(5, "/")];
        let text = format!("{:?}", arguments(&all));
        assert!(text.contains("directory-1.sock") && text.contains("directory.5"), "{text}");
        assert!(!text.contains("directory2"), "{text}");
        assert_eq!(announce("quiet".into(), &all), "quiet rmachine.directories=2");
        assert_eq!(announce("quiet".into(), &all[1..2]), "quiet");
        assert_eq!(number(&all, directory(0, "/")).number, 6);
    }
}
