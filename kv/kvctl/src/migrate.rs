//! `migrate`: turns the v2 keys of a stopped member into v3 keys. The member stores the v3 keys at its next start.
//!
//! As in etcdctl, a transformer reads the nodes as JSON and writes `KeyValue` messages, each prefixed by its length as
//! eight little-endian bytes.

use std::{
    fs::File,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    time::UNIX_EPOCH,
};

use bytes::{Buf as _, Bytes};
use kv_api::{
    etcdserverpb::{RangeResponse, ResponseHeader},
    mvccpb::KeyValue,
};
use kv_core::v2::{Node, descendants};
use kv_offline::StateCopy;
use prost::Message as _;

use crate::CliError;

#[derive(clap::Args)]
pub(crate) struct Migrate {
    /// The member's data directory
    #[arg(long)]
    data_dir: PathBuf,
    /// The member's write-ahead log directory, if separate
    #[arg(long, default_value = "")]
    wal_dir: String,
    /// Leave out keys that expire; otherwise they become permanent
    #[arg(long)]
    no_ttl: bool,
    /// Program that converts the keys
    #[arg(long, default_value = "")]
    transformer: String,
}

pub(crate) fn migrate(args: &Migrate) -> Result<ExitCode, CliError> {
    let lock = File::open(args.data_dir.join("member/lock"));
    if lock.as_ref().is_ok_and(|lock| lock.try_lock().is_err()) {
        return Err(CliError::error(format!(
            "a member runs on `{}`: stop it first",
            args.data_dir.display()
        )));
    }
    let wal_dir = (!args.wal_dir.is_empty()).then(|| Path::new(&args.wal_dir));
    let state = StateCopy::take(&args.data_dir, wal_dir, &args.data_dir)?;
    let mut nodes = descendants(state.view(), "/")?;
    // Hidden nodes are left out, as by etcdctl.
    nodes.retain(|node| !node.path.contains("/_") && (!args.no_ttl || node.expires_ms == 0));
    if nodes.is_empty() {
        say!("no v2 keys to migrate");
        return Ok(ExitCode::SUCCESS);
    }
    let kvs = match args.transformer.as_str() {
        "" => {
            say!("using default transformer");
            let pair =
                |node: Node| KeyValue { key: node.path.into(), value: node.value, ..KeyValue::default() };
            nodes.into_iter().filter(|node| !node.dir).map(pair).collect()
        }
        program => transform(program, &nodes).map_err(|error| {
            CliError::error(format!("failed to transform keys with `{program}`: {error}"))
        })?,
    };
    let header = Some(ResponseHeader { revision: state.view().revision(), ..ResponseHeader::default() });
    let keys = RangeResponse { header, kvs, ..RangeResponse::default() }.encode_to_vec();
    kv_offline::write_file(&kv_offline::migration_file(&args.data_dir), |file| file.write_all(&keys))?;
    say!("finished transforming keys");
    Ok(ExitCode::SUCCESS)
}

fn transform(program: &str, nodes: &[Node]) -> io::Result<Vec<KeyValue>> {
    let mut child = Command::new(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let mut input = io::BufWriter::new(child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?);
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
    let output = std::thread::scope(|scope| {
        scope.spawn(move || {
            nodes.iter().try_for_each(|node| serde_json::to_writer(&mut input, &node.to_json(now_ms)))
        });
        child.wait_with_output()
    })?;
    if !output.status.success() {
        return Err(io::Error::other(output.status.to_string()));
    }
    let mut rest = Bytes::from(output.stdout);
    let mut pairs = Vec::new();
    while !rest.is_empty() {
        let length = rest.try_get_u64_le().ok().filter(|length| *length <= rest.len() as u64);
        let pair = length.and_then(|length| KeyValue::decode(rest.split_to(length as usize)).ok());
        pairs.push(
            pair.filter(|pair| !pair.key.is_empty())
                .ok_or_else(|| io::Error::other("its output is not a sequence of KeyValue messages"))?,
        );
    }
    Ok(pairs)
}
