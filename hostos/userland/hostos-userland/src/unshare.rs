//! `unshare`: runs a program in new namespaces.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::{fs, io};

use clap::{Parser, ValueEnum};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{getegid, geteuid};

/// Run a program in new namespaces
#[derive(Debug, Parser)]
#[command(name = "unshare", args_override_self = true)]
struct Call {
    /// Mount namespace
    #[arg(short, long)]
    mount: bool,
    /// UTS (hostname) namespace
    #[arg(short, long)]
    uts: bool,
    /// IPC namespace
    #[arg(short, long)]
    ipc: bool,
    /// Network namespace
    #[arg(short, long)]
    net: bool,
    /// PID namespace
    #[arg(short, long)]
    pid: bool,
    /// User namespace
    #[arg(short = 'U', long)]
    user: bool,
    /// Cgroup namespace
    #[arg(short = 'C', long)]
    cgroup: bool,
    /// Map the current user to root in a new user namespace
    #[arg(short = 'r', long)]
    map_root_user: bool,
    /// Keep the current user in a new user namespace
    #[arg(short = 'c', long)]
    map_current_user: bool,
    /// Run the program as a child
    #[arg(short, long)]
    fork: bool,
    /// Like --fork, and kill the child when unshare exits
    #[arg(long)]
    kill_child: bool,
    /// Mount a new /proc in a new mount namespace
    #[arg(long)]
    mount_proc: bool,
    /// Mount propagation in the new mount namespace
    #[arg(long, default_value = "private")]
    propagation: Propagation,
    /// Change to this directory
    #[arg(short, long, value_name = "DIRECTORY")]
    wd: Option<PathBuf>,
    /// The program and its arguments
    #[arg(trailing_var_arg = true, env = "SHELL", default_value = "/bin/sh")]
    command: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Propagation {
    Private,
    Slave,
    Shared,
    Unchanged,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    crate::with_options(args, |call: Call| {
        enter(&call).map_err(|error| io::Error::other(format!("cannot create the namespaces: {error}")))?;
        let mut command = Command::new(&call.command[0]);
        command.args(&call.command[1..]);
        if let Some(directory) = &call.wd {
            std::env::set_current_dir(directory).map_err(|error| crate::named(directory, &error))?;
        }
        crate::system::before_exec(&mut command, move || {
            if call.kill_child {
                nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
            }
            if call.mount_proc {
                // Make /proc private first. Otherwise the new mount would propagate to the namespaces that share /proc.
                mount(
                    None::<&str>,
                    "/proc",
                    None::<&str>,
                    MsFlags::MS_PRIVATE | MsFlags::MS_REC,
                    None::<&str>,
                )?;
                let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
                mount(Some("proc"), "/proc", Some("proc"), flags, None::<&str>)?;
            }
            Ok(())
        });
        let started = if call.fork || call.kill_child { command.spawn() } else { Err(command.exec()) };
        // The terminal's interrupt is for the child.
        SigSet::from(Signal::SIGINT).thread_block()?;
        Ok(match started {
            Ok(mut child) => crate::exit_code(child.wait()?).into(),
            Err(error) => crate::not_started("unshare", &call.command[0].to_string_lossy(), &error),
        })
    })
}

fn enter(call: &Call) -> io::Result<()> {
    let maps_user = call.map_root_user || call.map_current_user;
    let has_mounts = call.mount || call.mount_proc;
    let kinds = [
        (has_mounts, CloneFlags::CLONE_NEWNS),
        (call.uts, CloneFlags::CLONE_NEWUTS),
        (call.ipc, CloneFlags::CLONE_NEWIPC),
        (call.net, CloneFlags::CLONE_NEWNET),
        (call.pid, CloneFlags::CLONE_NEWPID),
        (call.user || maps_user, CloneFlags::CLONE_NEWUSER),
        (call.cgroup, CloneFlags::CLONE_NEWCGROUP),
    ];
    let maps = [("/proc/self/uid_map", geteuid().as_raw()), ("/proc/self/gid_map", getegid().as_raw())];
    unshare(kinds.into_iter().filter_map(|(is_chosen, kind)| is_chosen.then_some(kind)).collect())?;
    if maps_user {
        fs::write("/proc/self/setgroups", "deny")?;
        for (file, id) in maps {
            fs::write(file, format!("{} {id} 1", if call.map_root_user { 0 } else { id }))?;
        }
    }
    let propagation = match call.propagation {
        _ if !has_mounts => return Ok(()),
        Propagation::Unchanged => return Ok(()),
        Propagation::Private => MsFlags::MS_PRIVATE,
        Propagation::Slave => MsFlags::MS_SLAVE,
        Propagation::Shared => MsFlags::MS_SHARED,
    };
    Ok(mount(None::<&str>, "/", None::<&str>, propagation | MsFlags::MS_REC, None::<&str>)?)
}
