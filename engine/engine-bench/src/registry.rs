//! Runs Debian's docker-registry in an engine's network. Two registries may serve one directory.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};

use crate::engine::{Engine, daemon};

/// The registry's address. It is on loopback, so that engines use plain HTTP.
pub(crate) const ADDRESS: &str = "127.0.0.1:5055";

/// A running registry, which is killed on drop.
pub(crate) struct Registry {
    child: Child,
}

impl Registry {
    pub(crate) fn start(engine: &Engine, dir: &Path) -> Result<Self> {
        fs::create_dir_all(dir.join("data"))?;
        let config = dir.join("config.yml");
        fs::write(
            &config,
            format!(
                "version: 0.1\nlog:\n  level: error\nstorage:\n  filesystem:\n    rootdirectory: {}\nhttp:\n  addr: {ADDRESS}\n",
                dir.join("data").display()
            ),
        )?;
        let log = File::create(dir.join("log"))?;
        let child = daemon("nsenter")
            .arg(format!("--net={}", engine.network()))
            .args(["docker-registry", "serve"])
            .arg(&config)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .context("could not run setpriv; is util-linux there?")?;
        let mut registry = Self { child };
        let end = Instant::now() + Duration::from_secs(30);
        while Instant::now() < end {
            if engine.in_network(|| Ok(TcpStream::connect(ADDRESS).is_ok()))? {
                return Ok(registry);
            }
            if let Some(status) = registry.child.try_wait()? {
                let log = fs::read_to_string(dir.join("log")).unwrap_or_default();
                bail!("docker-registry ended with {status}: {log}");
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        bail!("docker-registry does not listen")
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // The registry has no work to finish, so it can simply be killed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
