//! `rmachine cluster backups`: manages the backups that managers take automatically.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use backup_core::names::{self, Backup};
use backup_core::{Location, Settings, Upload, format_every, parse_every};
use clap::{Args, Subcommand};
use machine_cluster::backups::{self, source};
use machine_cluster::kv::Kv;
use machine_cluster::{cluster, moved};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_types::MachineName;
use serde_json::json;

use super::bucket::{self, Provider};
use crate::commands::format::Format;
use crate::table::align;
use crate::volumes;

/// Arguments of `cluster backups`.
#[derive(Debug, Args)]
pub(super) struct Backups {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Generate a key pair to encrypt uploaded backups, and print the public key
    Keygen {
        /// File to write the private key to
        file: PathBuf,
    },
    /// Change the schedule or the bucket, and print the settings
    Set(Set),
    /// List the backups on the managers and in the bucket
    Ls(List),
    /// Take a backup on each manager, upload one, and back up the volumes
    Now {
        /// Name of the cluster [default: the current one]
        #[arg(long, value_name = "NAME", required = false)]
        cluster: MachineName,
        /// Seconds to wait for each step
        #[arg(long, default_value_t = 1800, value_name = "SECONDS")]
        timeout: u64,
    },
}

#[derive(Debug, Args)]
struct Set {
    /// Name of the cluster [default: the current one]
    #[arg(long, value_name = "NAME", required = false)]
    cluster: MachineName,
    /// Time between backups, such as 12h, or off
    #[arg(long, value_name = "DURATION", value_parser = parse_every)]
    every: Option<Duration>,
    /// Number of backups to keep on each manager and in the bucket
    #[arg(long, value_name = "NUMBER")]
    keep: Option<usize>,
    /// Upload to s3://BUCKET/PREFIX, with the credentials in AWS_ACCESS_KEY_ID
    /// and AWS_SECRET_ACCESS_KEY
    #[arg(long, value_name = "URL")]
    to: Option<Location>,
    /// Public key to encrypt uploads for, from `keygen` or `age-keygen`
    #[arg(long, value_name = "KEY")]
    recipient: Option<String>,
    #[command(flatten)]
    provider: Provider,
    /// Whether uploads include the volumes of services [default: on for the
    /// first bucket; otherwise unchanged]
    #[arg(long, value_parser = ["on", "off"], value_name = "on|off")]
    volumes: Option<String>,
    /// Stop uploading backups; existing backups stay in the bucket
    #[arg(long, conflicts_with_all = ["to", "recipient", "endpoint", "region", "volumes"])]
    no_upload: bool,
}

#[derive(Debug, Args)]
struct List {
    /// Name of the cluster [default: the current one]
    #[arg(long, value_name = "NAME", required = false)]
    cluster: MachineName,
    #[command(flatten)]
    provider: Provider,
    #[command(flatten)]
    format: Format,
}

