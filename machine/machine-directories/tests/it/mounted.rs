//! A directory that is served and mounted here. A few lines carry the messages, as `hostos-directories` does on a
//! machine.

use std::fs::{self, File, OpenOptions};
use std::io::{Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};
use std::thread;

use hostos_api::directories::{
    END, LARGEST_MESSAGE, MAGIC, Mount, NOTICE_CHANGED, NOTICE_INVALID_NAME, OPCODE_CAN_INVALIDATE,
};
use machine_directories::{Share, prepare_process, serve};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use tempfile::TempDir;

pub(crate) struct Mounted {
    /// The directory on the workstation.
    pub(crate) here: PathBuf,
    /// The same as a container sees it.
    pub(crate) there: PathBuf,
    /// What the machine is notified of, below the directory.
    pub(crate) changes: Receiver<String>,
    /// Requests that a program had to wait for.
    pub(crate) round_trips: Arc<AtomicUsize>,
    _dir: TempDir,
}

impl Mounted {
    /// Nothing where this user may not mount.
    pub(crate) fn new(read_only: bool) -> Option<Self> {
        let private = MsFlags::MS_PRIVATE | MsFlags::MS_REC;
        let is_alone = unshare(CloneFlags::CLONE_NEWNS).is_ok()
            && mount(None::<&str>, "/", None::<&str>, private, None::<&str>).is_ok();
        let fuse = OpenOptions::new().read(true).write(true).open("/dev/fuse");
        let (true, Ok(fuse)) = (is_alone, fuse) else {
            must_run::skip("mounting needs root and /dev/fuse");
            return None;
        };
        let dir = tempfile::tempdir().expect("a directory");
        let (here, there) = (dir.path().join("here"), dir.path().join("there"));
        for path in [&here, &there, &here.join("secret")] {
            fs::create_dir(path).expect("made");
        }
        fs::write(here.join("secret/key"), "x").expect("written");
        prepare_process();
        let (server, machine) = UnixStream::pair().expect("a pair");
        let share = Share {
            source: here.clone(),
            mount: Mount { target: "/there".into(), source: "here".into(), read_only },
            hidden: vec![here.join("secret"), here.join("future")],
        };
        thread::spawn(move || serve(server, &share, |_| {}).expect("served"));
        let options = format!("fd={},rootmode=40000,user_id=0,group_id=0,allow_other", fuse.as_raw_fd());
        let safe = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOATIME;
        mount(Some("here"), &there, Some("fuse.test"), safe, Some(options.as_str())).expect("mounted");
        let round_trips = Arc::default();
        let changes = carry(fuse, machine, Arc::clone(&round_trips));
        Some(Self { here, there, changes, round_trips, _dir: dir })
    }

    pub(crate) fn there(&self, name: &str) -> PathBuf {
        self.there.join(name)
    }

    pub(crate) fn here(&self, name: &str) -> PathBuf {
        self.here.join(name)
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = umount2(Path::new(&self.there), MntFlags::MNT_DETACH);
    }
}

/// FORGET, RELEASE, RELEASEDIR and BATCH_FORGET.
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
    let ((invalidate, names), mut kernel) = (channel::<Vec<u8>>(), fuse.try_clone().expect("cloned"));
    thread::spawn(move || names.iter().for_each(|notice| drop(kernel.write(&notice))));
    let (mut requests, mut replies) = (fuse.try_clone().expect("cloned"), port.try_clone().expect("cloned"));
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
                // The test may not care.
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
