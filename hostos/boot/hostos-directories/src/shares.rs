//! Handles the workstation's requests to mount shares over virtiofs. `hostos_api::shares` describes the protocol.

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Write as _};
use std::path::Path;
use std::sync::Once;
use std::thread;
use std::time::UNIX_EPOCH;

use hostos_api::shares::{Order, PORT_NAME, Report, line, messages};
use sd_notify::NotifyState;

use crate::binds::Binds;
use crate::{NAME_LOOKS, NAME_PAUSE, PORTS, START_LIMIT, ports};

static READY: Once = Once::new();

/// Applies the workstation's orders until the machine shuts down.
pub(crate) fn follow() -> io::Result<()> {
    thread::Builder::new().spawn(|| {
        thread::sleep(START_LIMIT);
        if !READY.is_completed() {
            eprintln!("not all directories were mounted within {} s", START_LIMIT.as_secs());
            ready();
        }
    })?;
    let mut port = &open_port().inspect_err(|_| ready())?;
    let session = UNIX_EPOCH.elapsed().map_or(0, |since| since.as_nanos() as u64);
    let hello = line(&Report::Hello { session });
    let mut binds = Binds::new();
    loop {
        // While no file server is connected, writing waits for one and reading ends at once.
        port.write_all(&hello)?;
        for order in messages(BufReader::new(port)) {
            match order {
                Order::Greet => port.write_all(&hello)?,
                Order::Prepare => {
                    if let Err(reason) = binds.mount_root() {
                        eprintln!("{reason}");
                    }
                }
                Order::Mount { session: addressee, serial, binds: wanted } if addressee == session => {
                    let failures = binds.apply(wanted);
                    port.write_all(&line(&Report::Mounted { serial, failures }))?;
                    ready();
                }
                Order::Changed => binds.ring(),
                _ => {}
            }
        }
        eprintln!("the workstation's file server has ended");
    }
}

/// Reports readiness, which allows the engine to start.
fn ready() {
    // An error is ignored, because outside a unit nothing waits for the notification.
    READY.call_once(|| drop(sd_notify::notify(&[NotifyState::Ready])));
}

fn open_port() -> io::Result<File> {
    // The kernel learns a port's name a moment after it has made the device.
    for _ in 0..5 * NAME_LOOKS {
        if let Some(path) = ports(Path::new(PORTS), PORT_NAME).first() {
            return OpenOptions::new().read(true).write(true).open(path);
        }
        thread::sleep(NAME_PAUSE);
    }
    Err(io::Error::other(format!("there is no virtio-serial port {PORT_NAME}")))
}