pub(super) fn run(context: &Context, Backups { action }: &Backups) -> Result<ExitCode, Failure> {
    if let Action::Set(Set { cluster, .. }) | Action::Ls(List { cluster, .. }) | Action::Now { cluster, .. } =
        action
    {
        cluster::load(context, cluster)?;
        moved::follow_cluster(context, cluster);
    }
    match action {
        Action::Keygen { file } => keygen(file)?,
        Action::Set(args) => set(context, args)?,
        Action::Ls(args) => list(context, args)?,
        Action::Now { cluster, timeout } => take_now(context, cluster, Duration::from_secs(*timeout))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Backs up the store and the volumes. A failure of the one does not leave the other without its backup.
fn take_now(context: &Context, cluster: &MachineName, limit: Duration) -> Result<(), Failure> {
    let store = backups::take_now(context, cluster, limit);
    for (manager, report) in store.iter().flatten() {
        let upload = if report.bucket.is_some() { ", and uploaded a backup" } else { "" };
        eprintln!("`{manager}` saved {}{upload}", names::file(report.disk.newest.unwrap_or_default()));
    }
    context.cancel().check()?;
    let volumes = volumes::backup::take_all(context, cluster, limit);
    Failure::join(store.err().into_iter().chain(volumes.err()).collect()).map_or(Ok(()), Err)
}

/// Generates the encryption key for uploaded backups. It never replaces an existing file, because that file could be
/// the only key for existing backups.
fn keygen(path: &Path) -> Result<(), Failure> {
    let (text, recipient) = backup_store::encryption::generate();
    let created = std::fs::File::options().write(true).create_new(true).mode(0o600).open(path);
    created
        .and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
        .map_err(|error| Failure::because(format!("could not create {}", path.display()), &error))?;
    say!("{recipient}");
    eprintln!(
        "hint: keep a copy of {} away from this computer; nothing else opens the backups",
        path.display()
    );
    Ok(())
}

fn set(context: &Context, args: &Set) -> Result<(), Failure> {
    let present = backups::settings(context, &args.cluster)?;
    let mut settings = present.clone();
    settings.every = args.every.unwrap_or(present.every);
    settings.keep = args.keep.unwrap_or(present.keep);
    settings.upload = if args.no_upload { None } else { upload(args, present.upload.as_ref())? };
    if settings.upload.is_some() {
        settings.source = None;
    }
    if settings != present {
        backups::set(context, &args.cluster, &settings)?;
        if args.volumes.as_deref() == Some("on") {
            backups::require_volume_uploads(context, &args.cluster)?;
        }
        settings = backups::settings(context, &args.cluster)?;
    }
    print_settings(&settings);
    Ok(())
}

/// Applies the flags to the upload settings. Settings without a flag stay unchanged.
fn upload(args: &Set, present: Option<&Upload>) -> Result<Option<Upload>, Failure> {
    let bucket = match (&args.to, present.map(|upload| &upload.bucket)) {
        (Some(location), present) => bucket::from_environment(location, present)?,
        (None, Some(present)) => present.clone(),
        (None, None) if args.recipient.is_some() => {
            return Err(
                Failure::new("only uploaded backups are encrypted").hint("add `--to s3://BUCKET/PREFIX`")
            );
        }
        (None, None) if args.volumes.is_some() => {
            return Err(
                Failure::new("volumes are backed up only to a bucket").hint("add `--to s3://BUCKET/PREFIX`")
            );
        }
        (None, None) => return args.provider.require_unused().map(|()| None),
    };
    let recipient = args.recipient.as_ref().or(present.map(|upload| &upload.recipient)).ok_or_else(|| {
        Failure::new("uploaded backups need a key")
            .hint("add `--recipient \"$(rmachine cluster backups keygen backup.key)\"`")
    })?;
    let mut upload = Upload::new(args.provider.apply_to(bucket), recipient).map_err(Failure::new)?;
    upload.volumes = match &args.volumes {
        Some(choice) => choice == "on",
        None => present.is_none_or(|present| present.volumes),
    };
    Ok(Some(upload))
}

fn print_settings(settings: &Settings) {
    say!("every: {}\nkeep: {}", format_every(settings.every), settings.keep);
    if let Some(source) = &settings.source {
        say!("only reads: {}", source.location);
    }
    let Some(Upload { bucket, recipient, volumes, .. }) = &settings.upload else { return };
    say!("to: {}", bucket.location);
    if let Some(endpoint) = &bucket.endpoint {
        say!("endpoint: {endpoint}");
    }
    say!("region: {}\nrecipient: {recipient}", bucket.region);
    say!("volumes: {}", if *volumes { "on" } else { "off" });
}

/// Lists a cluster's backups. The backups on the managers are printed even if the bucket cannot be listed, for example
/// because the store has no quorum.
fn list(context: &Context, args: &List) -> Result<(), Failure> {
    let reports = backups::reports(&Kv::of(context, &args.cluster)?, |_| true);
    let uploaded = uploaded(context, args);
    let mut all = Vec::new();
    for (manager, report) in &reports {
        all.extend(report.files.iter().map(|file| (file, Some(manager.as_str()))));
    }
    all.extend(uploaded.iter().flatten().map(|object| (object, None)));
    all.sort();
    if args.format.is_json() {
        let rows = all.iter().map(|(backup, machine)| {
            json!({ "Backup": backup.name, "Machine": machine, "Size": backup.size, "Time": backup.time })
        });
        say!("{:#}", rows.collect::<serde_json::Value>());
    } else {
        let mut lines = vec![["BACKUP", "MACHINE", "SIZE"].map(str::to_owned).to_vec()];
        lines.extend(all.iter().map(|(backup, machine)| {
            vec![
                backup.name.clone(),
                machine.unwrap_or("-").to_owned(),
                format!("{} KiB", backup.size.div_ceil(1024)),
            ]
        }));
        put!("{}", align(&lines));
    }
    backups::problems(&reports).iter().for_each(|problem| eprintln!("warning: {problem}"));
    uploaded.map(drop).map_err(|failure| failure.within("uploaded backups are not listed"))
}

/// Returns the backups in the bucket, named by their URLs.
fn uploaded(context: &Context, args: &List) -> Result<Vec<Backup>, Failure> {
    let Some(upload) = backups::settings(context, &args.cluster)?.upload else {
        return args.provider.require_unused().map(|()| Vec::new());
    };
    let bucket = args.provider.apply_to(upload.bucket);
    let mut objects = source::list(&bucket)?;
    for object in &mut objects {
        object.name = format!("{}/{}", bucket.location, object.name);
    }
    Ok(objects)
}
