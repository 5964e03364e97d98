//! Connects a machine to the workstation's shared directories. Either one virtiofs device serves all directories (see
//! [`crate::file_server`]), or each directory has a virtio-serial port, with a socket in the machine's directory to
//! which a file server connects. Ports are hot-plugged while the machine runs.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use hostos_api::directories::{KERNEL_ARGUMENT, PORT_PREFIX};
use hostos_api::shares;
use machine_core::directory::{
    CHANNEL_SOCKET, DEVICE_SOCKET, Directory, FIRST_ON_DEMAND, SERVER_SOCKET, check_apart,
};
use machine_core::driver::{DriverError, Event, MachineDir, Session};
use machine_store::Image;
use serde_json::json;
use workstation_os::SocketDir;

use crate::qmp::{Qmp, QmpError};

const LIMIT: Duration = Duration::from_secs(5);

/// QEMU's name for the socket of the virtiofs device.
pub(crate) const DEVICE: &str = "virtiofs";

/// The transport of a machine's shared directories. It is fixed while QEMU runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Virtiofs,
    Serial,
}

/// Returns the name of the socket that serves the shared directory with this number. The socket is in the machine's
/// directory.
#[must_use]
pub fn socket(number: u32) -> String {
    machine_core::files::directory_socket(number)
}

/// Returns QEMU's id for a shared directory's serial port and for that port's socket.
fn id(number: u32) -> String {
    format!("directory{number}")
}

/// Returns the directories that still exist. A missing directory must not keep a machine from booting.
fn present(directories: &[Directory]) -> impl Iterator<Item = &Directory> {
    directories.iter().filter(|directory| directory.source.is_dir())
}

pub(crate) fn has_virtiofs(image: &Image) -> bool {
    image.manifest.features.iter().any(|name| name == shares::FEATURE)
}

/// Checks that a new machine with this image can mount these directories.
pub(crate) fn check(directories: &[Directory], image: &Image) -> Result<(), DriverError> {
    if has_virtiofs(image) {
        return Ok(());
    }
    let apart = (0..directories.len()).try_for_each(|at| check_apart(&directories[..at], &directories[at]));
    apart.map_err(|reason| DriverError::check(reason).hint("share only the larger one, or use a newer image"))
}

/// Removes stale sockets before a start, and reports directories that are gone.
pub(crate) fn prepare(directories: &[Directory], session: &Session<'_>) {
    for socket in [DEVICE_SOCKET, CHANNEL_SOCKET, SERVER_SOCKET] {
        // It is fine if the socket does not exist.
        let _ = fs::remove_file(session.place.dir.join(socket));
    }
    for directory in directories {
        // It is fine if the socket does not exist.
        let _ = fs::remove_file(session.place.dir.join(socket(directory.number)));
        if !directory.source.exists() && !directory.is_on_demand() {
            session.observer.notice(Event::Warning(format!(
                "there is no directory {} any more: the machine starts without it",
                directory.source.display()
            )));
        }
    }
}

/// Builds QEMU's arguments for the shared directories.
pub(crate) fn arguments(
    transport: Transport,
    directories: &[Directory],
    memory: u32,
) -> Vec<(&'static str, String)> {
    if transport == Transport::Virtiofs {
        return vec![
            // The file server reads and writes the guest's pages itself.
            ("-object", format!("memory-backend-memfd,id=ram,size={memory}M,share=on")),
            ("-machine", "memory-backend=ram".to_owned()),
            ("-chardev", format!("socket,id=shares,path={CHANNEL_SOCKET},server=on,wait=off")),
            ("-device", format!("virtserialport,chardev=shares,name={}", shares::PORT_NAME)),
            // QEMU is the one that listens, so that another file server can connect later.
            ("-chardev", format!("socket,id={DEVICE},path={DEVICE_SOCKET},server=on,wait=on")),
            // Linux limits the pages of one request to the size of the queue.
            ("-device", format!("vhost-user-fs-pci,chardev={DEVICE},tag={},queue-size=512", shares::TAG)),
        ];
    }
    let pair = |directory: &Directory| {
        let number = directory.number;
        let id = id(directory.number);
        [
            ("-chardev", format!("socket,id={id},path={},server=on,wait=off", socket(number))),
            ("-device", format!("virtserialport,chardev={id},name={PORT_PREFIX}{number},id={id}")),
        ]
    };
    present(directories).flat_map(pair).collect()
}

