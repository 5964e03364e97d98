//! Runs SeaweedFS as a bucket that both rmachine and its machines reach.

use std::process::Command;

use anyhow::Result;
use system_tests::ran;

/// The bucket's address, which is assigned in the test's own network namespace.
const S3_ADDRESS: &str = "192.0.2.10";
pub(crate) const ENDPOINT: &str = "http://192.0.2.10:8333";
pub(crate) const VARIABLES: [(&str, &str); 3] = [
    ("S3_ENDPOINT", ENDPOINT),
    ("AWS_ACCESS_KEY_ID", "operator"),
    ("AWS_SECRET_ACCESS_KEY", "bucket-secret"),
];
const START_S3: &str = include_str!("../../../machine/rmachine/tests/it/drivers/moto/s3.sh");

/// The directory of a SeaweedFS server, which is killed on drop.
pub(crate) struct Bucket {
    dir: tempfile::TempDir,
}

impl Bucket {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self { dir: tempfile::tempdir()? })
    }

    /// Starts the server. Call this only in the story's network namespace.
    pub(crate) fn start(&self) -> Result<()> {
        ran(Command::new("ip").args(["address", "add", S3_ADDRESS, "dev", "lo"]))?.stdout_if_ok("ip")?;
        let mut start = Command::new("sh");
        start.args(["-ec", START_S3, "sh", S3_ADDRESS]).arg(self.dir.path().join("s3"));
        ran(&mut start)?.stdout_if_ok("s3.sh").map(drop)
    }
}

impl Drop for Bucket {
    fn drop(&mut self) {
        // The S3 server may never have started.
        let _ = Command::new("sh").args(["-c", "kill -9 $(cat s3/pid)"]).current_dir(&self.dir).output();
    }
}
