//! Ensures that only one engine uses a data root, and writes that engine's pid file.
//!
//! A lock on a file in the data root provides the exclusion. No matter how the process ends, the kernel releases the
//! lock. The pid file is mainly for people and scripts. A leftover pid file is replaced, unless it names another live
//! process, in which case the engine refuses to start.
//!
//! The lock uses `fcntl`, not `flock`. A child process inherits an `flock` lock, so a child that was being spawned when
//! the engine was killed would keep the data root locked. No other code may open the lock file, because closing any
//! descriptor of it releases an `fcntl` lock.

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use engine_image::format::{Format, IMAGE_STORE};
use engine_options::Config;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;

/// The format version of the records of containers, networks and volumes.
const DATA_ROOT: Format = Format(1);

/// How long to wait for a recently killed engine to exit.
const DYING: Duration = Duration::from_secs(1);

/// The exclusive claim on a data root, held for as long as the engine runs.
pub struct Claim {
    pidfile: PathBuf,
    _lock: File,
}

impl Drop for Claim {
    fn drop(&mut self) {
        // Another process may have removed the pid file already.
        let _ = std::fs::remove_file(&self.pidfile);
    }
}

/// Checks the formats, creates the directories, locks the data root and writes the pid file.
pub fn take(config: &Config) -> anyhow::Result<Claim> {
    // Check both formats before writing anything.
    DATA_ROOT.check(&config.data_root)?;
    IMAGE_STORE.check(&config.data_root.join("image"))?;
    make_dir(&config.data_root, 0o710)?;
    make_dir(&config.exec_root, 0o700)?;
    let lock = lock(&config.data_root.join("engined.lock"), &config.data_root)?;
    DATA_ROOT.stamp(&config.data_root);
    write_pidfile(&config.pidfile)?;
    if let Some(score) = config.oom_score_adjust
        && let Err(error) = std::fs::write("/proc/self/oom_score_adj", score.to_string())
    {
        tracing::warn!(%error, score, "could not set the engine's oom_score_adj");
    }
    Ok(Claim { pidfile: config.pidfile.clone(), _lock: lock })
}

fn make_dir(path: &Path, mode: u32) -> anyhow::Result<()> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(path)
        .with_context(|| format!("could not make the directory {}", path.display()))
}

fn lock(path: &Path, root: &Path) -> anyhow::Result<File> {
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(path)
        .with_context(|| format!("could not open {}", path.display()))?;
    let end = Instant::now() + DYING;
    loop {
        match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(file),
            Err(Errno::AGAIN | Errno::ACCESS) if Instant::now() < end => {
                std::thread::sleep(Duration::from_millis(20));
            }
            Err(Errno::AGAIN | Errno::ACCESS) => bail!(
                "another engine uses the data root {}: stop it, or give this one its own --data-root, --exec-root, --pidfile and --host",
                root.display()
            ),
            Err(errno) => return Err(errno).with_context(|| format!("could not lock {}", path.display())),
        }
    }
}

/// Whether a process is alive. A zombie counts as dead, although it stays in `/proc` until its parent reaps it.
fn is_alive(pid: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with(['Z', 'X']))
}

fn write_pidfile(path: &Path) -> anyhow::Result<()> {
    if let Ok(text) = std::fs::read_to_string(path)
        && let Ok(pid) = text.trim().parse::<u32>()
        && pid != std::process::id()
        && is_alive(pid)
    {
        bail!("pid file found, ensure docker is not running or delete {}", path.display());
    }
    if let Some(dir) = path.parent() {
        make_dir(dir, 0o755)?;
    }
    let mut file = File::create(path).with_context(|| format!("could not write {}", path.display()))?;
    write!(file, "{}", std::process::id()).with_context(|| format!("could not write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_dead_are_not_alive() {
        assert!(is_alive(std::process::id()));
        let mut child = Command::new("true").spawn().unwrap();
        let end = Instant::now() + Duration::from_secs(10);
        while is_alive(child.id()) && Instant::now() < end {
            std::thread::yield_now();
        }
        assert!(!is_alive(child.id()), "a zombie counts as an engine");
        child.wait().unwrap();
    }
}
