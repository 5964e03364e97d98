//! `nsenter`: runs a program in the namespaces of another process, such as a container's.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use clap::Parser;
use nix::sched::{CloneFlags, setns};

/// Run a program in the namespaces of another process
#[derive(Debug, Parser)]
#[command(name = "nsenter", disable_version_flag = true)]
struct Call {
    /// Process whose namespaces to enter
    #[arg(short = 't', long, value_name = "PID")]
    target: Option<u32>,
    /// Enter all namespaces of the target process
    #[arg(short = 'a', long)]
    all: bool,
    /// Mount namespace
    #[arg(short = 'm', long, value_name = "FILE", num_args = 0..=1, require_equals = true)]
    mount: Option<Option<PathBuf>>,
    /// UTS (hostname) namespace
    #[arg(short = 'u', long, value_name = "FILE", num_args = 0..=1, require_equals = true)]
    uts: Option<Option<PathBuf>>,
    /// IPC namespace
    #[arg(short = 'i', long, value_name = "FILE", num_args = 0..=1, require_equals = true)]
    ipc: Option<Option<PathBuf>>,
    /// Network namespace
    #[arg(short = 'n', long, value_name = "FILE", num_args = 0..=1, require_equals = true)]
    net: Option<Option<PathBuf>>,
    /// PID namespace
    #[arg(short = 'p', long, value_name = "FILE", num_args = 0..=1, require_equals = true)]
    pid: Option<Option<PathBuf>>,
    /// Cgroup namespace
    #[arg(short = 'C', long, value_name = "FILE", num_args = 0..=1, require_equals = true)]
    cgroup: Option<Option<PathBuf>>,
    /// Use the root directory of the target process
    #[arg(short = 'r', long)]
    root: bool,
    /// Use the working directory of the target process
    #[arg(short = 'w', long)]
    wd: bool,
    /// Ignored: the program is started the same way with or without this option
    #[arg(short = 'F', long, hide = true)]
    no_fork: bool,
    /// Program to run, and its arguments [default: a shell]
    #[arg(trailing_var_arg = true)]
    command: Vec<OsString>,
}

pub(crate) fn run(args: Vec<OsString>) -> ExitCode {
    let call = match Call::try_parse_from(args) {
        Ok(call) => call,
        Err(usage) => return crate::misused(&usage),
    };
    if let Err(problem) = enter(&call) {
        return crate::failed("nsenter", &problem);
    }
    let shell = std::env::var_os("SHELL").unwrap_or_else(|| "/bin/sh".into());
    let (program, words) =
        call.command.split_first().map_or((&shell, &[][..]), |(program, words)| (program, words));
    let mut command = Command::new(program);
    command.args(words);
    // Entering a PID namespace affects only child processes, so the command must then run as a child.
    let error = if call.all || call.pid.is_some() {
        match command.status() {
            Ok(status) => return ExitCode::from(crate::exit_code(status)),
            Err(error) => error,
        }
    } else {
        command.exec()
    };
    crate::not_started("nsenter", &program.to_string_lossy(), &error)
}

fn enter(call: &Call) -> Result<(), String> {
    let kinds = [
        (&call.cgroup, "cgroup", CloneFlags::CLONE_NEWCGROUP),
        (&call.ipc, "ipc", CloneFlags::CLONE_NEWIPC),
        (&call.uts, "uts", CloneFlags::CLONE_NEWUTS),
        (&call.net, "net", CloneFlags::CLONE_NEWNET),
        (&call.pid, "pid", CloneFlags::CLONE_NEWPID),
        (&call.mount, "mnt", CloneFlags::CLONE_NEWNS),
    ];
    let of_target = |name: &str| match call.target {
        Some(pid) => Ok(PathBuf::from(format!("/proc/{pid}/{name}"))),
        None => Err("name a process with -t".to_owned()),
    };
    let open = |path: PathBuf| File::open(&path).map_err(|error| format!("{}: {error}", path.display()));
    let mut files = Vec::new();
    for (wanted, name, kind) in kinds {
        let path = match wanted {
            Some(Some(path)) => path.clone(),
            None if !call.all => continue,
            _ => of_target(&format!("ns/{name}"))?,
        };
        files.push((open(path)?, name, kind));
    }
    // Open everything before entering any namespace, because /proc may be a different mount afterwards.
    let root = call.root.then(|| of_target("root").and_then(open)).transpose()?;
    let directory = call.wd.then(|| of_target("cwd").and_then(open)).transpose()?;
    for (file, name, kind) in files {
        setns(&file, kind).map_err(|error| format!("cannot enter the {name} namespace: {}", error.desc()))?;
    }
    let failed = |error: nix::errno::Errno| format!("cannot change the directory: {}", error.desc());
    if let Some(root) = root {
        nix::unistd::fchdir(&root).map_err(failed)?;
        nix::unistd::chroot(".").map_err(failed)?;
    }
    if let Some(directory) = directory {
        nix::unistd::fchdir(&directory).map_err(failed)?;
    }
    Ok(())
}
