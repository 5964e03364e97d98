//! Implements `make-mirror`, which copies keys to another cluster and then replicates every change until it is
//! interrupted.

use std::{
    convert::Infallible,
    path::PathBuf,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::{BufMut as _, Bytes, BytesMut};
use clap::{ArgAction, Args};
use kv_api::etcdserverpb::{RangeRequest, RequestOp};
use kv_client::{Client, Config, EventType, Tls, Trust, Txn, WatchError, WatchOptions, op, prefix_end};
use tonic::{Code, Status};

use crate::{CliError, flags::Session, password};

/// The number of keys that are read per request.
const PAGE: i64 = 1000;
/// The interval between progress reports.
const REPORT: Duration = Duration::from_secs(30);
const RETRY: Duration = Duration::from_secs(1);

#[derive(Args)]
pub(crate) struct MakeMirror {
    /// Endpoint of the destination cluster
    #[arg(value_name = "DESTINATION")]
    args: Vec<String>,
    /// Copy the keys with this prefix only
    #[arg(long, default_value = "")]
    prefix: String,
    /// Replace --prefix with this prefix in the destination
    #[arg(long, default_value = "")]
    dest_prefix: String,
    /// Strip --prefix from the keys in the destination
    #[arg(long)]
    no_dest_prefix: bool,
    /// Copy only the changes from this revision onwards, not earlier data
    #[arg(long, default_value_t = 0)]
    rev: i64,
    /// Maximum number of changes in a transaction
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..))]
    max_txn_ops: u32,
    /// TLS client certificate for the destination cluster
    #[arg(long)]
    dest_cert: Option<PathBuf>,
    /// Private key for --dest-cert
    #[arg(long)]
    dest_key: Option<PathBuf>,
    /// CA for verifying the destination cluster's certificates
    #[arg(long)]
    dest_cacert: Option<PathBuf>,
    /// Allow plain HTTP unless the destination is an https URL; `=false` forces TLS
    #[arg(long, default_value_t = true, default_missing_value = "true")]
    #[arg(action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    dest_insecure_transport: bool,
    /// Login for the destination cluster: NAME or NAME:PASSWORD
    #[arg(long)]
    dest_user: Option<String>,
    /// Password, if not given in --dest-user
    #[arg(long)]
    dest_password: Option<String>,
}

pub(crate) async fn make_mirror(session: &Session, command: MakeMirror) -> Result<ExitCode, CliError> {
    let [destination] = &command.args[..] else {
        return Err(CliError::arguments("make-mirror takes one destination argument"));
    };
    if command.no_dest_prefix && !command.dest_prefix.is_empty() {
        let text = "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one";
        return Err(CliError::arguments(text));
    }
    let to = destination_client(session, destination, &command).await?;
    let mirror = Mirror {
        names: Names::of(&command),
        from: session.client.clone(),
        to,
        max_txn_ops: command.max_txn_ops as usize,
        copied: Arc::default(),
    };
    let copied = mirror.copied.clone();
    let report = async move {
        loop {
            tokio::time::sleep(REPORT).await;
            say!("{}", copied.load(Ordering::Relaxed));
        }
    };
    tokio::select! {
        ended = mirror.run(command.rev) => match ended {
            Ok(never) => match never {},
            Err(failure) => Err(failure),
        },
        () = report => Ok(ExitCode::SUCCESS),
    }
}

async fn destination_client(
    session: &Session,
    destination: &str,
    command: &MakeMirror,
) -> Result<Client, CliError> {
    let mut config = Config::new([destination]);
    config.connect_timeout = session.config.connect_timeout;
    config.request_timeout = session.config.request_timeout;
    let own = match (&command.dest_cert, &command.dest_key) {
        (Some(cert), Some(key)) => Some((cert.as_path(), key.as_path())),
        (None, None) => None,
        _ => return Err(CliError::arguments("--dest-cert and --dest-key must both be given, or neither")),
    };
    let wants_tls = !command.dest_insecure_transport || destination.starts_with("https://");
    if wants_tls || own.is_some() || command.dest_cacert.is_some() {
        let trust = command.dest_cacert.as_deref().map_or(Trust::System, Trust::Ca);
        config.tls = Some(Tls::new(trust, own)?);
    }
    let client = Client::new(config)?;
    let Some(user) = &command.dest_user else { return Ok(client) };
    let (name, password) = match (&command.dest_password, user.split_once(':')) {
        (Some(password), _) => (user.as_str(), password.clone()),
        (None, Some((name, password))) => (name, password.to_owned()),
        (None, None) => (user.as_str(), password::read_hidden("Destination Password: ")?),
    };
    client.stay_logged_in(name, &password).await?;
    Ok(client)
}

/// Maps source keys to destination keys.
struct Names {
    prefix: Bytes,
    instead: Bytes,
}

impl Names {
    fn of(command: &MakeMirror) -> Self {
        let prefix = Bytes::from(command.prefix.clone());
        let instead = match (command.no_dest_prefix, command.dest_prefix.as_str()) {
            (true, _) => Bytes::new(),
            (false, "") => prefix.clone(),
            (false, other) => Bytes::from(other.to_owned()),
        };
        Self { prefix, instead }
    }

