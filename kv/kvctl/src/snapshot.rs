//! The commands `snapshot save`, `status` and `restore`. A snapshot ends with the SHA-256 of its contents, which
//! reveals corruption.

mod restore;

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    process::ExitCode,
};

use bytes::Buf as _;
use digest_io::IoWrapper;
use kv_api::etcdserverpb::{SnapshotRequest, StatusRequest, maintenance_client::MaintenanceClient};
use kv_bolt::Reader;
use kv_client::{Client, ErrorKind, connect::Channel};
use sha2::{Digest as _, Sha256};
use tonic::metadata::MetadataValue;

use crate::{
    CliError, cluster,
    flags::{Session, Snapshot, only},
    json,
    output::{Format, Output, table},
};

/// The length in bytes of the checksum at the end of a snapshot.
const CHECKSUM: u64 = 32;
/// The sector size. A snapshot without its checksum is a whole number of sectors.
const SECTOR: u64 = 512;

pub(crate) async fn save(session: &Session, args: &[String]) -> Result<ExitCode, CliError> {
    let file = only(args, "snapshot save expects one argument")?;
    let part = format!("{file}.part");
    let file = Path::new(&file);
    let failed = |error: kv_client::Error| CliError::from(error).with_code(5);
    let io_failed =
        |error: io::Error| CliError::error(format!("could not write {part}: {error}")).with_code(5);
    let mut client = MaintenanceClient::new(source(&session.client).await.map_err(failed)?)
        .max_decoding_message_size(64 << 20);
    let blobs = client.snapshot(SnapshotRequest {}).await.map_err(|status| failed(status.into()))?;
    // Remove any file left by an interrupted save, since reusing it would keep its permissions. If the removal fails,
    // `create_new` below reports an error.
    let _ = std::fs::remove_file(&part);
    let mut out = File::options().write(true).create_new(true).mode(0o600).open(&part).map_err(io_failed)?;
    let mut blobs = blobs.into_inner();
    while let Some(response) = blobs.message().await.map_err(|status| failed(status.into()))? {
        out.write_all(&response.blob).map_err(io_failed)?;
    }
    warn_without_leader(&mut client).await;
    out.sync_all().map_err(io_failed)?;
    check(Path::new(&part))?;
    std::fs::rename(&part, file)?;
    say!("Snapshot saved at {}", file.display());
    Ok(ExitCode::SUCCESS)
}

/// Selects an up-to-date member if possible. Otherwise selects any member, whose data may be the only copy left.
async fn source(client: &Client) -> Result<Channel, kv_client::Error> {
    if client.endpoints().len() > 1
        && let Ok(channel) = client.reach().await
    {
        return Ok(channel);
    }
    client.reach_any().await
}

/// Warns if the member has no leader. This runs after the snapshot is saved, because the member may not notice a
/// partition until then.
async fn warn_without_leader(client: &mut MaintenanceClient<Channel>) {
    let mut probe = tonic::Request::new(StatusRequest {});
    probe.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    let answer = client.status(probe).await;
    if answer.is_err_and(|status| ErrorKind::of(&status) == Some(ErrorKind::NoLeader)) {
        eprintln!(
            "warning: this member follows no leader, so its snapshot may lack what the others have written since"
        );
    }
}

fn open(file: &Path) -> Result<(File, u64), CliError> {
    let opened = File::open(file).and_then(|file| Ok((file.metadata()?.len(), file)));
    let (length, opened) = opened.map_err(|error| {
        let why = match error.kind() {
            io::ErrorKind::NotFound => "no such file or directory".to_owned(),
            _ => error.to_string(),
        };
        CliError::error(format!("stat {}: {why}", file.display()))
    })?;
    Ok((opened, length))
}

/// Returns whether a snapshot file of this length ends with a checksum. The file `member/snap/db` in etcd's data
/// directory has no checksum.
fn has_checksum(length: u64) -> bool {
    length % SECTOR == CHECKSUM
}

fn check(file: &Path) -> Result<(), CliError> {
    let (mut input, length) = open(file)?;
    let body = length.checked_sub(CHECKSUM).ok_or_else(|| CliError::error("the snapshot is cut short"))?;
    let mut digest = IoWrapper(Sha256::new());
    io::copy(&mut (&mut input).take(body), &mut digest)?;
    let mut expected = [0; CHECKSUM as usize];
    input.read_exact(&mut expected)?;
    let got = digest.0.finalize();
    if got.as_slice() == expected {
        return Ok(());
    }
    let text = format!("expected sha256 {expected:?}, got {:?}", got.as_slice()).replace(", ", " ");
    let hint = format!("`{}` is damaged or cut short: save it again", file.display());
    Err(CliError { hint: Some(hint), ..CliError::error(text.replacen("] got", "], got", 1)) })
}

/// Runs the snapshot commands that need no cluster.
pub(crate) async fn offline(command: &Snapshot, out: Output) -> Result<ExitCode, CliError> {
    match command {
        Snapshot::Restore(restore) => restore::restore(restore).await,
        Snapshot::Status { args } => {
            status(Path::new(&only(args, "snapshot status requires exactly one argument")?), out)
        }
        Snapshot::Save { .. } => Err(CliError::error("this needs a cluster")),
    }
}

fn status(file: &Path, out: Output) -> Result<ExitCode, CliError> {
    let (opened, length) = open(file)?;
    let length = if has_checksum(length) {
        check(file)?;
        length - CHECKSUM
    } else {
        length
    };
    let snapshot = Reader::open(opened)?;
    let mut hash = Checksum::default();
    let mut keys = 0_u64;
    let mut revision = 0;
    for bucket in snapshot.buckets()? {
        hash.add(&bucket);
        snapshot.each(&bucket, &mut |key, value| {
            hash.add(&key);
            hash.add(&value);
            if bucket == "key" {
                revision = key.clone().try_get_i64().unwrap_or(0);
            }
            keys += 1;
            Ok(())
        })?;
    }
    let hash = hash.crc;
    let cells = [format!("{hash:x}"), revision.to_string(), keys.to_string(), cluster::size(length as i64)];
    match out.format {
        Format::Table => table(&["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE"], &[cells.to_vec()]),
        Format::Json => say!(
            "{}",
            json::full(&[
                ("hash", hash.to_string()),
                ("revision", revision.to_string()),
                ("totalKey", keys.to_string()),
                ("totalSize", length.to_string()),
            ])
        ),
        Format::Fields => {
            say!("\"Hash\" : {hash}\n\"Revision\" : {revision}\n\"Keys\" : {keys}\n\"Size\" : {length}");
        }
        Format::Simple => say!("{}", cells.join(", ")),
        Format::Protobuf => return Err(out.unsupported()),
    }
    Ok(ExitCode::SUCCESS)
}

/// CRC-32C, by which etcdctl identifies snapshots.
#[derive(Default)]
struct Checksum {
    crc: u32,
}

impl Checksum {
    const TABLE: [u32; 256] = {
        let mut table = [0; 256];
        let mut at = 0;
        while at < 256 {
            let mut sum = at as u32;
            let mut bit = 0;
            while bit < 8 {
                sum = sum >> 1 ^ if sum & 1 == 1 { 0x82f6_3b78 } else { 0 };
                bit += 1;
            }
            table[at] = sum;
            at += 1;
        }
        table
    };

    fn add(&mut self, bytes: &[u8]) {
        let next = |sum: u32, byte: &u8| sum >> 8 ^ Self::TABLE[usize::from(sum as u8 ^ byte)];
        self.crc = !bytes.iter().fold(!self.crc, next);
    }
}
