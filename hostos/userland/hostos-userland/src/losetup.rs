//! `losetup`: attaches files to loop devices, detaches them, and lists them. kubelet needs it for every raw volume.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{fs, io};

use clap::Parser;
use hostos_stage1::loopdev;

use crate::named;

/// Set up and list loop devices
#[derive(Debug, Parser)]
#[command(name = "losetup", disable_version_flag = true)]
struct Call {
    /// Attach FILE to the first free device; without FILE, print that device
    #[arg(short, long, group = "action")]
    find: bool,
    /// Detach these devices
    #[arg(short, long, value_name = "DEVICE", num_args = 1.., group = "action")]
    detach: Vec<PathBuf>,
    /// List the devices that are in use, as without any argument
    #[arg(short, long, group = "action")]
    all: bool,
    /// List the devices of this file
    #[arg(short = 'j', long, value_name = "FILE", group = "action")]
    associated: Option<PathBuf>,
    /// Print the device after attaching the file
    #[arg(long, requires = "file")]
    show: bool,
    /// Attach the file read-only
    #[arg(short, long, requires = "file")]
    read_only: bool,
    /// Create devices for the file's partitions
    #[arg(short = 'P', long, requires = "file")]
    partscan: bool,
    /// The file to attach
    #[arg(conflicts_with_all = ["detach", "all", "associated"])]
    file: Option<PathBuf>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Call| perform(&call).map(|()| ExitCode::SUCCESS))
}

fn perform(call: &Call) -> io::Result<()> {
    match (&call.file, call.find) {
        (Some(file), true) => {
            let device =
                loopdev::attach(file, call.read_only, call.partscan).map_err(|error| named(file, &error))?;
            if call.show {
                println!("{}", device.display());
            }
        }
        (Some(_), false) => return Err(io::Error::other("attach a file with `losetup -f FILE`")),
        (None, true) => println!("{}", loopdev::first_free()?.display()),
        (None, false) if call.detach.is_empty() => list(call.associated.as_deref())?,
        (None, false) => {
            // One device's failure does not keep the others attached.
            let results = call
                .detach
                .iter()
                .map(|device| loopdev::detach(device).map_err(|error| named(device, &error)));
            results.collect::<Vec<_>>().into_iter().collect::<io::Result<()>>()?;
        }
    }
    Ok(())
}

/// Prints the devices in use, or only those of `file`. Like util-linux for an ordinary user, it leaves out the inodes.
fn list(file: Option<&Path>) -> io::Result<()> {
    let wanted = file.map(|file| file.canonicalize().unwrap_or_else(|_| file.to_owned()));
    let mut names: Vec<OsString> =
        fs::read_dir("/sys/block")?.flatten().map(|entry| entry.file_name()).collect();
    names.sort_by_key(|name| (name.len(), name.clone()));
    for name in names {
        let Ok(backing) = fs::read_to_string(Path::new("/sys/block").join(&name).join("loop/backing_file"))
        else {
            continue;
        };
        let backing = backing.trim_end_matches('\n');
        if wanted.as_ref().is_none_or(|wanted| wanted == Path::new(backing)) {
            println!("/dev/{}: []: ({backing})", name.display());
        }
    }
    Ok(())
}
