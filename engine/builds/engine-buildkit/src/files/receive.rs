//! The receiving side of a file transfer. It reads the file listing and then requests the content of selected files.

use std::collections::BTreeMap;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prost::Message;
use tokio::sync::mpsc;

use super::{DATA, ERROR, FINISH, REQUEST, STAT, listing};
use crate::messages::session::{Packet, Stat};
use engine_grpc::{self as grpc, Channel, Receiver, Sender, Status};

const METHOD: &str = "/moby.filesync.v1.FileSync/DiffCopy";
const MAX_ENTRIES: usize = 1_000_000;
const MAX_LISTING_BYTES: u64 = 256 << 20;
/// The maximum size of a Dockerfile or ignore file.
const MAX_SMALL_FILE: usize = 16 << 20;
/// The number of packets buffered between the connection and the disk.
pub(super) const QUEUE: usize = 128;

/// Fetches Dockerfiles and ignore files into memory, without caching. A missing file gives `None`.
pub(crate) async fn read_files(
    channel: &Channel,
    directory: &str,
    paths: &[String],
) -> Result<Vec<Option<Vec<u8>>>, Status> {
    let mut transfer = Transfer::open(channel, directory, &[], paths, &|_| ()).await?;
    let entries = transfer.list().await?;
    listing::validate(&entries)?;
    let found: Vec<_> = paths.iter().map(|path| listing::find_file(&entries, path.as_bytes())).collect();
    let mut contents: BTreeMap<usize, Vec<u8>> = found.iter().flatten().map(|&at| (at, Vec::new())).collect();
    let wanted: Vec<usize> = contents.keys().copied().collect();
    let (queue, mut packets) = mpsc::channel::<Packet>(QUEUE);
    let collect = async {
        while let Some(packet) = packets.recv().await {
            let position = packet.id as usize;
            let content = contents.get_mut(&position).ok_or_else(unexpected)?;
            content.extend_from_slice(&packet.data);
            let entry = &entries[position];
            if content.len() > MAX_SMALL_FILE {
                return Err(Status::failed(format!("{} is larger than the limit of 16 MiB", entry.shown())));
            }
            if content.is_empty() && entry.size > 0 {
                return Err(Status::failed(format!("{}: {UNREADABLE}", entry.shown())));
            }
        }
        Ok(())
    };
    tokio::try_join!(transfer.download(&wanted, queue), collect)?;
    Ok(found.iter().map(|at| contents.get(&(*at)?).cloned()).collect())
}

/// The message for a file that the client could not open. Clients send such a file as empty.
pub(super) const UNREADABLE: &str = "the client could not read the file; check its permissions";

/// One gRPC call that receives a client's directory.
pub(super) struct Transfer<'a> {
    sender: Sender,
    receiver: Receiver,
    bytes: u64,
    transferred: &'a (dyn Fn(u64) + Send + Sync),
}

impl<'a> Transfer<'a> {
    pub(super) async fn open(
        channel: &Channel,
        directory: &str,
        exclude: &[String],
        follow: &[String],
        transferred: &'a (dyn Fn(u64) + Send + Sync),
    ) -> Result<Transfer<'a>, Status> {
        let name = [directory.to_owned()];
        let fields = [("dir-name", &name[..]), ("exclude-patterns", exclude), ("followpaths", follow)];
        let metadata: Vec<_> = fields.into_iter().flat_map(|(key, values)| metadata(key, values)).collect();
        let (sender, receiver) = channel.open(METHOD, &metadata).await?;
        Ok(Transfer { sender, receiver, bytes: 0, transferred })
    }

    /// Receives the listing, without validating it.
    pub(super) async fn list(&mut self) -> Result<Vec<Stat>, Status> {
        let mut entries = Vec::new();
        while let Some(mut entry) = self.next(STAT).await?.stat {
            if entries.len() == MAX_ENTRIES || self.bytes > MAX_LISTING_BYTES {
                return Err(Status::failed(
                    "the context has more than 1,000,000 files or 256 MiB of names; \
                     list what the build does not need in .dockerignore",
                ));
            }
            // Drop all other extended attributes, which either describe the client's system or would be interpreted by
            // overlayfs.
            entry.xattrs.retain(|name, _| {
                name == "security.capability"
                    || name.starts_with("user.") && !name.starts_with("user.overlay.")
            });
            entries.push(entry);
        }
        entries.shrink_to_fit();
        Ok(entries)
    }

    /// Requests the content of these entries, forwards the chunks to `queue`, and ends the call. Stops early if `queue`
    /// is closed.
    pub(super) async fn download(
        mut self,
        wanted: &[usize],
        queue: mpsc::Sender<Packet>,
    ) -> Result<(), Status> {
        let mut requests = Vec::new();
        for &position in wanted {
            grpc::frame(&Packet { kind: REQUEST, id: position as u32, ..Packet::default() }, &mut requests);
        }
        let sender = self.sender.clone();
        // Read responses while sending the requests, because the client stops reading requests when its responses back
        // up.
        let pass_on = async {
            let mut unfinished = wanted.len();
            while unfinished > 0 {
                let packet = self.next(DATA).await?;
                unfinished -= usize::from(packet.data.is_empty());
                queue.send(packet).await.map_err(|_| Status::failed("the transfer was stopped"))?;
            }
            Ok(())
        };
        tokio::try_join!(sender.send_frames(requests), pass_on)?;
        drop(queue);
        self.finish().await
    }

    pub(super) async fn finish(mut self) -> Result<(), Status> {
        self.sender.send(&Packet { kind: FINISH, ..Packet::default() }).await?;
        self.next(FINISH).await?;
        (self.transferred)(self.bytes);
        self.sender.close();
        self.receiver.end().await
    }

    async fn next(&mut self, kind: i32) -> Result<Packet, Status> {
        let packet: Packet = self.receiver.expect().await?;
        if packet.kind == ERROR {
            return Err(Status::failed(format!(
                "error from sender: {}",
                String::from_utf8_lossy(&packet.data)
            )));
        }
        if packet.kind != kind {
            return Err(unexpected());
        }
        let before = self.bytes;
        self.bytes += packet.encoded_len() as u64;
        // Once per MiB is enough for a progress line.
        if before >> 20 != self.bytes >> 20 {
            (self.transferred)(self.bytes);
        }
        Ok(packet)
    }
}

fn unexpected() -> Status {
    Status::failed("the client sent a packet that was not requested")
}

/// Builds the gRPC metadata for one key. If any value is not valid in a header, all values are percent-encoded, and an
/// extra entry `KEY-encoded` says so.
fn metadata(key: &str, values: &[String]) -> Vec<(String, String)> {
    let is_plain = |value: &String| value.bytes().all(|b| matches!(b, b' '..=b'~')) && value.trim() == value;
    if values.iter().all(is_plain) {
        return values.iter().map(|value| (key.to_owned(), value.clone())).collect();
    }
    let encode = |value: &String| (key.to_owned(), utf8_percent_encode(value, NON_ALPHANUMERIC).to_string());
    values.iter().map(encode).chain([(format!("{key}-encoded"), "1".to_owned())]).collect()
}