/// Adds the directories to the kernel command line, so that the machine waits for them.
pub(crate) fn announce(line: String, transport: Transport, directories: &[Directory]) -> String {
    match (transport, present(directories).count()) {
        (Transport::Virtiofs, _) => format!("{line} {KERNEL_ARGUMENT}={}", shares::FEATURE),
        (Transport::Serial, 0) => line,
        (Transport::Serial, count) => format!("{line} {KERNEL_ARGUMENT}={count}"),
    }
}

/// Assigns the directory a free number. Directories that are shared on demand are numbered in a separate range.
pub(crate) fn number(others: &[Directory], directory: Directory) -> Directory {
    let first = if directory.is_on_demand() { FIRST_ON_DEMAND } else { 1 };
    let alike = others.iter().filter(|other| other.is_on_demand() == directory.is_on_demand());
    let number = alike.map(|other| other.number + 1).max().unwrap_or(first);
    Directory { number, ..directory }
}

/// Adds a directory's serial port to a running machine.
pub(crate) fn plug_in(qmp: &mut Qmp, machine: &MachineDir, directory: &Directory) -> Result<(), DriverError> {
    let failed = |error: QmpError| {
        DriverError::failed(format!("could not plug a port into machine `{}`", machine.name)).source(error)
    };
    // The socket's absolute path may exceed the kernel's limit, and a relative path fails because QEMU has left the
    // machine's directory. QEMU therefore gets a short path through this process's handle on the directory.
    let dir = SocketDir::open(&machine.dir)
        .map_err(|error| DriverError::failed("could not open the machine's directory").source(error))?;
    let path = dir.shared_path(&socket(directory.number));
    // An earlier port with this number may have left its socket behind, if it was unplugged by hand.
    let _ = fs::remove_file(machine.dir.join(socket(directory.number)));
    let id = id(directory.number);
    let address = json!({ "type": "unix", "data": { "path": path } });
    let backend = json!({ "type": "socket", "data": { "addr": address, "server": true, "wait": false } });
    qmp.execute("chardev-add", json!({ "id": id, "backend": backend }), LIMIT).map_err(failed)?;
    let name = format!("{PORT_PREFIX}{}", directory.number);
    let device = json!({ "driver": "virtserialport", "chardev": id, "name": name, "id": id });
    if let Err(error) = qmp.execute("device_add", device, LIMIT) {
        // The chardev is useless without the port.
        let _ = qmp.execute("chardev-remove", json!({ "id": id }), LIMIT);
        return Err(failed(error));
    }
    Ok(())
}

/// Removes a directory's serial port from a running machine. A missing port is not an error: no port exists if the
/// directory was missing when the machine started.
pub(crate) fn unplug(qmp: &mut Qmp, machine: &MachineDir, number: u32) -> Result<(), DriverError> {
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
                    let what = format!("could not unplug a port from machine `{}`", machine.name);
                    return Err(DriverError::failed(what).source(error));
                }
            }
        }
    }
    let _ = fs::remove_file(machine.dir.join(socket(number)));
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
        let text = format!("{:?}", arguments(Transport::Serial, &all, 1024));
        assert!(text.contains("directory-1.sock") && text.contains("directory.5"), "{text}");
        assert!(!text.contains("directory2"), "{text}");
        assert_eq!(announce("quiet".into(), Transport::Serial, &all), "quiet rmachine.directories=2");
        assert_eq!(announce("quiet".into(), Transport::Serial, &all[1..2]), "quiet");
        assert_eq!(number(&all, directory(0, "/")).number, 6);
        assert_eq!(number(&all, directory(FIRST_ON_DEMAND, "/")).number, FIRST_ON_DEMAND);
        assert_eq!(number(&[directory(FIRST_ON_DEMAND, "/")], directory(0, "/")).number, 1);
    }
}
