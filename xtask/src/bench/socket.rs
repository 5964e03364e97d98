//! Measures the time that the socket of `rmachine use` adds to a request, and the time that sharing a directory on
//! demand adds to `docker run`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::guest::Guest;
use crate::{cargo, image, setup};

const ROUNDS: usize = 15;
const PINGS_PER_ROUND: usize = 100;

/// Measures pings with and without the socket, and `docker run` with and without a shared directory. Returns the
/// medians. With `RMACHINE_IMAGE`, the programs are not rebuilt.
pub(super) fn figures() -> Result<Value> {
    if std::env::var_os("RMACHINE_IMAGE").is_none() {
        setup::run(&setup::Args { references: true })?;
        image::run(&image::Args::default())?;
    }
    let guest = Guest::create("socket", &[], &[])?;
    guest.ssh("tar -C /usr/bin -c hostbox | docker import - box")?;
    let home = cargo::target_dir().join("bench/socket");
    let as_user = |program: &Path| {
        let mut command = Command::new(program);
        command.env_clear().env("HOME", &home).env("PATH", setup::path_with_references());
        command.env("RMACHINE_STORAGE_PATH", home.join("store"));
        command
    };
    cargo::output(as_user(&image::rmachine()).args(["use", "bench"]))?;
    let url =
        cargo::output(as_user(&image::rmachine()).args(["url", "bench"]))?.trim().replace("tcp:", "https:");

    // Sends pings over one connection, and returns the seconds that each ping took.
    let pings = |flags: &[&str], url: &str| -> Result<Vec<f64>> {
        let mut curl = as_user(Path::new("curl"));
        curl.current_dir(home.join("store/machines/bench"))
            .args(["--silent", "--fail", "--http1.1"])
            .args(flags);
        curl.args(["--write-out", " %{time_total}\n", &format!("{url}/_ping?[1-{PINGS_PER_ROUND}]")]);
        let time = |line: &str| line.strip_prefix("OK ")?.parse().ok();
        cargo::output(&mut curl)?.lines().map(|line| time(line).context("a ping failed")).collect()
    };
    let run = |flags: &[&str]| -> Result<f64> {
        let mut docker = as_user(Path::new("docker-current"));
        docker.args(["run", "--rm"]).args(flags).args(["box", "/hostbox", "true"]);
        let began = Instant::now();
        cargo::output(&mut docker).map(|_| began.elapsed().as_secs_f64())
    };
    let [mut direct, mut socket, mut plain, mut shared] = [const { Vec::new() }; 4];
    for _ in 0..ROUNDS {
        direct.extend(pings(&["--cacert", "ca.pem", "--cert", "cert.pem", "--key", "key.pem"], &url)?);
        socket.extend(pings(&["--unix-socket", "docker.sock"], "http://docker")?);
    }
    for round in 0..ROUNDS {
        let dir = home.join(format!("project-{round}"));
        fs::create_dir(&dir)?;
        plain.push(run(&[])?);
        shared.push(run(&["-v", &format!("{}:/project", dir.display())])?);
    }
    let [direct, socket, plain, shared] = [direct, socket, plain, shared].map(|mut times| {
        times.sort_by(f64::total_cmp);
        times[times.len() / 2]
    });
    Ok(json!({
        "ping_over_tls_ms": direct * 1e3,
        "ping_added_ms": (socket - direct) * 1e3,
        "run_s": plain,
        "run_added_s": shared - plain,
    }))
}
