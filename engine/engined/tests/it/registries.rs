//! Debian's docker-registry in the network of an engine under test.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use test_kit::Wait;

use crate::engine::{self, Engine};

/// A registry that runs.
pub(crate) struct Registry {
    process: Child,
    port: u16,
    data: PathBuf,
    log: PathBuf,
}

impl Registry {
    /// Starts a registry on the engine's loopback, with TLS if a certificate and key are given.
    pub(crate) fn start(engine: &Engine, port: u16, tls: Option<(&Path, &Path)>) -> Registry {
        Registry::start_with(engine, port, tls, "")
    }

    /// Starts a registry that accepts `user` with the password `secret`.
    pub(crate) fn start_with_password(engine: &Engine, port: u16) -> Registry {
        let users = engine.dir.path().join("htpasswd");
        fs::write(&users, "user:$2b$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW\n")
            .expect("the directory is there");
        let settings = format!("auth:\n  htpasswd: {{realm: test, path: {}}}\n", users.display());
        Registry::start_with(engine, port, None, &settings)
    }

    fn start_with(engine: &Engine, port: u16, tls: Option<(&Path, &Path)>, settings: &str) -> Registry {
        let at = |name: &str| engine.dir.path().join(format!("registry-{port}{name}"));
        let config = at(".yml");
        let log = at(".log");
        let data = at("");
        let mut text = format!(
            "version: 0.1\nstorage:\n  filesystem:\n    rootdirectory: {}\nhttp:\n  addr: 127.0.0.1:{port}\n",
            data.display()
        );
        if let Some((certificate, key)) = tls {
            let certificate = certificate.display();
            let key = key.display();
            text += &format!("  tls:\n    certificate: {certificate}\n    key: {key}\n");
        }
        fs::write(&config, text + settings).expect("the directory is there");
        let written =
            fs::File::options().create(true).append(true).open(&log).expect("the directory is there");
        let process = Command::new("nsenter")
            .arg(format!("--net={}", engine.net().display()))
            .arg(engine::find("docker-registry").expect("it was there a moment ago"))
            .arg("serve")
            .arg(config)
            .stderr(written.try_clone().expect("a descriptor is free"))
            .stdout(written)
            .spawn()
            .expect("nsenter runs");
        let registry = Registry { process, port, data, log };
        registry.wait_ready();
        registry
    }

    /// Waits until the socket table of the registry's network namespace shows it listening.
    fn wait_ready(&self) {
        let table = format!("/proc/{}/net/tcp", self.process.id());
        let listens = format!(":{:04X} 00000000:0000 0A", self.port);
        Wait::up_to(Duration::from_secs(30)).every_ms(30).until("the registry listens", || {
            if fs::read_to_string(&table).is_ok_and(|table| table.contains(&listens)) {
                return Ok(());
            }
            Err(fs::read_to_string(&self.log).unwrap_or_default())
        });
    }

    /// Returns the requests that the registry has logged since the last call, as `METHOD PATH`, except for the initial
    /// ping.
    pub(crate) fn requested(&self) -> Vec<String> {
        let text = fs::read_to_string(&self.log).expect("it writes a log");
        fs::write(&self.log, "").expect("it is ours");
        let request = |line: &str| {
            let (_, rest) = line.split_once('"')?;
            let (method, path) = rest.split_once(' ')?;
            let path = path.split(' ').next()?;
            (path.starts_with("/v2/") && path != "/v2/").then(|| format!("{method} {path}"))
        };
        text.lines().filter_map(request).collect()
    }

    /// Deletes the content of every layer, leaving only the image metadata.
    pub(crate) fn lose_layers(&self) {
        let line = format!(
            "find {} -path '*/blobs/*' -name data -type f | while read f; do head -c 1 \"$f\" | grep -q '{{' || rm \"$f\"; done",
            self.data.display()
        );
        let done = Command::new("sh").args(["-c", &line]).status().expect("sh runs");
        assert!(done.success(), "the layers could not be deleted");
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
