//! `snapshot restore` creates the data directory for a new cluster. The directory holds the unchanged snapshot and a
//! cluster description, which kvd imports at its first start.

use std::{
    fs::{self, File},
    io::{self, Read, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
};

use kv_api::{
    mvccpb::KeyValue,
    restored::{REVISION_BUMP, Restored},
};
use prost::Message as _;
use sha2::{Digest as _, Sha256};

use super::{CHECKSUM, check, has_checksum, open};
use crate::{
    CliError,
    flags::{self, only},
};

pub(super) async fn restore(command: &flags::Restore) -> Result<ExitCode, CliError> {
    let file = only(&command.args, "snapshot restore requires exactly one argument")?;
    let file = Path::new(&file);
    if command.bump_revision.is_some_and(|bump| bump > 0) != command.mark_compacted {
        return Err(CliError::arguments(
            "--mark-compacted required if --revision-bump > 0: give both --bump-revision N and --mark-compacted, or neither",
        ));
    }
    let mut restored = cluster(command).await?;
    let dir = command.data_dir.clone().unwrap_or_else(|| PathBuf::from(format!("{}.etcd", command.name)));
    if !is_free(&dir) {
        let text = format!("data-dir {:?} not empty or could not be read", dir.display().to_string());
        return Err(CliError::error(text));
    }
    if let Some(used) = command.wal_dir.as_deref().filter(|dir| !is_free(dir)) {
        return Err(CliError::error(format!("wal-dir {:?} exists", used.display().to_string())));
    }
    let (input, length) = open(file)?;
    let has_checksum = has_checksum(length);
    if command.skip_hash_check {
        read_through(file).map_err(|error| CliError {
            hint: Some("give an uncompressed snapshot, or etcd's `member/snap/db`; `kvctl backup` copies a stopped kvd".to_owned()),
            ..CliError::error(format!("`{}` cannot be restored: {error}", file.display()))
        })?;
    } else {
        if !has_checksum {
            return Err(CliError::error("snapshot missing hash but --skip-hash-check=false"));
        }
        check(file)?;
    }
    let bump = match command.bump_revision {
        Some(bump) => bump,
        None if has_kubernetes(file)? => {
            eprintln!("raising the revision by {REVISION_BUMP}, so that Kubernetes reloads its caches");
            REVISION_BUMP
        }
        None => {
            eprintln!(
                "warning: the revision goes back, so clients that watch keys may miss changes until they restart; \
                 `--bump-revision {REVISION_BUMP} --mark-compacted` on every member prevents that"
            );
            0
        }
    };
    eprintln!("restoring snapshot\tpath={} data-dir={}", file.display(), dir.display());
    let body = if has_checksum { length - CHECKSUM } else { length };
    write(&dir, input.take(body), &mut restored, bump)
        .map_err(|error| CliError::error(format!("could not write below {}: {error}", dir.display())))?;
    for member in restored.cluster.split(',') {
        eprintln!("added member\t{member}");
    }
    eprintln!("restored snapshot\tpath={} data-dir={}", file.display(), dir.display());
    Ok(ExitCode::SUCCESS)
}

/// Builds the description of the new cluster. `--initial-cluster` must list this member with its advertised peer URLs.
async fn cluster(command: &flags::Restore) -> Result<Restored, CliError> {
    let members: Vec<(&str, &str)> = command
        .initial_cluster
        .split(',')
        .map(|part| part.trim().split_once('='))
        .collect::<Option<_>>()
        .ok_or_else(|| {
            let text = "is not NAME=URL,NAME=URL,...";
            CliError::arguments(format!("--initial-cluster `{}` {text}", command.initial_cluster))
        })?;
    let urls = |text: &str| {
        let mut urls: Vec<String> =
            text.split(',').map(|url| url.trim().trim_end_matches('/').to_owned()).collect();
        urls.sort();
        urls
    };
    let ours: Vec<&str> =
        members.iter().filter(|(name, _)| *name == command.name).map(|(_, url)| *url).collect();
    if ours.is_empty() {
        let text =
            format!("couldn't find local name {:?} in the initial cluster configuration", command.name);
        return Err(CliError::error(text));
    }
    for (_, url) in &members {
        kv_api::check_url(url)
            .map_err(|reason| CliError::arguments(format!("--initial-cluster `{url}`: {reason}")))?;
    }
    let listed = urls(&ours.join(","));
    let advertised = urls(&command.initial_advertise_peer_urls);
    let mut are_same = listed.len() == advertised.len();
    for (listed, advertised) in listed.iter().zip(&advertised) {
        are_same &= kv_config::is_same_address(listed, advertised).await;
    }
    if !are_same {
        let text = format!(
            "--initial-cluster has {}={} but missing from --initial-advertise-peer-urls={}",
            command.name,
            ours.join(","),
            command.initial_advertise_peer_urls
        );
        return Err(CliError::error(text));
    }
    Ok(Restored {
        cluster: members.iter().map(|(name, url)| format!("{name}={url}")).collect::<Vec<_>>().join(","),
        token: command.initial_cluster_token.clone(),
        peer_urls: ours.join(","),
    })
}

/// Returns whether Kubernetes has written to the store. Its caches silently miss changes if the revision goes back.
fn has_kubernetes(file: &Path) -> io::Result<bool> {
    let mut is_found = false;
    kv_bolt::Reader::open(File::open(file)?)?.each("key", &mut |_, value| {
        is_found = is_found || KeyValue::decode(value).is_ok_and(|pair| pair.key.starts_with(b"/registry/"));
        Ok(())
    })?;
    Ok(is_found)
}

fn read_through(file: &Path) -> io::Result<()> {
    let snapshot = kv_bolt::Reader::open(File::open(file)?)?;
    snapshot.buckets()?.iter().try_for_each(|bucket| snapshot.each(bucket, &mut |_, _| Ok(())))
}

fn is_free(dir: &Path) -> bool {
    match fs::read_dir(dir) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// Writes the snapshot and then the cluster description. kvd rejects a directory without the description.
fn write(dir: &Path, mut snapshot: impl Read, restored: &mut Restored, bump: i64) -> io::Result<()> {
    kv_offline::seed::create(dir)?;
    let mut out = File::create(Restored::snapshot(dir))?;
    let mut digest = Sha256::new();
    let mut piece = vec![0; 1 << 20];
    loop {
        match snapshot.read(&mut piece)? {
            0 => break,
            read => {
                digest.update(&piece[..read]);
                out.write_all(&piece[..read])?;
            }
        }
    }
    let checksum = digest.finalize();
    out.write_all(&checksum)?;
    out.sync_all()?;
    // The token includes the snapshot's checksum. Members with other data, such as members from before the restore,
    // therefore have a different cluster id and are refused.
    let fingerprint = checksum[..8].iter().fold(0, |all, byte| all << 8 | u64::from(*byte));
    restored.token = format!("{}-{fingerprint:016x}-{bump}", restored.token);
    let description = if bump == 0 { restored.text() } else { restored.text_with_bump(bump) };
    let mut member = File::create(Restored::member(dir))?;
    member.write_all(description.as_bytes())?;
    member.sync_all()
}
