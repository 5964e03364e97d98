//! Serves a single share over a byte stream, for images without virtiofs.

use std::io::{self, IoSlice, IoSliceMut, Write as _};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread;

use hostos_api::directories::{LARGEST_MESSAGE, MAGIC, Mount, NOTICE_RESTART, OPCODE_REFUSED};

use crate::export::Export;
use crate::frames::{Frame, Frames, HEADER};
use crate::server::{Handled, Server, lock};
use crate::tree::Transport;
use crate::wire::{Reply, Request, opcode};

/// A directory and what a machine may do with it.
#[derive(Clone, Debug)]
pub struct Share {
    /// The directory on the workstation.
    pub source: PathBuf,
    /// The description of the mount that is sent to the machine.
    pub mount: Mount,
    /// Directories that the machine cannot enter, wherever below `source` they are.
    pub hidden: Vec<PathBuf>,
}

/// A change in the state of a mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The machine has mounted the directory.
    Mounted,
    /// The machine could not mount the directory, and sent this message.
    Refused(String),
}

/// Answers a machine until the stream ends.
///
/// # Errors
/// The stream is broken, or the directory cannot be opened when the machine wants to mount it.
pub fn serve(stream: UnixStream, share: &Share, mut on_change: impl FnMut(Change)) -> io::Result<()> {
    let writer = Arc::new(Mutex::new(stream.try_clone()?));
    let mut frames = Frames::new(stream);
    let mut server = None;
    let mut message = Vec::new();
    let mut reply = vec![0; LARGEST_MESSAGE];
    while let Some(frame) = frames.next(&mut message)? {
        match frame {
            Frame::Hello(name) => {
                server = Some(begin(share, Arc::clone(&writer))?);
                lock(&writer).write_all(&welcome(name, &share.mount))?;
            }
            Frame::Unknown => lock(&writer).write_all(&Reply::new().finish(NOTICE_RESTART, 0))?,
            Frame::Message => {
                match Request::parse(&message) {
                    Ok(Request { opcode: OPCODE_REFUSED, .. }) => {
                        let reason = String::from_utf8_lossy(&message[HEADER..]).into_owned();
                        on_change(Change::Refused(reason));
                        continue;
                    }
                    Ok(Request { opcode: opcode::INIT, .. }) => on_change(Change::Mounted),
                    _ => {}
                }
                if let Some(server) = &server {
                    answer(server, &message, &mut reply, &writer)?;
                }
            }
        }
    }
    Ok(())
}

fn begin(share: &Share, writer: Arc<Mutex<UnixStream>>) -> io::Result<Server> {
    let server = Server::start(Transport::Serial, move |server| {
        let mut stream = lock(&writer);
        let notices = server.session().notices_of_changes();
        // The reader notices a broken stream.
        let _ = stream.write_all(&notices);
    })?;
    let export = Export::new(0, &share.source.canonicalize()?, share.mount.read_only, &share.hidden);
    server.session().tree.add(export)?;
    server.session().wake_watcher();
    Ok(server)
}

fn answer(
    server: &Server,
    message: &[u8],
    reply: &mut [u8],
    writer: &Arc<Mutex<UnixStream>>,
) -> io::Result<()> {
    // Lock the stream before handling the request, so that a change notice cannot overtake a reply that the change has
    // made stale.
    let mut stream = lock(writer);
    match server.handle(&[IoSlice::new(message)], &mut [IoSliceMut::new(reply)]) {
        Handled::Done(length) => {
            let notices = std::mem::take(&mut server.session().notices.buffer);
            if notices.is_empty() {
                stream.write_all(&reply[..length])
            } else {
                stream.write_all(&[&notices, &reply[..length]].concat())
            }
        }
        Handled::Later(job) => {
            let writer = Arc::clone(writer);
            let finish = move || {
                let reply = job();
                // A machine that is gone waits for no answer.
                let _ = lock(&writer).write_all(&reply);
            };
            thread::Builder::new().name("fsync".into()).spawn(finish).map(drop)
        }
    }
}

fn welcome(name: [u8; 16], mount: &Mount) -> Vec<u8> {
    let mount = serde_json::to_vec(mount).expect("a mount has only strings");
    let length = u32::try_from(mount.len()).expect("paths are short").to_le_bytes();
    [&MAGIC[..], &name, &length, &mount].concat()
}
