//! `mount`, `umount` and `mountpoint`. They list the mounts or handle one mount at a time, and do not read fstab.

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use nix::mount::{MntFlags, umount2};

/// Mount a filesystem, or show what is mounted
#[derive(Debug, Parser)]
#[command(name = "mount")]
struct Mount {
    /// Filesystem type; detected by default
    #[arg(short = 't', long = "types")]
    kind: Option<String>,
    /// Options, separated by commas
    #[arg(short = 'o', long)]
    options: Vec<String>,
    /// Bind-mount a directory
    #[arg(long, short = 'B')]
    bind: bool,
    /// Bind-mount a directory with its submounts
    #[arg(long, short = 'R')]
    rbind: bool,
    /// Forbid writing
    #[arg(short = 'r', long)]
    read_only: bool,
    /// Allow writing, which is the default
    #[arg(short = 'w', long, visible_alias = "read-write")]
    rw: bool,
    /// Pass the paths to the kernel as written, which is always done
    #[arg(short = 'c', long = "no-canonicalize")]
    _no_canonicalize: bool,
    /// Device, directory or other source to mount
    what: Option<String>,
    /// Mount point
    at: Option<PathBuf>,
}

/// Unmount filesystems
#[derive(Debug, Parser)]
#[command(name = "umount")]
struct Unmount {
    /// Detach the filesystem now, and clean up when it is no longer in use
    #[arg(short = 'l', long)]
    lazy: bool,
    /// Unmount even if the file server does not respond
    #[arg(short = 'f', long)]
    force: bool,
    /// Pass the paths to the kernel as written, which is always done
    #[arg(short = 'c', long = "no-canonicalize")]
    _no_canonicalize: bool,
    /// Mount points
    #[arg(required = true)]
    at: Vec<PathBuf>,
}

/// Check whether a path is a mount point
#[derive(Debug, Parser)]
#[command(name = "mountpoint")]
struct Mountpoint {
    /// Print nothing; only set the exit code
    #[arg(short, long)]
    quiet: bool,
    path: PathBuf,
}

/// The exit code of `mountpoint` for a path that is not a mount point.
const NO_MOUNT: u8 = 32;

pub(crate) fn mount(args: Vec<OsString>) -> ExitCode {
    let as_option = |word: OsString| match word.to_str().and_then(|word| word.strip_prefix("--make-")) {
        Some(propagation) => format!("-o{propagation}").into(),
        None => word,
    };
    let call = match Mount::try_parse_from(args.into_iter().map(as_option)) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let switches = [(call.bind, "bind"), (call.rbind, "rbind"), (call.read_only, "ro"), (call.rw, "rw")];
    let switched = switches.into_iter().filter_map(|(is_on, option)| is_on.then_some(option));
    let options = call.options.iter().map(String::as_str).chain(switched).collect::<Vec<_>>().join(",");
    let of = |what: &str| fs_mount::Mount::new(what, call.kind.as_deref().unwrap_or_default(), &options);
    let (what, at) = match (&call.what, &call.at) {
        (None, None) => return show(call.kind.as_deref()),
        (Some(what), Some(at)) => (what.as_str(), at.clone()),
        (Some(at), None) if of("").changes_existing() => ("", PathBuf::from(at)),
        _ => return crate::failed("mount", "name what to mount and where; there is no fstab here"),
    };
    match of(what).mount(&at) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if what.is_empty() => crate::failed("mount", &format!("{}: {error}", at.display())),
        Err(error) => crate::failed("mount", &format!("{what} on {}: {error}", at.display())),
    }
}

pub(crate) fn mountpoint(args: Vec<OsString>) -> ExitCode {
    let call = match Mountpoint::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let real = match call.path.canonicalize() {
        Ok(real) => real.display().to_string().replace(' ', "\\040"),
        Err(_) if call.quiet => return ExitCode::FAILURE,
        Err(error) => return crate::failed("mountpoint", &crate::named(&call.path, &error).to_string()),
    };
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let is_mounted = mounts.lines().any(|line| line.split(' ').nth(1) == Some(&real));
    if !call.quiet {
        println!("{} is {}a mountpoint", call.path.display(), if is_mounted { "" } else { "not " });
    }
    ExitCode::from(if is_mounted { 0 } else { NO_MOUNT })
}

pub(crate) fn unmount(args: Vec<OsString>) -> ExitCode {
    let call = match Unmount::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    let mut flags = MntFlags::empty();
    flags.set(MntFlags::MNT_DETACH, call.lazy);
    flags.set(MntFlags::MNT_FORCE, call.force);
    let mut code = ExitCode::SUCCESS;
    for at in &call.at {
        if let Err(error) = umount2(at, flags) {
            // util-linux's words, which kubelet looks for.
            let reason = if error == nix::errno::Errno::EINVAL { "not mounted." } else { error.desc() };
            code = crate::failed("umount", &format!("{}: {}", at.display(), reason.to_lowercase()));
        }
    }
    code
}

fn show(kinds: Option<&str>) -> ExitCode {
    let text = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    for line in text.lines() {
        let words: Vec<_> = line.split(' ').collect();
        if let [what, at, kind, options, ..] = words.as_slice()
            && kinds.is_none_or(|kinds| kinds.split(',').any(|one| one == *kind))
        {
            println!("{what} on {at} type {kind} ({options})");
        }
    }
    ExitCode::SUCCESS
}