    fn there(&self, key: &Bytes) -> Bytes {
        let rest = key.strip_prefix(&self.prefix[..]).unwrap_or(key);
        let mut name = BytesMut::with_capacity(self.instead.len() + rest.len());
        name.put_slice(&self.instead);
        name.put_slice(rest);
        name.freeze()
    }
}

struct Mirror {
    names: Names,
    from: Client,
    to: Client,
    /// The maximum number of operations in one transaction.
    max_txn_ops: usize,
    copied: Arc<AtomicU64>,
}

impl Mirror {
    async fn run(&self, from: i64) -> Result<Infallible, CliError> {
        let next = if from > 0 { from } else { 1 + self.copy_all().await? };
        self.follow(next).await
    }

    /// Returns the keys to copy, as a range. Without a prefix that is everything.
    fn range(&self) -> (Bytes, Bytes) {
        let all = Bytes::from_static(&[0]);
        match self.names.prefix.is_empty() {
            true => (all.clone(), all),
            false => (self.names.prefix.clone(), prefix_end(&self.names.prefix)),
        }
    }

    /// Copies the existing keys, and returns the revision at which they were read.
    async fn copy_all(&self) -> Result<i64, CliError> {
        let (mut key, range_end) = self.range();
        let mut revision = 0;
        loop {
            let request = RangeRequest {
                key: key.clone(),
                range_end: range_end.clone(),
                limit: PAGE,
                revision,
                ..Default::default()
            };
            let page = retry("read the source", || self.from.range(request.clone())).await?;
            if revision == 0 {
                revision = page.header.unwrap_or_default().revision;
            }
            for pair in &page.kvs {
                self.write(vec![op::put(self.names.there(&pair.key), pair.value.clone())]).await?;
            }
            if !page.more {
                return Ok(revision);
            }
            let Some(last) = page.kvs.last() else { return Ok(revision) };
            // The next key after the last one.
            let mut next = BytesMut::from(&last.key[..]);
            next.put_u8(0);
            key = next.freeze();
        }
    }

    /// Copies changes continuously, starting at `start_revision`. The changes of one source transaction are written in
    /// one transaction, unless they exceed the limit of operations per transaction.
    async fn follow(&self, start_revision: i64) -> Result<Infallible, CliError> {
        let (key, range_end) = self.range();
        // With notifications, the watch of a quiet prefix can resume after a compaction.
        let options =
            WatchOptions { key, range_end, start_revision, progress_notify: true, ..WatchOptions::default() };
        let ended = |error: WatchError| match error {
            WatchError::Compacted(_) => {
                CliError::error("etcdserver: mvcc: required revision has been compacted")
            }
            error => CliError::from(error),
        };
        let mut watch = match self.from.watch(options).await {
            Err(kv_client::Error::Watch(error)) => return Err(ended(error)),
            watch => watch?,
        };
        loop {
            let mut ops = Vec::new();
            let mut revision = 0;
            for event in watch.next().await.map_err(ended)?.events {
                let kind = event.r#type();
                let pair = event.kv.unwrap_or_default();
                if pair.mod_revision != revision || ops.len() >= self.max_txn_ops {
                    self.write(std::mem::take(&mut ops)).await?;
                }
                revision = pair.mod_revision;
                let name = self.names.there(&pair.key);
                ops.push(match kind {
                    EventType::Put => op::put(name, pair.value),
                    EventType::Delete => op::delete(name),
                });
            }
            self.write(ops).await?;
        }
    }

    async fn write(&self, ops: Vec<RequestOp>) -> Result<(), CliError> {
        if !ops.is_empty() {
            retry("write to the destination", || self.to.txn(Txn::new().then(ops.clone()))).await?;
            self.copied.fetch_add(ops.len() as u64, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Retries a call until an outage is over. The mirror must not exit during an outage, because a restarted mirror would
/// miss the deletions that happened meanwhile.
async fn retry<T, F: Future<Output = kv_client::Result<T>>>(
    what: &str,
    call: impl Fn() -> F,
) -> kv_client::Result<T> {
    loop {
        match call().await {
            Err(error) if is_outage(&error) => eprintln!("warning: could not {what}, trying again: {error}"),
            outcome => return outcome,
        }
        tokio::time::sleep(RETRY).await;
    }
}

fn is_outage(error: &kv_client::Error) -> bool {
    match error {
        kv_client::Error::NoEndpoint { .. } | kv_client::Error::Timeout(_) => true,
        kv_client::Error::Etcd(kind) => Status::from(*kind).code() == Code::Unavailable,
        // A broken connection can produce any of these codes.
        kv_client::Error::Status(status) => {
            matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled | Code::Internal)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_kept_replaced_or_left_out() {
        let names = |prefix: &'static str, instead: &'static str| Names {
            prefix: Bytes::from_static(prefix.as_bytes()),
            instead: Bytes::from_static(instead.as_bytes()),
        };
        let key = Bytes::from_static(b"a/a/1");
        for (names, expected) in [
            (names("a/", "a/"), "a/a/1"),
            (names("a/", "b/"), "b/a/1"),
            (names("a/", ""), "a/1"),
            (names("", "b/"), "b/a/a/1"),
        ] {
            assert_eq!(names.there(&key), expected);
        }
    }
}
