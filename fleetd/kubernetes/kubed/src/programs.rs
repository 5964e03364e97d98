//! The files of Kubernetes' programs: how to start them, and how to copy them from a manager to another node.

use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use kube_core::Version;
use kube_core::layout::{self, LOADER, Program};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::files;
use crate::peer::{self, Connection, Reply, Request};

/// The maximum size of a transferred file: four times the largest program.
const LARGEST_FILE: u64 = 512 << 20;
const MAX_LIBRARIES: usize = 32;
/// How long a program gets to read its flags. Four of these fit into the time that rmachine waits for `kubed install`.
const CHECK_TIMEOUT: Duration = Duration::from_secs(25);

/// Returns the command that starts a program. It uses the bundled dynamic loader if the host lacks the program's
/// loader.
pub(crate) fn command(program: Program, version: Version) -> Result<Vec<String>> {
    let directory = layout::programs(version);
    let path = format!("{directory}/{}", program.name());
    let loader = format!("{directory}/{LOADER}");
    ensure!(Path::new(&path).is_file(), "{path} does not exist");
    let prefers_own = missing_loader::is_supplied(Path::new(&path)) && Path::new(&loader).is_file();
    if !prefers_own && missing_loader::explain(Path::new(&path)).is_none() {
        return Ok(vec![path]);
    }
    ensure!(Path::new(&loader).is_file(), "{path} needs a dynamic loader, and {loader} does not exist");
    Ok(vec![loader, "--library-path".into(), format!("{directory}/lib"), path])
}

/// Fails if a program is missing, or refuses one of the user's flags. All nodes restart a program at once, so such a
/// flag would stop it everywhere. With `--version`, the program parses its flags and exits.
pub(crate) async fn check(program: Program, version: Version, flags: &[String]) -> Result<()> {
    let words = command(program, version)?;
    if flags.is_empty() {
        return Ok(());
    }
    let mut trial = tokio::process::Command::new(&words[0]);
    // The flag comes twice, because the user's last flag may take the second one as its value.
    trial.args(&words[1..]).arg("--version").args(flags).arg("--version").kill_on_drop(true);
    // A slow machine is no reason to refuse the settings.
    let Ok(output) = tokio::time::timeout(CHECK_TIMEOUT, trial.output()).await else { return Ok(()) };
    let output = output.with_context(|| format!("could not start {}", program.name()))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    let last_line = errors.lines().rfind(|line| !line.trim().is_empty()).unwrap_or_default();
    let reason = errors.lines().find_map(|line| line.strip_prefix("Error: "));
    let reason = reason.or_else(|| Some(last_line.split_once(" err=")?.1)).unwrap_or(last_line);
    ensure!(
        output.status.success(),
        "{} {version} refuses its flags, so nothing was changed: {}",
        program.name(),
        reason.trim_matches('"')
    );
    Ok(())
}

/// The programs that this node has.
pub(crate) fn present() -> Vec<(Version, Program)> {
    let entries =
        std::fs::read_dir(format!("{}/programs", layout::DIRECTORY)).into_iter().flatten().flatten();
    let versions = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<Version>().ok());
    versions
        .flat_map(|version| Program::ALL.map(|program| (version, program)))
        .filter(|(version, program)| Path::new(&layout::programs(*version)).join(program.name()).is_file())
        .collect()
}

/// Returns the total size in bytes of a version's programs, including a program that is still being copied.
pub(crate) fn size(version: Version) -> u64 {
    let entries = std::fs::read_dir(layout::programs(version)).into_iter().flatten().flatten();
    entries.filter_map(|entry| Some(entry.metadata().ok()?.len())).sum()
}

/// Returns the names and sizes of the files that a node needs for `programs`. Libraries come first, so that a node
/// never has a program without its libraries.
pub(crate) fn list(version: Version, programs: &[String]) -> Result<Vec<(String, u64)>> {
    let directory = layout::programs(version);
    ensure!(programs.iter().all(|name| is_program(name)), "only Kubernetes' programs can be requested");
    let libraries = std::fs::read_dir(format!("{directory}/lib")).into_iter().flatten().flatten();
    let libraries = libraries.map(|entry| format!("lib/{}", entry.file_name().to_string_lossy()));
    let sized = |name: String| -> Result<_> {
        let file = std::fs::metadata(format!("{directory}/{name}"));
        let size = file.with_context(|| format!("it lacks {name} of {version}"))?.len();
        Ok((name, size))
    };
    libraries.filter(|name| is_library(name)).chain(programs.iter().cloned()).map(sized).collect()
}

/// Writes the files of a [`list`] one after the other.
pub(crate) async fn send(version: Version, files: &[(String, u64)], to: &mut Connection) -> Result<()> {
    for (name, size) in files {
        let mut file = tokio::fs::File::open(format!("{}/{name}", layout::programs(version))).await?;
        copy(&mut file, to, *size).await?;
    }
    Ok(())
}

/// Gets programs from a manager.
pub(crate) async fn fetch(version: Version, programs: &[Program], managers: &[Ipv4Addr]) -> Result<()> {
    let names = programs.iter().map(|program| program.name().to_owned()).collect();
    let request = Request::Programs { version, arch: std::env::consts::ARCH.into(), names };
    let (Reply::Files(list), mut connection) = peer::call(managers, &request).await? else {
        bail!("a manager sent something else than programs");
    };
    ensure!(list.len() <= MAX_LIBRARIES + programs.len(), "a manager sends {} files", list.len());
    let directory = layout::programs(version);
    for (name, size) in list {
        ensure!(
            (is_program(&name) || is_library(&name)) && size <= LARGEST_FILE,
            "a manager sends the file {name:?}"
        );
        let path = format!("{directory}/{name}");
        let part = format!("{directory}/download.part");
        let receive = async {
            std::fs::create_dir_all(format!("{directory}/lib"))?;
            let mut file = tokio::fs::File::options()
                .write(true)
                .create(true)
                .truncate(true)
                .mode(0o755)
                .open(&part)
                .await?;
            copy(&mut connection, &mut file, size).await?;
            file.sync_all().await?;
            anyhow::Ok(std::fs::rename(&part, &path)?)
        };
        let received = receive.await.with_context(|| format!("could not receive {path}"));
        received.and(files::remove(&part))?;
    }
    Ok(())
}

/// Copies exactly `size` bytes, however slowly, as long as they keep coming.
async fn copy(
    from: &mut dyn net_transport::Wire,
    to: &mut dyn net_transport::Wire,
    mut size: u64,
) -> Result<()> {
    let mut buffer = vec![0; 1 << 20];
    while size > 0 {
        let length = size.min(buffer.len() as u64);
        let chunk = &mut buffer[..length as usize];
        let step = async {
            from.read_exact(chunk).await?;
            to.write_all(chunk).await?;
            to.flush().await
        };
        tokio::time::timeout(peer::TIMEOUT, step).await.context("the transfer has stalled")??;
        size -= length;
    }
    Ok(())
}

fn is_program(name: &str) -> bool {
    Program::ALL.iter().any(|program| program.name() == name)
}

fn is_library(name: &str) -> bool {
    name.strip_prefix("lib/").is_some_and(|file| file.contains(".so") && !file.contains('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_programs_and_libraries_travel() {
        assert!(is_library(LOADER) && is_library("lib/libc.so.6"));
        assert!(!is_library("lib/../../x.so") && !is_library("lib/..") && !is_library("/lib/libc.so.6"));
        let refused =
            list(Version::DEFAULT, &["../../private/secrets.json".into()]).expect_err("not a program");
        assert!(refused.to_string().starts_with("only"));
    }
}
