//! `rmachine scp`: copies between this workstation and machines, or between machines.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, ValueHint};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::{ssh_failure, target};
use machine_control::tasks::runtime;
use machine_ssh::{CopyError, Session, Target};
use machine_types::MachineName;

/// Flags of `scp`.
#[derive(Debug, Args)]
pub(crate) struct Scp {
    /// Copy directories recursively
    #[arg(long, short)]
    recursive: bool,
    /// Accepted for docker-machine compatibility; files are always copied in full
    #[arg(long, short, hide = true)]
    delta: bool,
    /// Do not print progress
    #[arg(long, short)]
    quiet: bool,
    /// Source: [[USER@]MACHINE:]PATH
    #[arg(value_name = "FROM", value_hint = ValueHint::AnyPath)]
    from: String,
    /// Destination: [[USER@]MACHINE:]PATH
    #[arg(value_name = "TO", value_hint = ValueHint::AnyPath)]
    to: String,
}

enum End {
    Here(PathBuf),
    Machine { target: Box<Target>, path: String },
}

pub(crate) fn run(context: &Context, args: &Scp) -> Result<ExitCode, Failure> {
    let from = end(context, &args.from)?;
    let to = end(context, &args.to)?;
    let runtime = runtime()?;
    runtime.block_on(copy(from, to, args.recursive))?;
    if !args.quiet {
        eprintln!("copied {} to {}", args.from, args.to);
    }
    Ok(ExitCode::SUCCESS)
}

/// Parses a source or destination argument. `localhost:` means this workstation.
fn end(context: &Context, word: &str) -> Result<End, Failure> {
    let Some((user, name, path)) = split(word) else { return Ok(End::Here(word.into())) };
    if name == "localhost" {
        return Ok(End::Here(path.into()));
    }
    let name: MachineName =
        name.parse().map_err(|error| Failure::because(format!("`{word}` names no machine"), &error))?;
    let mut target = target(&Machine::load(context, &name)?)?;
    if let Some(user) = user {
        user.clone_into(&mut target.user);
    }
    Ok(End::Machine { target: Box::new(target), path: path.to_owned() })
}

/// Splits an argument into user, machine and path. Returns `None` for a plain path, which may contain a colon after a
/// slash.
fn split(word: &str) -> Option<(Option<&str>, &str, &str)> {
    let (host, path) = word.split_once(':')?;
    if host.is_empty() || host.contains('/') {
        return None;
    }
    let (user, name) = host.split_once('@').map_or((None, host), |(user, name)| (Some(user), name));
    Some((user, name, path))
}

async fn copy(from: End, to: End, recursive: bool) -> Result<(), Failure> {
    match (from, to) {
        (End::Here(_), End::Here(_)) => {
            Err(Failure::new("neither end of the copy is a machine")
                .hint("write one as MACHINE:PATH, or use cp"))
        }
        (End::Here(from), End::Machine { target, path }) => {
            let session = connect(&target).await?;
            let copied = session.files().await.map_err(failed)?.upload(&from, &path, recursive).await;
            session.close().await;
            copied.map_err(failed)
        }
        (End::Machine { target, path }, End::Here(to)) => {
            let session = connect(&target).await?;
            let copied = session.files().await.map_err(failed)?.download(&path, &to, recursive).await;
            session.close().await;
            copied.map_err(failed)
        }
        (End::Machine { target: from, path: source }, End::Machine { target: to, path: target }) => {
            relay(&from, &source, &to, &target, recursive).await
        }
    }
}

/// Copies between two machines through a local directory, so that they need not reach each other.
async fn relay(
    from: &Target,
    source: &str,
    to: &Target,
    target: &str,
    recursive: bool,
) -> Result<(), Failure> {
    let directory = TempDir::new()?;
    let session = connect(from).await?;
    let files = session.files().await.map_err(failed)?;
    let downloaded = match files.download(source, &directory.path, recursive).await {
        Err(error) if !matches!(error, CopyError::Skipped(_)) => return Err(failed(error)),
        other => other.map_err(failed),
    };
    session.close().await;
    let session = connect(to).await?;
    let files = session.files().await.map_err(failed)?;
    let read = |error: std::io::Error| {
        Failure::because(format!("could not read {}", directory.path.display()), &error)
    };
    let entries =
        std::fs::read_dir(&directory.path).map_err(read)?.collect::<Result<Vec<_>, _>>().map_err(read)?;
    if entries.len() > 1 && !files.is_directory(target).await {
        return Err(Failure::new(format!(
            "{} files fit `{source}`, and `{target}` is not a directory",
            entries.len()
        )));
    }
    for entry in entries {
        files.upload(&entry.path(), target, recursive).await.map_err(failed)?;
    }
    session.close().await;
    downloaded
}

/// A private temporary directory, which is removed when dropped.
struct TempDir {
    path: PathBuf,
}

impl TempDir {
    fn new() -> Result<Self, Failure> {
        use std::os::unix::fs::DirBuilderExt;
        let path = std::env::temp_dir().join(format!("rmachine-scp-{}", uuid::Uuid::new_v4()));
        std::fs::DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .map_err(|error| Failure::because(format!("could not make {}", path.display()), &error))?;
        Ok(Self { path })
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let path: &Path = &self.path;
        if let Err(error) = std::fs::remove_dir_all(path) {
            tracing::warn!(path = %path.display(), %error, "a temporary directory stays");
        }
    }
}

async fn connect(target: &Target) -> Result<Session, Failure> {
    Session::connect(target).await.map_err(|error| ssh_failure(&error))
}

fn failed(error: CopyError) -> Failure {
    Failure::because("could not copy", &error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_a_path_unless_a_machine_stands_before_its_first_colon() {
        assert_eq!(split("w1:/etc/hosts"), Some((None, "w1", "/etc/hosts")));
        assert_eq!(split("root@w1:"), Some((Some("root"), "w1", "")));
        assert_eq!(split("./a:b"), None);
        assert_eq!(split("plain"), None);
        assert_eq!(split(":x"), None);
    }
}
