//! `rmachine cluster restore`: finds the backup that the arguments name.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use machine_cluster::backups::source::{ApplicationKeys, Fetched};
use machine_cluster::{backups, cluster, moved, restore};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_types::MachineName;

use super::bucket::{self, Provider};
use crate::commands::force::Replacing;
use crate::volumes::after_loss;

/// Flags of `cluster restore`.
#[derive(Debug, Args)]
pub(super) struct Restore {
    /// Name of the cluster
    #[arg(long = "cluster", value_name = "NAME")]
    pub(super) name: MachineName,
    /// Backup to restore: a file, a backup name or an S3 URL.
    /// Use a file from `cluster backup` or `kvctl snapshot save`, a name from `cluster
    /// backups ls`, or s3://BUCKET/PREFIX for the newest backup under that prefix
    file: PathBuf,
    /// File with the private key of an encrypted backup
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Manager that has the backup on its disk
    #[arg(long, value_name = "MACHINE", conflicts_with = "key")]
    from: Option<MachineName>,
    /// Whether the prefixes of `cluster cert issue` keep their present keys
    /// [default: restore, but refuse to roll back a lock or an election]
    #[arg(long, value_parser = ["keep", "restore"], value_name = "keep|restore", hide_possible_values = true)]
    application_keys: Option<String>,
    #[command(flatten)]
    provider: Provider,
    #[command(flatten)]
    pub(super) planned: Replacing,
}

pub(super) fn run(context: &Context, args: &Restore) -> Result<ExitCode, Failure> {
    let name = &args.name;
    cluster::load(context, name)?;
    let code = restore::restore_with(context, name, &fetch(context, args)?, args.planned.consent())?;
    if args.key.is_some() && backups::settings(context, name).is_ok_and(|settings| settings.upload.is_none())
    {
        eprintln!(
            "hint: this cluster uploads no backups until you run `rmachine cluster backups set --cluster {name} --to …`"
        );
    }
    if !args.planned.consent().is_dry_run {
        after_loss::report(context, name);
    }
    Ok(code)
}

fn fetch(context: &Context, args: &Restore) -> Result<Fetched, Failure> {
    let backup = read(context, args)?;
    Ok(match args.application_keys.as_deref() {
        None => backup,
        Some("keep") => backup.with_application_keys(ApplicationKeys::Keep),
        Some(_) => backup.with_application_keys(ApplicationKeys::Restore),
    })
}

fn read(context: &Context, args: &Restore) -> Result<Fetched, Failure> {
    let source = args.file.to_string_lossy();
    if source.starts_with("s3://") {
        return download(context, args, &source);
    }
    args.provider.require_unused()?;
    match (&args.from, &args.key) {
        (Some(manager), _) => Fetched::from_manager(&Machine::load(context, manager)?, &source),
        (None, Some(key)) => Fetched::from_archive(&args.file, key),
        (None, None) => Fetched::from_file(&args.file),
    }
}

fn download(context: &Context, args: &Restore, source: &str) -> Result<Fetched, Failure> {
    let location = source.parse().map_err(|reason: String| Failure::new(reason))?;
    let Some(key) = &args.key else {
        return Err(
            Failure::new("backups in a bucket are encrypted").hint("name their key with `--key FILE`")
        );
    };
    moved::follow_cluster(context, &args.name);
    // A cluster that needs a restore may not answer.
    let settings = backups::settings(context, &args.name).unwrap_or_else(|failure| {
        eprintln!("warning: the cluster's endpoint and credentials are not used: {}", failure.message);
        Default::default()
    });
    let bucket = bucket::for_reading(&location, settings.upload.map(|upload| upload.bucket))?;
    Fetched::from_bucket(context, &args.provider.apply_to(bucket), key)
}
