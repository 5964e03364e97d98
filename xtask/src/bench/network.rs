//! Measures TCP between a container and the workstation. The reference is QEMU's unmodified user network, on a third
//! interface of the same machine.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::guest::{Guest, NAME};
use crate::{cargo, image};

const ROUNDS: usize = 3;

/// Returns the median bytes and connections per second. With `RMACHINE_IMAGE`, the programs are not rebuilt.
pub(super) fn figures() -> Result<Value> {
    if std::env::var_os("RMACHINE_IMAGE").is_none() {
        super::program("tcp-bench")?;
        image::run(&image::Args::default())?;
    }
    let program = image::rmachine().with_file_name("tcp-bench");
    let served = free_address()?;
    let _server = Server { child: Command::new(&program).args(["serve", &served.to_string()]).spawn()? };
    let forwarded_by_qemu = free_address()?;
    let guest = machine(&program, forwarded_by_qemu)?;
    let published = guest.rmachine(&["port", "add", NAME, "7000"])?;

    let inward = compare([published.trim().to_owned(), forwarded_by_qemu.to_string()], |work, address| {
        cargo::output(Command::new(&program).args([work, address]))
    })?;
    let workstation = ["10.0.2.2", "10.0.3.2"].map(|host| format!("{host}:{}", served.port()));
    let outward = compare(workstation, |work, address| {
        guest.ssh(&format!("docker exec server /tcp-bench {work} {address}"))
    })?;
    Ok(json!({ "published port": inward, "to the workstation": outward }))
}

/// Creates a machine that runs `program` in the container `server`, which publishes port 7000.
fn machine(program: &Path, forwarded_by_qemu: SocketAddr) -> Result<Guest> {
    let script = format!(
        "#!/bin/sh\nexec qemu-system-x86_64 \"$@\" -device virtio-net-pci,netdev=plain,romfile= \
         -netdev user,id=plain,net=10.0.3.0/24,hostfwd=tcp:{forwarded_by_qemu}-:7000\n"
    );
    let qemu = Guest::script("network-qemu", &script)?;
    let guest = Guest::create("network", &[], &["--qemu-program", &qemu.to_string_lossy()])?;
    guest.rmachine(&["scp", &program.to_string_lossy(), &format!("{NAME}:/tmp/tcp-bench")])?;
    guest.ssh(
        "ip link set eth2 up && ip addr replace 10.0.3.15/24 dev eth2 && chmod +x /tmp/tcp-bench && \
         tar -C /tmp -c tcp-bench | docker import - tcp-bench && \
         docker run -d --name server -p 7000:7000 tcp-bench /tcp-bench serve 0.0.0.0:7000",
    )?;
    Ok(guest)
}

/// Runs each workload alternately against our address and QEMU's. Throughput is measured in both directions, and the
/// worse of the two ratios is reported.
fn compare(addresses: [String; 2], run: impl Fn(&str, &str) -> Result<String>) -> Result<Value> {
    let mut figures = json!({});
    let mut measure = |work: &str| -> Result<f64> {
        let mut rates: [Vec<f64>; 2] = Default::default();
        for _ in 0..ROUNDS {
            for (address, rates) in addresses.iter().zip(&mut rates) {
                rates.push(run(work, address)?.trim().parse().context("tcp-bench printed no rate")?);
            }
        }
        let [ours, qemu] = rates.map(|mut rates| {
            rates.sort_by(f64::total_cmp);
            rates[ROUNDS / 2]
        });
        figures[work] = json!({ "ours": ours, "qemu": qemu, "ratio": ours / qemu });
        Ok(ours / qemu)
    };
    let throughput = measure("download")?.min(measure("upload")?);
    measure("connect")?;
    figures["throughput"] = json!({ "ratio": throughput });
    Ok(figures)
}

fn free_address() -> Result<SocketAddr> {
    Ok(TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?)
}

struct Server {
    child: Child,
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait()) {
            eprintln!("tcp-bench could not be stopped: {error}");
        }
    }
}
