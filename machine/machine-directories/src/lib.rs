//! Serves a directory of the workstation to a machine: FUSE's messages over a byte stream, as `hostos_api::directories`
//! describes it. The machine's kernel is the client, so a program there sees an ordinary filesystem.
//!
//! Deliberately not here: how the stream comes about, who may share what, and when a server starts and ends.

mod frames;
mod handles;
mod nodes;
mod owner;
mod session;
mod tree;
mod watch;
mod wire;

use std::io;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use frames::{Frame, Frames, HEADER};
use hostos_api::directories::{MAGIC, Mount, NOTICE_RESTART, OPCODE_REFUSED};
use rustix::fs::Mode;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit, umask};
use session::{Session, send};
use tree::Tree;
use watch::Watch;
use wire::{Reply, Request, opcode};

/// A directory and what a machine may do with it.
#[derive(Clone, Debug)]
pub struct Share {
    /// The directory here.
    pub source: PathBuf,
    /// What the machine receives.
    pub mount: Mount,
    /// Directories that the machine cannot enter, wherever below `source` they are.
    pub hidden: Vec<PathBuf>,
}

/// What became of a mount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// The machine uses it.
    Mounted,
    /// The machine cannot mount it, in its own words.
    Refused(String),
}

/// Prepares this process for being a file server: files get exactly the permissions that a container gives them, and
/// as many can be open as the system allows.
pub fn prepare_process() {
    umask(Mode::empty());
    let limit = getrlimit(Resource::Nofile);
    // Fewer open files are no reason not to serve.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
}

/// Answers a machine until the stream ends.
///
/// # Errors
/// The stream is broken, or the directory cannot be opened when the machine wants to mount it.
pub fn serve(stream: UnixStream, share: &Share, mut on_change: impl FnMut(Change)) -> io::Result<()> {
    let writer = Arc::new(Mutex::new(stream.try_clone()?));
    let mut frames = Frames::new(stream);
    let mut session = None;
    let mut message = Vec::new();
    while let Some(frame) = frames.next(&mut message)? {
        match frame {
            Frame::Hello(name) => {
                let tree = Tree::open(&share.source, &share.hidden)?;
                session = Some(begin(tree, share.mount.read_only, &writer));
                send(&writer, &welcome(name, &share.mount))?;
            }
            Frame::Unknown => {
                let mut notice = Reply::default();
                notice.begin();
                send(&writer, notice.finish(NOTICE_RESTART, 0))?;
            }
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
                if let Some(session) = &session {
                    session.lock().unwrap_or_else(PoisonError::into_inner).handle(&message)?;
                }
            }
        }
    }
    Ok(())
}

fn begin(tree: Tree, is_read_only: bool, writer: &Arc<Mutex<UnixStream>>) -> Arc<Mutex<Session<UnixStream>>> {
    let mut session = Session::new(tree, is_read_only, Arc::clone(writer));
    let watch = Watch::new().ok();
    let events = watch.as_ref().map(Watch::events);
    if let Some(watch) = watch {
        session.notice(watch);
    }
    let session = Arc::new(Mutex::new(session));
    if let Some(events) = events {
        watch::follow(events, Arc::downgrade(&session));
    }
    session
}

fn welcome(name: [u8; 16], mount: &Mount) -> Vec<u8> {
    let mount = serde_json::to_vec(mount).expect("a mount has only strings");
    let length = u32::try_from(mount.len()).expect("paths are short").to_le_bytes();
    [&MAGIC[..], &name, &length, &mount].concat()
}
