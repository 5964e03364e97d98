//! `mount`, `umount` and `mountpoint`, without fstab: what is mounted, and one mount at a time.

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use nix::mount::{MntFlags, MsFlags, umount2};

/// Mount a filesystem, or show what is mounted
#[derive(Debug, Parser)]
#[command(name = "mount")]
struct Mount {
    /// Kind of filesystem; found out if not given
    #[arg(short = 't', long = "types")]
    kind: Option<String>,
    /// Options, separated by commas
    #[arg(short = 'o', long)]
    options: Vec<String>,
    /// Show a directory at another place too
    #[arg(long, short = 'B')]
    bind: bool,
    /// The same with all that is mounted below it
    #[arg(long, short = 'R')]
    rbind: bool,
    /// Forbid writing
    #[arg(short = 'r', long)]
    read_only: bool,
    /// Pass the paths to the kernel as written, which is always done
    #[arg(short = 'c', long = "no-canonicalize")]
    _no_canonicalize: bool,
    /// Device, directory or nothing in particular
    what: Option<String>,
    /// Where
    at: Option<PathBuf>,
}

/// Unmount filesystems
#[derive(Debug, Parser)]
#[command(name = "umount")]
struct Unmount {
    /// Detach now, clean up when nothing uses it any more
    #[arg(short = 'l', long)]
    lazy: bool,
    /// Even if the server does not answer
    #[arg(short = 'f', long)]
    force: bool,
    /// Pass the paths to the kernel as written, which is always done
    #[arg(short = 'c', long = "no-canonicalize")]
    _no_canonicalize: bool,
    /// Mount points
    #[arg(required = true)]
    at: Vec<PathBuf>,
}

/// Say whether something is mounted at a path
#[derive(Debug, Parser)]
#[command(name = "mountpoint")]
struct Mountpoint {
    /// Only by the exit code
    #[arg(short, long)]
    quiet: bool,
    path: PathBuf,
}

/// How mounts below a mount spread; the kernel takes these in a call of their own.
const PROPAGATION: MsFlags = MsFlags::MS_PRIVATE.union(MsFlags::MS_SHARED).union(MsFlags::MS_SLAVE);
/// The exit code of `mountpoint` for any other path.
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
    let (mut flags, data) = options(&call.options);
    let (what, at) = match (&call.what, &call.at) {
        (None, None) => return show(),
        (Some(what), Some(at)) => {
            let device = block_devices::is_device_name(what).then(|| block_devices::find(what)).flatten();
            (device.map_or_else(|| what.clone(), |path| path.display().to_string()), at.clone())
        }
        (Some(at), None) if flags.intersects(MsFlags::MS_REMOUNT | PROPAGATION) => {
            ("none".to_owned(), PathBuf::from(at))
        }
        _ => return crate::failed("mount", "name what to mount and where; there is no fstab here"),
    };
    flags.set(MsFlags::MS_BIND, call.bind || flags.contains(MsFlags::MS_BIND));
    flags.set(MsFlags::MS_RDONLY, call.read_only || flags.contains(MsFlags::MS_RDONLY));
    if call.rbind {
        flags |= MsFlags::MS_BIND | MsFlags::MS_REC;
    }
    let plain =
        call.at.is_none() || flags.intersects(MsFlags::MS_BIND | MsFlags::MS_REMOUNT | MsFlags::MS_MOVE);
    let kinds = match call.kind {
        Some(kind) => vec![Some(kind)],
        None if plain => vec![None],
        None => known_kinds().into_iter().map(Some).collect(),
    };
    let mut problem = String::from("no filesystem that this kernel knows");
    for kind in kinds {
        let data = (!data.is_empty()).then_some(data.as_str());
        let apply = |flags| nix::mount::mount(Some(what.as_str()), &at, kind.as_deref(), flags, data);
        match calls(flags, call.at.is_some()).into_iter().try_for_each(apply) {
            Ok(()) => return ExitCode::SUCCESS,
            Err(error) => problem = error.desc().to_lowercase(),
        }
    }
    crate::failed("mount", &format!("{what} on {}: {problem}", at.display()))
}

