//! Copies real trees, and lets rsync and GNU find judge the copies. The tests need root, for owners and devices.

mod changes;
mod failures;
mod fidelity;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use volume_copy::{CopyError, Mirror, Progress, Response, Summary};

/// The directories `source` and `copy`, and a mirror between them.
struct Trees {
    directory: tempfile::TempDir,
    mirror: Mirror,
}

impl Trees {
    /// Returns `None`, after reporting a skipped test, if root or a judge is missing.
    fn new() -> Option<Self> {
        if !(test_kit::has("rsync") && test_kit::has("setfacl") && test_kit::own_mounts()) {
            return None;
        }
        // `/tmp` may be a tmpfs, on which every pass compares every file.
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let mirror = Mirror::new(&directory.path().join("copy"));
        let trees = Self { directory, mirror };
        trees.shell("mkdir source copy");
        Some(trees)
    }

    fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join(path)
    }

    /// Runs a script in the directory that holds both trees, and returns its output.
    fn shell(&self, script: &str) -> String {
        let output =
            Command::new("bash").args(["-euc", script]).current_dir(&self.directory).output().unwrap();
        assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn try_pass(&mut self) -> Result<Summary, CopyError> {
        self.mirror.update_from(&self.path("source"), &Progress::default())
    }

    /// Makes a pass, and checks its result.
    #[track_caller]
    fn pass(&mut self) -> Summary {
        let summary = self.try_pass().unwrap();
        self.assert_equal();
        assert_eq!(summary.unsettled, 0);
        summary
    }

    /// Makes a pass over a connection that breaks after it has carried `limit` bytes.
    fn broken_pass(&mut self, mut limit: usize) -> Result<Summary, CopyError> {
        let source = self.path("source");
        let call = |request: Vec<u8>| {
            let mut bytes = response(&source, &request);
            bytes.truncate(limit);
            limit -= bytes.len();
            chunks(&bytes)
        };
        self.mirror.pull(call, &Progress::default())
    }

    /// Forgets what was copied, as a killed process does.
    fn restart(&mut self) {
        self.mirror = Mirror::new(&self.path("copy"));
    }

    #[track_caller]
    fn assert_equal(&self) {
        let differences =
            self.shell("rsync --dry-run -aHAXc --numeric-ids --delete --itemize-changes source/ copy/");
        assert_eq!(differences, "");
        // rsync overlooks hard links that only the copy has, and fractions of a second.
        let list = |tree| {
            self.shell(&format!(
                "cd {tree}; find . ! -type d -printf '%p %n\\n' , -printf '%p %T@\\n' | sort"
            ))
        };
        assert_eq!(list("source"), list("copy"));
    }
}

/// Waits until the ctimes of earlier changes are old enough for a pass to rely on them.
fn let_changes_settle() {
    std::thread::sleep(Duration::from_millis(1100));
}

fn response(source: &Path, request: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let send = |chunk: Bytes| {
        bytes.extend_from_slice(&chunk);
        Ok(())
    };
    volume_copy::serve(source, request, &Progress::default(), send).unwrap();
    bytes
}

/// Delivers a response in chunks that ignore the borders of frames, as a network does.
fn chunks(bytes: &[u8]) -> Response {
    Box::new(Vec::from_iter(bytes.chunks(1499).map(|chunk| Ok(Bytes::copy_from_slice(chunk)))).into_iter())
}
