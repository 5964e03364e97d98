//! The programs `mkfs.ext4` and `mkswap`, which offer scripts the same formatters that configs use.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io::{self, IsTerminal as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{ArgAction, Parser};

use crate::filesystem::{Format, Marks, make_filesystem, probe};

/// Format a whole device or file
#[derive(Debug, Parser)]
#[command(args_override_self = true)]
struct Call {
    /// The label, of at most 16 bytes
    #[arg(short = 'L', long)]
    label: Option<String>,
    /// UUID of the new filesystem [default: random]
    #[arg(short = 'U', long)]
    uuid: Option<String>,
    /// Overwrite an existing filesystem (required only when run from a terminal)
    #[arg(short = 'F', visible_short_alias = 'f', long, action = ArgAction::Count)]
    force: u8,
    /// Print nothing but errors
    #[arg(short, long)]
    quiet: bool,
    /// The device or file
    device: PathBuf,
}

/// Format a whole device or file
#[derive(Debug, Parser)]
#[command(args_override_self = true)]
struct Ext4Call {
    #[command(flatten)]
    common: Call,
    /// The percentage of blocks that only root may use, which is always 0
    #[arg(short = 'm', value_name = "PERCENT", value_parser = ["0"])]
    _reserved: Option<String>,
}

/// Runs `mkfs.ext4`. The first argument is the program name.
pub fn mkfs_ext4(args: Vec<OsString>) -> ExitCode {
    run("mkfs.ext4", args, |call: Ext4Call| {
        format(&call.common, Format::Ext4).map_err(|problem| (1, problem))
    })
}

/// Runs `mkswap`. The first argument is the program name.
pub fn mkswap(args: Vec<OsString>) -> ExitCode {
    run("mkswap", args, |call| format(&call, Format::Swap).map_err(|problem| (1, problem)))
}

/// Parses a command line and passes the result to `work`. If `work` fails, its error holds the exit code to return and
/// the message to print.
pub(crate) fn run<C: Parser>(
    program: &str,
    args: Vec<OsString>,
    work: impl FnOnce(C) -> Result<(), (u8, String)>,
) -> ExitCode {
    match C::try_parse_from(args).map(work) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err((code, problem))) => {
            eprintln!("{program}: {problem}");
            ExitCode::from(code)
        }
        Err(usage) => {
            let _ = usage.print();
            ExitCode::from(if usage.use_stderr() { 2 } else { 0 })
        }
    }
}

fn format(call: &Call, format: Format) -> Result<(), String> {
    let device = block_devices::find(&call.device.to_string_lossy()).unwrap_or_else(|| call.device.clone());
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::ResourceBusy => format!("{} is in use; will not format it", device.display()),
        _ => format!("{}: {error}", device.display()),
    };
    // An exclusive open fails if the device or one of its partitions is mounted or used as swap.
    let mut claim =
        OpenOptions::new().read(true).custom_flags(nix::libc::O_EXCL).open(&device).map_err(failed)?;
    // Validate the arguments before writing, so that a mistake does not destroy the device's contents.
    let marks = Marks { label: call.label.as_deref(), uuid: call.uuid.as_deref() };
    let size = crate::filesystem::size_of(&mut claim).map_err(failed)?;
    let (least, unit) = if format == Format::Swap { (40 << 10, "40 KiB") } else { (16 << 20, "16 MiB") };
    if size < least {
        return Err(format!("{} has {size} bytes; {} needs {unit}", device.display(), format.name()));
    }
    if marks.label.is_some_and(|label| label.len() > 16) {
        return Err("a label has at most 16 bytes".to_owned());
    }
    if let Some(uuid) = marks.uuid.filter(|uuid| uuid::Uuid::parse_str(uuid).is_err()) {
        return Err(format!("`{uuid}` is not a valid UUID"));
    }
    let old = match block_devices::partition_table(&device).map_err(failed)? {
        Some(table) => format!("a {} partition table", table.kind),
        None => probe(&device).map_err(failed)?.format,
    };
    if !matches!(old.as_str(), "" | "swap") && call.force == 0 && io::stdin().is_terminal() {
        return Err(format!("{} contains {old}; --force overwrites it", device.display()));
    }
    let file = claim.metadata().map_err(failed)?;
    if format == Format::Swap && file.is_file() && file.mode() & 0o077 != 0 {
        eprintln!("mkswap: {0}: insecure permissions; fix with: chmod 0600 {0}", device.display());
    }
    make_filesystem(&device, format, &marks).map_err(|error| match std::error::Error::source(&error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    })?;
    if !call.quiet {
        let uuid = probe(&device).map_err(failed)?.uuid;
        println!("Created {} of {} MiB on {}, UUID={uuid}", format.name(), size >> 20, device.display());
    }
    Ok(())
}