/// The flags of each system call. The first one of a bind mount ignores `ro` and the like.
fn calls(flags: MsFlags, has_source: bool) -> Vec<MsFlags> {
    let (own, restrictions) = (flags - PROPAGATION, flags - PROPAGATION - MsFlags::MS_BIND - MsFlags::MS_REC);
    let is_remount = flags.contains(MsFlags::MS_REMOUNT);
    let restricts = flags.contains(MsFlags::MS_BIND) && !is_remount && !restrictions.is_empty();
    [
        (has_source || is_remount).then_some(own),
        restricts.then_some(restrictions | MsFlags::MS_BIND | MsFlags::MS_REMOUNT),
        flags.intersects(PROPAGATION).then_some(flags & (PROPAGATION | MsFlags::MS_REC)),
    ]
    .into_iter()
    .flatten()
    .collect()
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
            code = crate::failed("umount", &format!("{}: {}", at.display(), error.desc().to_lowercase()));
        }
    }
    code
}

fn show() -> ExitCode {
    let text = fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    for line in text.lines() {
        let words: Vec<_> = line.split(' ').collect();
        if let [what, at, kind, options, ..] = words.as_slice() {
            println!("{what} on {at} type {kind} ({options})");
        }
    }
    ExitCode::SUCCESS
}

/// Flags of the kernel's, and the rest for the filesystem.
fn options(given: &[String]) -> (MsFlags, String) {
    let mut flags = MsFlags::empty();
    let mut rest = Vec::new();
    for option in given.iter().flat_map(|text| text.split(',')) {
        match option {
            "" | "rw" | "defaults" | "auto" | "noauto" | "nofail" | "_netdev" | "exec" | "suid" | "dev"
            | "relatime" => {}
            "ro" => flags |= MsFlags::MS_RDONLY,
            "nosuid" => flags |= MsFlags::MS_NOSUID,
            "nodev" => flags |= MsFlags::MS_NODEV,
            "noexec" => flags |= MsFlags::MS_NOEXEC,
            "noatime" => flags |= MsFlags::MS_NOATIME,
            "sync" => flags |= MsFlags::MS_SYNCHRONOUS,
            "remount" => flags |= MsFlags::MS_REMOUNT,
            "bind" => flags |= MsFlags::MS_BIND,
            "rbind" => flags |= MsFlags::MS_BIND | MsFlags::MS_REC,
            "move" => flags |= MsFlags::MS_MOVE,
            "private" => flags |= MsFlags::MS_PRIVATE,
            "shared" => flags |= MsFlags::MS_SHARED,
            "slave" => flags |= MsFlags::MS_SLAVE,
            "rprivate" => flags |= MsFlags::MS_PRIVATE | MsFlags::MS_REC,
            "rshared" => flags |= MsFlags::MS_SHARED | MsFlags::MS_REC,
            "rslave" => flags |= MsFlags::MS_SLAVE | MsFlags::MS_REC,
            other => rest.push(other),
        }
    }
    (flags, rest.join(","))
}

/// Filesystems on devices, in the kernel's order.
fn known_kinds() -> Vec<String> {
    let text = fs::read_to_string("/proc/filesystems").unwrap_or_default();
    text.lines().filter(|line| !line.starts_with("nodev")).map(|line| line.trim().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_are_distinguished_from_a_filesystems_own_options() {
        let (flags, rest) = options(&["ro,noatime".into(), "size=1m,mode=700".into()]);
        assert_eq!(flags, MsFlags::MS_RDONLY | MsFlags::MS_NOATIME);
        assert_eq!(rest, "size=1m,mode=700");
    }

    #[test]
    fn restrictions_of_a_bind_mount_and_propagation_have_calls_of_their_own() {
        let of = |text: &str| options(&[text.into()]).0;
        assert_eq!(calls(of("bind,ro"), true), [of("bind,ro"), of("remount,bind,ro")]);
        assert_eq!(calls(of("bind,shared"), true), [of("bind"), of("shared")]);
        assert_eq!(calls(of("rshared"), false), [of("rshared")]);
        assert_eq!(calls(of("remount,ro"), false), [of("remount,ro")]);
    }
}
