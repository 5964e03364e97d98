//! `ssh` and `ssh-keygen` for a machine's scripts and units, with OpenSSH's options and files.
//!
//! The client logs in with keys only. Certificates, jump hosts and shared connections are not supported, and the
//! options for these features are rejected.

mod forward;
mod keygen;
mod known_hosts;
mod login;
mod options;
mod session;
mod terminal;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result};

/// Runs `ssh`. The first argument is the program's name. Errors of ssh itself give exit code 255.
pub fn ssh(args: Vec<OsString>) -> ExitCode {
    run("ssh", 255, args, |call: options::Call| {
        let settings = options::Settings::read(&call)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let outcome = runtime.block_on(session::run(&call, settings.into()));
        // A thread may still wait for standard input.
        runtime.shutdown_background();
        outcome
    })
}

/// Runs `ssh-keygen`. The first argument is the program's name.
pub fn keygen(args: Vec<OsString>) -> ExitCode {
    run("ssh-keygen", 1, args, keygen::run)
}

fn run<T: clap::Parser>(name: &str, failure: u8, args: Vec<OsString>, work: fn(T) -> Result<u8>) -> ExitCode {
    ExitCode::from(match T::try_parse_from(args).map(work) {
        Ok(Ok(code)) => code,
        Ok(Err(error)) => {
            eprintln!("{name}: {error:#}");
            failure
        }
        Err(usage) if usage.print().is_ok() && !usage.use_stderr() => 0,
        Err(_) => failure,
    })
}

fn own_account() -> Result<passwd_file::User> {
    let uid = nix::unistd::getuid().to_string();
    passwd_file::user(&std::fs::read_to_string("/etc/passwd")?, &uid)
        .context(format!("no user has the uid {uid}"))
}

/// Expands `~` to the account's home directory. As in OpenSSH, `HOME` is ignored.
fn expand(path: &str) -> Result<PathBuf> {
    Ok(match path.strip_prefix("~/") {
        Some(rest) => PathBuf::from(own_account()?.home).join(rest),
        None => path.into(),
    })
}

/// Creates `~/.ssh` if this file is to be written there.
fn prepare_directory(file: &std::path::Path) -> std::io::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    let missing = file.parent().filter(|parent| parent.ends_with(".ssh") && !parent.exists());
    missing.map_or(Ok(()), |directory| std::fs::DirBuilder::new().mode(0o700).create(directory))
}

/// Reads a file, treating a missing file as empty.
fn read_optional(path: &std::path::Path) -> Result<String> {
    match text_input::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        text => text.with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Returns whether `name` matches at least one ordinary pattern and no negated (`!`) pattern. Brackets are literal, as
/// in `[host]:port`.
fn matches<'a>(patterns: impl Iterator<Item = &'a str>, name: &str) -> bool {
    let fits = |pattern: &&str| {
        let pattern = pattern.trim_start_matches('!').to_lowercase().replace('[', "\\[");
        unit_file::glob::matches(&pattern, &name.to_lowercase())
    };
    patterns.filter(fits).map(|pattern| !pattern.starts_with('!')).min() == Some(true)
}
