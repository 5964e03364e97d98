//! Relays messages between the machine's kernel and a port, in one thread. A response is never held up by the next
//! request. A session ends when the workstation's server does, and a new server starts a new session.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Sender, SyncSender};
use std::thread;
use std::time::Duration;

use hostos_api::directories::{
    END, LARGEST_MESSAGE, Mount, NOTICE_CHANGED, NOTICE_INVALID_NAME, NOTICE_RESTART, OPCODE_CAN_INVALIDATE,
    OPCODE_REFUSED,
};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::changes;
use crate::mount::{attach, detach};
use crate::port::Port;

/// The short and the long pause between checks for a server on the port. The first checks use the short pause, because
/// a booting machine is waiting.
const PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(1)];
const FAST_LOOKS: u32 = 100;

/// Serves a port until it is unplugged. Signals `decided` once the directory is mounted or has failed to mount.
pub(crate) fn look_after(path: &Path, decided: &Sender<()>) {
    let mut looks = 0;
    while path.exists() {
        match Port::open(path).and_then(|port| serve(port, decided)) {
            Ok(()) => looks = 0,
            Err(error) if error.kind() == ErrorKind::NotConnected => looks += 1,
            Err(error) => {
                eprintln!("{}: {error}", path.display());
                looks += 1;
            }
        }
        thread::sleep(PAUSES[usize::from(looks > FAST_LOOKS)]);
    }
}

/// Serves one session, until the server exits.
fn serve(mut port: Port, decided: &Sender<()>) -> io::Result<()> {
    let mount = port.greet()?;
    let Mount { target, source, .. } = &mount;
    match attach(&mount) {
        Ok(fuse) => {
            println!("{source} is mounted on {target}");
            // During start-up, the main thread counts the finished mount attempts. Afterwards, this message is not
            // needed.
            let _ = decided.send(());
            let result = relay(&mut port, &fuse, &changes::follow(target));
            // Closing the FUSE device makes the kernel fail all pending requests.
            drop(fuse);
            detach(target);
            println!("{source} is not mounted any more: {}", reason(&result));
        }
        Err(reason) => {
            eprintln!("{source} is not mounted: {reason}");
            port.write_all(&own_message(OPCODE_REFUSED, &reason))?;
            let _ = decided.send(());
            // The mount is not tried again until the workstation begins a new session.
            let _ = drain(&mut port);
        }
    }
    Ok(())
}

fn reason(result: &io::Result<()>) -> String {
    match result {
        Ok(()) => "it was unmounted".to_owned(),
        Err(error) => format!("the workstation does not serve it ({error})"),
    }
}

fn own_message(opcode: u32, text: &str) -> Vec<u8> {
    let mut message = vec![0; 40];
    // An older server replies to unknown opcodes, so use a request id that matches none of the kernel's requests.
    message[15] = 0x7f;
    message.extend_from_slice(text.as_bytes());
    message.truncate(LARGEST_MESSAGE);
    let length = u32::try_from(message.len()).unwrap_or_default();
    message[..4].copy_from_slice(&length.to_le_bytes());
    message[4..8].copy_from_slice(&opcode.to_le_bytes());
    message.extend_from_slice(&END);
    message
}

fn drain(port: &mut Port) -> io::Result<()> {
    loop {
        let mut fds = [PollFd::new(port.fd(), PollFlags::POLLIN)];
        poll(&mut fds, PollTimeout::NONE)?;
        port.read()?;
        while port.message()?.is_some() {}
    }
}

fn relay(port: &mut Port, mut fuse: &File, changes: &SyncSender<PathBuf>) -> io::Result<()> {
    let (invalidate, names) = std::sync::mpsc::channel::<Vec<u8>>();
    let mut kernel = fuse.try_clone()?;
    thread::Builder::new().spawn(move || names.iter().for_each(|notice| drop(kernel.write(&notice))))?;
    port.write_all(&own_message(OPCODE_CAN_INVALIDATE, ""))?;
    let mut request = vec![0; LARGEST_MESSAGE + END.len()];
    // The part of `request` that has yet to be written to the port.
    let mut left = 0..0;
    loop {
        let wanted = |on: bool, flag| if on { flag } else { PollFlags::empty() };
        let mut fds = [
            PollFd::new(port.fd(), PollFlags::POLLIN | wanted(!left.is_empty(), PollFlags::POLLOUT)),
            PollFd::new(fuse.as_fd(), wanted(left.is_empty(), PollFlags::POLLIN)),
        ];
        poll(&mut fds, PollTimeout::NONE)?;
        let [from_port, from_kernel] = fds.map(|fd| fd.revents().unwrap_or(PollFlags::empty()));
        if !from_port.is_empty() {
            port.read()?;
            while let Some(message) = port.message()? {
                if message[4..8] == NOTICE_INVALID_NAME.to_le_bytes() {
                    invalidate.send(message.to_vec()).map_err(io::Error::other)?;
                } else {
                    answer(message, fuse, changes)?;
                }
            }
        }
        if left.is_empty() && !from_kernel.is_empty() {
            match fuse.read(&mut request[..LARGEST_MESSAGE]) {
                Ok(length) => {
                    request[length..length + END.len()].copy_from_slice(&END);
                    left = 0..length + END.len();
                }
                // The request was interrupted before it could be read.
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::WouldBlock | ErrorKind::Interrupted | ErrorKind::NotFound
                    ) => {}
                // The filesystem was unmounted.
                Err(error) if error.raw_os_error() == Some(nix::errno::Errno::ENODEV as i32) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
        if !left.is_empty() {
            left.start += port.write(&request[left.clone()])?;
        }
    }
}

fn answer(message: &[u8], mut fuse: &File, changes: &SyncSender<PathBuf>) -> io::Result<()> {
    let code = &message[4..8];
    let unique = &message[8..16];
    if unique == [0; 8] && code == NOTICE_RESTART.to_le_bytes() {
        return Err(io::Error::other("another server took over"));
    }
    if unique == [0; 8] && code == NOTICE_CHANGED.to_le_bytes() {
        // If the queue is full, drop the notification. A program that watches for changes gets plenty of others.
        let _ = changes.try_send(PathBuf::from(OsStr::from_bytes(&message[16..])));
        return Ok(());
    }
    match fuse.write(message) {
        // The caller gave up.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.map(drop),
    }
}
