//! A test fixture that serves a directory as an ordinary user and mounts it locally. A small loop passes the messages
//! in place of the real transports, and the machine's real code replays the changes.
//!
//! Credentials are per thread. After the mount, a test also runs as that ordinary user, until it switches to another
//! uid.

use std::fs::{File, OpenOptions};
use std::io::{IoSlice, IoSliceMut, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::chown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use hostos_api::directories::{
    END, LARGEST_MESSAGE, MAGIC, Mount, NOTICE_CHANGED, NOTICE_INVALID_NAME, OPCODE_CAN_INVALIDATE,
};
use machine_directories::{Handled, Server, Share, prepare_process, serve};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid};
use tempfile::TempDir;

use crate::replay::replay;

/// The workstation's user.
pub(crate) const USER: u32 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transport {
    Virtiofs,
    Serial,
}

pub(crate) struct Mounted {
    /// The directory on the workstation.
    pub(crate) here: PathBuf,
    /// The directory as a container sees it.
    pub(crate) there: PathBuf,
    /// The virtiofs root directory, which contains the shares. `here` is share number 1.
    pub(crate) root: PathBuf,
    pub(crate) server: Option<Server>,
    /// The paths in the change notifications that the machine receives over a serial port. They are relative to the
    /// shared directory.
    pub(crate) changes: Option<Receiver<String>>,
    /// The number of requests that a program had to wait for.
    pub(crate) round_trips: Arc<AtomicUsize>,
    _dir: TempDir,
}

impl Mounted {
    /// One mount for each transport in turn.
    pub(crate) fn each(read_only: bool) -> impl Iterator<Item = Self> {
        [Transport::Virtiofs, Transport::Serial]
            .into_iter()
            .filter_map(move |transport| Self::new(transport, read_only))
    }

    pub(crate) fn virtiofs() -> Option<Self> {
        Self::new(Transport::Virtiofs, false)
    }

    /// Mounts a new directory, or returns `None` if this user may not mount.
    pub(crate) fn new(transport: Transport, read_only: bool) -> Option<Self> {
        let is_alone = test_kit::own_mounts();
        let fuse = OpenOptions::new().read(true).write(true).open("/dev/fuse");
        let (true, Ok(fuse)) = (is_alone, fuse) else {
            must_run::skip("mounting needs root and /dev/fuse");
            return None;
        };
        println!("over {transport:?}");
        prepare_process();
        let dir = tempfile::tempdir().expect("a directory");
        let top = dir.path().canonicalize().expect("a path");
        chown(&top, Some(USER), Some(USER)).expect("given to the user");
        let [here, there, root] = ["here", "there", "root"].map(|name| top.join(name));
        become_user(USER);
        sh(&top, "chmod 755 .; mkdir -p here/secret here/deep/keys there root; echo x > here/secret/key");
        let hidden = vec![here.join("secret"), here.join("future"), here.join("deep/keys")];
        let attach = |target: &Path, more: &str| {
            let options =
                format!("fd={},rootmode=40000,user_id=0,group_id=0,allow_other{more}", fuse.as_raw_fd());
            let restrictions = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOATIME;
            as_user(0, || {
                mount(Some("here"), target, Some("fuse.test"), restrictions, Some(options.as_str()))
            })
            .expect("mounted");
        };
        let round_trips = Arc::default();
        let mut server = None;
        let mut changes = None;
        if transport == Transport::Serial {
            let (ours, machine) = UnixStream::pair().expect("a pair");
            let mount = Mount { target: "/there".into(), source: "here".into(), read_only };
            let share = Share { source: here.clone(), mount, hidden };
            thread::spawn(move || serve(ours, &share, |_| {}));
            attach(&there, "");
            changes = Some(carry(fuse, machine, Arc::clone(&round_trips)));
        } else {
            let (ring, doorbell) = channel();
            let ours =
                server.insert(Server::new(move || ring.send(()).unwrap_or_default()).expect("a server"));
            ours.add(1, &here, read_only, &hidden).expect("shared");
            attach(&root, ",default_permissions");
            let ours = ours.clone();
            let counter = Arc::clone(&round_trips);
            let path = root.clone();
            let (attached, is_attached) = channel();
            thread::spawn(move || pass(&fuse, &ours, &counter, || attached.send(()).unwrap_or_default()));
            as_user(0, || thread::spawn(move || replay(&path, &doorbell)));
            is_attached.recv_timeout(Duration::from_secs(20)).expect("the replay begins");
            bind(&root.join("1"), &there);
        }
        Some(Self { here, there, root, server, changes, round_trips, _dir: dir })
    }

    pub(crate) fn there(&self, name: &str) -> PathBuf {
        self.there.join(name)
    }

    pub(crate) fn here(&self, name: &str) -> PathBuf {
        self.here.join(name)
    }

    /// Runs a script on the workstation, and waits until its changes are replayed.
    pub(crate) fn change(&self, script: &str) {
        sh(&self.here, script);
        self.settle();
    }

    pub(crate) fn settle(&self) {
        assert!(self.server.as_ref().expect("virtiofs").settle(Duration::from_secs(30)), "not replayed");
    }

    /// Creates a directory next to the shared directory on the workstation, and returns its path.
    pub(crate) fn beside(&self, name: &str) -> PathBuf {
        sh(&self.here, &format!("mkdir ../{name}"));
        self.here.with_file_name(name)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        become_user(0);
        for path in [&self.there.with_file_name("bound"), &self.there, &self.root] {
            let _ = umount2(path, MntFlags::MNT_DETACH | MntFlags::MNT_FORCE);
        }
    }
}

