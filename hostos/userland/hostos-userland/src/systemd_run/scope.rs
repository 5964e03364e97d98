//! Implements `systemd-run --scope`, in which the calling process moves into a unit's cgroup and then executes the
//! command itself.

use std::ffi::OsStr;
use std::io::{Error, Result};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use nix::unistd::{Gid, setgid};

use super::Call;
use crate::accounts;

/// The internal option with which the scope's unit runs this program.
pub(super) const ADOPT: &str = "--adopt-process";

/// Moves process `pid` into this process's cgroup. Runs as root inside the unit.
pub(super) fn adopt(pid: &OsStr) -> Result<()> {
    let own = std::fs::read_to_string("/proc/self/cgroup")?;
    let cgroup = own.lines().find_map(|line| line.strip_prefix("0::")).unwrap_or_default();
    let root = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"].into_iter().find(|root| Path::new(root).exists());
    match root {
        Some(root) if cgroup.ends_with(".scope") => {
            std::fs::write(format!("{root}{cgroup}/cgroup.procs"), pid.as_encoded_bytes())
        }
        _ => Err(Error::other("a scope needs cgroups")),
    }
}

/// Replaces this process with the command. Returns only on failure.
pub(super) fn execute(call: &Call) -> Error {
    match prepare(call) {
        Ok(mut command) => crate::named(Path::new(&call.command[0]), &command.exec()),
        Err(error) => error,
    }
}

fn prepare(call: &Call) -> Result<Command> {
    let mut command = Command::new(&call.command[0]);
    command.args(&call.command[1..]);
    if let Some(directory) = &call.working_directory {
        command.current_dir(directory);
    }
    if let Some(nice) = call.nice {
        rustix::process::setpriority_process(None, nice)?;
    }
    let groups = std::fs::read_to_string(accounts::GROUP).unwrap_or_default();
    let unknown = |what: &str, name: &str| Error::other(format!("unknown {what} {name}"));
    let gid =
        call.gid.as_ref().map(|name| passwd_file::gid(&groups, name).ok_or_else(|| unknown("group", name)));
    match (&call.uid, gid.transpose()?) {
        (Some(name), gid) => {
            let mut user = accounts::user(name).ok_or_else(|| unknown("user", name))?;
            user.gid = gid.unwrap_or(user.gid);
            accounts::become_user(&user)?;
            accounts::name_user(&mut command, &user);
        }
        (None, Some(gid)) => setgid(Gid::from_raw(gid))?,
        (None, None) => {}
    }
    command.envs(call.setenv.iter().filter_map(|pair| pair.split_once('=')));
    Ok(command)
}
