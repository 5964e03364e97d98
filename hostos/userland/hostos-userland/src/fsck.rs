//! `fsck`: runs `e2fsck` on a device that holds ext2, ext3 or ext4. kubelet calls it before it mounts a disk.
//!
//! Any other device is left untouched, because e2fsck would search it for spare superblocks and might "repair" it.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use clap::Parser;

/// fsck's exit code for a check that could not be done.
const NOT_CHECKED: u8 = 8;
/// fsck's exit code for a wrong command line. The usual 2 would mean that errors were repaired.
const MISUSED: u8 = 16;

/// Check and repair a filesystem
#[derive(Debug, Parser)]
#[command(name = "fsck", disable_version_flag = true)]
struct Call {
    /// Repair what is safe to repair, without questions
    #[arg(short = 'a', visible_short_alias = 'p', group = "answer")]
    automatic: bool,
    /// Answer yes to all questions
    #[arg(short, group = "answer")]
    yes: bool,
    /// Change nothing
    #[arg(short, group = "answer")]
    no: bool,
    /// Check a filesystem that is marked as clean too
    #[arg(short)]
    force: bool,
    /// The device or file, or LABEL=… or UUID=…
    device: PathBuf,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    match Call::try_parse_from(args) {
        Ok(call) => crate::finish("fsck", NOT_CHECKED, check(&call)),
        Err(usage) => {
            let _ = usage.print();
            ExitCode::from(if usage.use_stderr() { MISUSED } else { 0 })
        }
    }
}

fn check(call: &Call) -> io::Result<ExitCode> {
    let device = block_devices::find(&call.device.to_string_lossy()).unwrap_or_else(|| call.device.clone());
    let refusal =
        |reason: &str| Err(io::Error::other(format!("{} was not checked: {reason}", device.display())));
    let unreadable = |error| crate::named(&device, &error);
    if block_devices::partition_table(&device).map_err(unreadable)?.is_some() {
        return refusal("it holds a partition table; name one of its partitions");
    }
    match block_devices::probe(&device).map_err(unreadable)?.format.as_str() {
        "ext2" | "ext3" | "ext4" => Err(e2fsck(call, &device)),
        // These check themselves when they are mounted, and their own `fsck` programs do nothing either.
        "xfs" | "btrfs" if call.automatic && !call.force => Ok(ExitCode::SUCCESS),
        "" => refusal("it holds no known filesystem"),
        format => refusal(&format!("this system has no checker for {format}")),
    }
}

/// Replaces this process with e2fsck. Returns only on failure.
fn e2fsck(call: &Call, device: &Path) -> io::Error {
    let flags = [(call.automatic, "-p"), (call.yes, "-y"), (call.no, "-n"), (call.force, "-f")];
    let given = flags.into_iter().filter_map(|(is_given, flag)| is_given.then_some(flag));
    let error = Command::new("e2fsck").args(given).arg("--").arg(device).exec();
    crate::named(Path::new("e2fsck"), &error)
}
