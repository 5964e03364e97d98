//! The sending side of a transfer, which `--output type=local` uses.

use std::collections::HashMap;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use bytes::Bytes;
use engine_image::dirfd;
use rustix::fs::{AtFlags, FileType};

use super::tree::at;
use super::{DATA, ERROR, FINISH, REQUEST, STAT, listing};
use crate::messages::session::{Packet, Stat};
use engine_grpc::{self as grpc, Receiver, Sender, Status};

/// The size in bytes of a file chunk, and also of a batch of packets.
const PIECE: usize = 32 * 1024;
/// The number of batches buffered between the disk and the connection.
const QUEUE: usize = 16;

/// An entry of the listing, with its location on disk.
struct Listed<'a> {
    stat: Stat,
    root: BorrowedFd<'a>,
    path: PathBuf,
}

/// Sends the files below each root directory, and waits until the receiver has finished. If a root has a name, its
/// files are placed in a directory of that name. `roots` must be sorted by name. Returns the number of bytes of file
/// content sent.
pub(crate) async fn send_trees(
    roots: Vec<(String, OwnedFd)>,
    sender: &Sender,
    receiver: &mut Receiver,
) -> Result<u64, Status> {
    let (batches, mut ready) = tokio::sync::mpsc::channel(QUEUE);
    let mut out = Output { batches, batch: Vec::new(), bytes: 0 };
    // Unbounded, because a receiver that cannot send its requests stops reading the listing.
    let (requests, requested) = mpsc::channel();
    let worker = tokio::task::spawn_blocking(move || {
        let mut entries = Vec::new();
        for (name, root) in &roots {
            entries.extend(list(root.as_fd(), name, &mut out)?);
        }
        out.send(&Packet { kind: STAT, ..Packet::default() })?;
        serve(&entries, &requested, &mut out)?;
        io::Result::Ok(out.bytes)
    });
    let read_requests = async move {
        loop {
            let packet: Packet = receiver.expect().await?;
            match packet.kind {
                // Sending fails if the worker has failed. The worker's error is reported below.
                REQUEST => drop(requests.send(packet.id)),
                FINISH => return Ok(()),
                ERROR => {
                    return Err(
                        format!("error from receiver: {}", String::from_utf8_lossy(&packet.data)).into()
                    );
                }
                _ => return Err(Status::failed("the client sent an unexpected packet")),
            }
        }
    };
    let forward = async move {
        while let Some(batch) = ready.recv().await {
            sender.send_frames(batch).await?;
        }
        Ok::<(), Status>(())
    };
    tokio::select! {
        biased;
        finished = read_requests => finished?,
        // Ends first only if the worker or the connection has failed.
        forwarded = forward => forwarded?,
    }
    let bytes = worker.await?.map_err(|error| format!("could not send the files: {error}"))?;
    sender.send(&Packet { kind: FINISH, ..Packet::default() }).await?;
    Ok(bytes)
}

/// Collects the packets of a blocking thread into batches.
struct Output {
    batches: tokio::sync::mpsc::Sender<Vec<u8>>,
    batch: Vec<u8>,
    bytes: u64,
}

impl Output {
    fn send(&mut self, packet: &Packet) -> io::Result<()> {
        grpc::frame(packet, &mut self.batch);
        self.bytes += packet.data.len() as u64;
        if self.batch.len() >= PIECE { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.batch.is_empty() {
            return Ok(());
        }
        self.batches
            .blocking_send(std::mem::take(&mut self.batch))
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

/// Lists a tree depth first, with each directory sorted bytewise, as receivers require.
fn list<'a>(root: BorrowedFd<'a>, name: &str, out: &mut Output) -> io::Result<Vec<Listed<'a>>> {
    let children = |path: &Path| {
        let names = dirfd::entries(dirfd::open_directory_in(root, path)?.as_fd())?;
        io::Result::Ok(names.iter().rev().map(|name| path.join(name)).collect::<Vec<PathBuf>>())
    };
    let mut entries = Vec::new();
    let mut first_names: HashMap<(u64, u64), Vec<u8>> = HashMap::new();
    let mut ahead = if name.is_empty() { children(Path::new(""))? } else { vec![PathBuf::from(".")] };
    while let Some(path) = ahead.pop() {
        let stat = rustix::fs::statat(root, &path, AtFlags::SYMLINK_NOFOLLOW)?;
        let mut entry = Stat {
            path: Path::new(name).join(&path).components().collect::<PathBuf>().into_os_string().into_vec(),
            mode: listing::go_mode(stat.st_mode),
            modified: stat.st_mtime.saturating_mul(1_000_000_000).saturating_add(stat.st_mtime_nsec as i64),
            major: rustix::fs::major(stat.st_rdev).into(),
            minor: rustix::fs::minor(stat.st_rdev).into(),
            ..Stat::default()
        };
        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Directory => ahead.extend(children(&path)?),
            FileType::Symlink => entry.link = rustix::fs::readlinkat(root, &path, Vec::new())?.into_bytes(),
            FileType::RegularFile => {
                entry.size = stat.st_size;
                if stat.st_nlink > 1 {
                    let first =
                        first_names.entry((stat.st_dev, stat.st_ino)).or_insert_with(|| entry.path.clone());
                    entry.link = if *first == entry.path { Vec::new() } else { first.clone() };
                }
            }
            _ => {}
        }
        out.send(&Packet { kind: STAT, stat: Some(entry.clone()), ..Packet::default() })?;
        entries.push(Listed { stat: entry, root, path });
    }
    Ok(entries)
}

/// Answers requests for file content until the channel `requested` is closed.
fn serve(entries: &[Listed<'_>], requested: &mpsc::Receiver<u32>, out: &mut Output) -> io::Result<()> {
    let mut buffer = vec![0; PIECE];
    loop {
        let id = match requested.try_recv() {
            Ok(id) => id,
            Err(_) => {
                out.flush()?;
                let Ok(id) = requested.recv() else { return Ok(()) };
                id
            }
        };
        let entry = entries.get(id as usize).filter(|entry| entry.stat.kind() == FileType::RegularFile);
        let Listed { stat: entry, root, path } =
            entry.ok_or_else(|| io::Error::other(format!("the client requested the unknown file {id}")))?;
        if entry.size > 0 {
            let mut file = dirfd::open_file_in(*root, path).map_err(at(entry))?;
            while let length @ 1.. = file.read(&mut buffer).map_err(at(entry))? {
                out.send(&Packet {
                    kind: DATA,
                    id,
                    data: Bytes::copy_from_slice(&buffer[..length]),
                    stat: None,
                })?;
            }
        }
        out.send(&Packet { kind: DATA, id, ..Packet::default() })?;
    }
}