/// Creates a bind mount, as the engine does for a container.
pub(crate) fn bind(source: &Path, target: &Path) {
    as_user(0, || mount(Some(source), target, None::<&str>, MsFlags::MS_BIND, None::<&str>)).expect("bound");
}

/// Switches to this user. The saved uid stays 0, so that the thread can switch back.
fn become_user(id: u32) {
    let uid = Uid::from_raw(id);
    let gid = Gid::from_raw(id);
    set_thread_res_uid(Uid::ROOT, Uid::ROOT, Uid::ROOT).expect("root");
    set_thread_groups(&[]).expect("no groups");
    set_thread_res_gid(gid, gid, gid).expect("a group");
    set_thread_res_uid(uid, uid, Uid::ROOT).expect("a user");
}

pub(crate) fn as_user<T>(id: u32, work: impl FnOnce() -> T) -> T {
    let before = geteuid().as_raw();
    become_user(id);
    let result = work();
    become_user(before);
    result
}

/// The output of a script that must succeed.
#[track_caller]
pub(crate) fn sh(dir: &Path, script: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-ec", &format!("umask 022; cd \"$0\"; {script}")]).arg(dir).current_dir("/").env_clear();
    let output =
        command.env("PATH", "/usr/local/bin:/usr/bin:/bin").env("HOME", dir).output().expect("sh runs");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{script}\n{text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

/// Passes messages between the kernel and the server, splitting requests and replies at odd offsets as a virtqueue may.
fn pass(mut fuse: &File, server: &Server, round_trips: &AtomicUsize, on_read: impl Fn()) {
    let mut request = vec![0; 2 << 20];
    let mut reply = vec![0; 2 << 20];
    while let Ok(length) = fuse.read(&mut request) {
        round_trips.fetch_add(usize::from(!IN_BACKGROUND.contains(&request[4])), Ordering::Relaxed);
        let (head, rest) = request[..length].split_at(33);
        let (middle, tail) = rest.split_at(rest.len() / 2);
        let (first, rest) = reply.split_at_mut(9);
        let (second, third) = rest.split_at_mut(5000);
        // The client may have been interrupted.
        let _ = match server
            .handle(&[head, middle, tail].map(IoSlice::new), &mut [first, second, third].map(IoSliceMut::new))
        {
            Handled::Done(0) => continue,
            Handled::Done(length) => fuse.write(&reply[..length]),
            Handled::Later(job) => fuse.write(&job()),
        };
        if request[4] == READ {
            on_read();
        }
    }
}

const READ: u8 = 15;
/// The opcodes that no program waits for: FORGET, RELEASE, RELEASEDIR and BATCH_FORGET.
const IN_BACKGROUND: [u8; 4] = [2, 18, 29, 42];

fn carry(fuse: File, mut port: UnixStream, round_trips: Arc<AtomicUsize>) -> Receiver<String> {
    let (change, changes) = channel();
    port.write_all(&[&MAGIC[..], &[7; 16]].concat()).expect("a session begins");
    let mut start = [0; 36];
    port.read_exact(&mut start).expect("an answer");
    let length = u32::from_le_bytes(start[32..].try_into().expect("four bytes"));
    port.read_exact(&mut vec![0; length as usize]).expect("a mount");
    port.write_all(
        &[&40_u32.to_le_bytes()[..], &OPCODE_CAN_INVALIDATE.to_le_bytes(), &[0; 32], &END].concat(),
    )
    .expect("sent");
    let (invalidate, names) = channel::<Vec<u8>>();
    let mut kernel = fuse.try_clone().expect("cloned");
    thread::spawn(move || names.iter().for_each(|notice| drop(kernel.write(&notice))));
    let mut requests = fuse.try_clone().expect("cloned");
    let mut replies = port.try_clone().expect("cloned");
    thread::spawn(move || {
        let mut bytes = vec![0; LARGEST_MESSAGE + END.len()];
        while let Ok(length) = requests.read(&mut bytes[..LARGEST_MESSAGE]) {
            round_trips.fetch_add(usize::from(!IN_BACKGROUND.contains(&bytes[4])), Ordering::Relaxed);
            bytes[length..length + END.len()].copy_from_slice(&END);
            port.write_all(&bytes[..length + END.len()]).expect("sent");
        }
    });
    thread::spawn(move || {
        let mut bytes = vec![0; LARGEST_MESSAGE];
        while replies.read_exact(&mut bytes[..16]).is_ok() {
            let length = u32::from_le_bytes(bytes[..4].try_into().expect("four bytes")) as usize;
            replies.read_exact(&mut bytes[16..length]).expect("the rest");
            if bytes[4..8] == NOTICE_CHANGED.to_le_bytes() {
                // The test may have dropped the receiver.
                let _ = change.send(String::from_utf8_lossy(&bytes[16..length]).into_owned());
                continue;
            }
            if bytes[4..8] == NOTICE_INVALID_NAME.to_le_bytes() {
                invalidate.send(bytes[..length].to_vec()).expect("queued");
                continue;
            }
            // The client may have been interrupted.
            let _ = (&fuse).write(&bytes[..length]);
        }
    });
    changes
}
