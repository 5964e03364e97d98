//! Keeps the shim's executable in a sealed memory file.
//!
//! When a process enters a container, the container can open that process's executable through `/proc/PID/exe`. Shims
//! therefore never run from a writable file. The executable is copied once into a sealed memory file. The copy is not
//! made until the first shim is needed, to keep the engine's start fast. An executable on squashfs, as in our OS image,
//! needs no copy, because squashfs is read-only.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use engine_shim::sys;

const SQUASHFS_MAGIC: i64 = 0x7371_7368;

/// Where the shim's program comes from.
#[derive(Debug, Clone, Default)]
pub enum ShimProgram {
    /// Uses `engine-shim` from the running program's directory or, for test binaries, from the parent directory. If
    /// there is none, runs the current program (hostbox) under the name `engine-shim`.
    #[default]
    Sibling,
    File(PathBuf),
}

/// The program, and its sealed copy once it is needed.
#[derive(Debug)]
pub(crate) struct SealedProgram {
    file: File,
    memory: OnceLock<OwnedFd>,
}

impl SealedProgram {
    pub(crate) fn open(program: &ShimProgram) -> io::Result<Self> {
        let path = match program {
            ShimProgram::File(path) => path.clone(),
            ShimProgram::Sibling => sibling()?,
        };
        let file = File::open(path)?;
        let is_immutable = sys::file_system_magic(file.as_fd())? == SQUASHFS_MAGIC;
        let memory = if is_immutable { OwnedFd::from(file.try_clone()?).into() } else { OnceLock::new() };
        Ok(Self { file, memory })
    }

    /// Returns the path to execute. The path is valid in this process, and in its children until they call exec.
    pub(crate) fn path(&self) -> io::Result<PathBuf> {
        let memory = match self.memory.get() {
            Some(memory) => memory,
            // Two threads may race to create the copy, but only one copy is kept.
            None => {
                let mut bytes = vec![0; self.file.metadata()?.len() as usize];
                self.file.read_exact_at(&mut bytes, 0)?;
                let memory = sys::sealed_memory("engine-shim", &bytes)?;
                self.memory.get_or_init(|| memory)
            }
        };
        Ok(PathBuf::from(format!("/proc/self/fd/{}", memory.as_raw_fd())))
    }
}

fn sibling() -> io::Result<PathBuf> {
    let own = std::env::current_exe()?;
    let beside = own.ancestors().skip(1).take(2).map(|dir| dir.join("engine-shim"));
    Ok(beside.into_iter().find(|path: &PathBuf| is_file(path)).unwrap_or(own))
}

fn is_file(path: &Path) -> bool {
    path.metadata().is_ok_and(|meta| meta.is_file())
}

#[cfg(test)]
mod tests {
    use std::fs::OpenOptions;
    use std::io::Write;

    use super::*;

    #[test]
    fn no_client_can_write_to_the_copy() {
        let program = SealedProgram::open(&ShimProgram::File("/bin/true".into())).unwrap();
        let path = program.path().unwrap();
        let written = OpenOptions::new().write(true).open(&path).and_then(|mut file| file.write(b"evil"));
        assert_eq!(written.unwrap_err().raw_os_error(), Some(libc::EPERM));
        assert_eq!(program.path().unwrap(), path, "it is copied once");
        let status = std::process::Command::new(path).arg0_true();
        assert!(status);
    }

    trait Arg0 {
        fn arg0_true(&mut self) -> bool;
    }

    impl Arg0 for std::process::Command {
        fn arg0_true(&mut self) -> bool {
            use std::os::unix::process::CommandExt;
            self.arg0("true").status().unwrap().success()
        }
    }
}
