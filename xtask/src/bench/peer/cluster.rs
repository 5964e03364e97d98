//! Compares swarms of three managers, on our machines and on Debian peers: the time until a service responds, and the
//! idle cost.
//!
//! The clusters run one after the other, because six emulated machines would slow each other down.

use std::path::Path;
use std::thread;
use std::time::Instant;

use anyhow::Result;
use serde_json::Value;

use super::debian::Debian;
use super::machine::{Home, Machine as _};
use super::ours::Ours;
use super::{compare, idle_cost};

const IMPORT: &str = "docker import inputs/busybox.tar localhost/box";
const ALL_RUN: &str = "test $(docker service ls --format {{.Replicas}}) = 3/3";

pub(super) fn figures(dir: &Path, inputs: &Path) -> Result<Value> {
    Ok(compare(&ours(&dir.join("ours"), inputs)?, &peers(&dir.join("debian"), inputs)?))
}

fn ours(dir: &Path, inputs: &Path) -> Result<Value> {
    let machines = Ours::new(Home::create(dir.to_owned(), inputs)?)?;
    let began = Instant::now();
    machines.home().sh(&format!(
        r#"exec 2>&1; RMACHINE_OVERLOADED=0 rmachine create --timeout 300 --qemu-accel tcg --cluster bench a b c
        for name in a b c; do (eval "$(rmachine env --shell sh $name)"; {IMPORT}); done
        rmachine use a"#
    ))?;
    serve(machines.home(), dir, began)
}

fn peers(dir: &Path, inputs: &Path) -> Result<Value> {
    let node = |number: u8| {
        Ok(Debian::new(Home::create(dir.join(number.to_string()), inputs)?)?.with(network(number)))
    };
    let mut nodes = (1..=3).map(node).collect::<Result<Vec<_>>>()?;
    let began = Instant::now();
    thread::scope(|scope| {
        let boots = Vec::from_iter(nodes.iter_mut().map(|node| scope.spawn(|| node.create())));
        boots.into_iter().try_for_each(|boot| boot.join().expect("no boot panics"))
    })?;
    let first = nodes[0].home();
    first.sh("docker swarm init --advertise-addr 10.77.0.1")?;
    let token = first.sh("docker swarm join-token -q manager")?;
    for node in &nodes[1..] {
        node.home().sh(&format!("docker swarm join --token {} 10.77.0.1:2377", token.trim()))?;
    }
    for node in &nodes {
        node.home().sh(IMPORT)?;
    }
    serve(first, dir, began)
}

/// Returns QEMU's flags for a peer's second network card, to which `inputs.sh` gives the address 10.77.0.NUMBER. The
/// first QEMU acts as the hub. Each card drops frames addressed to other cards before its guest sees them.
fn network(number: u8) -> String {
    let cable = |id: &str, own: &str, other: &str| {
        format!(
            "-netdev dgram,id={id},local.type=unix,local.path=../{own},remote.type=unix,remote.path=../{other}"
        )
    };
    let port = |number: u8| {
        let cable = cable(&format!("to{number}"), &format!("hub{number}"), &format!("node{number}"));
        format!("{cable} -netdev hubport,id=port{number},hubid=0,netdev=to{number}")
    };
    let link = match number {
        1 => format!("-netdev hubport,id=lan,hubid=0 {} {}", port(2), port(3)),
        _ => cable("lan", &format!("node{number}"), &format!("hub{number}")),
    };
    format!("{link} -device virtio-net-pci,netdev=lan,romfile=,mac=52:54:00:77:00:0{number}")
}

/// Starts a service, and returns the time from `began` until it responds, along with the idle cost of the machines in
/// `dir`.
fn serve(home: &Home, dir: &Path, began: Instant) -> Result<Value> {
    home.sh(&format!(
        "exec 2>&1; docker service create -d --no-resolve-image --replicas 3 -p $PORT:80 localhost/box /busybox httpd -f -h /etc
        until curl -fs -m 5 http://127.0.0.1:$PORT/hostname && {ALL_RUN}; do sleep 0.5; done"
    ))?;
    let took = began.elapsed();
    let mut figures = idle_cost(dir)?;
    home.sh(ALL_RUN)?;
    figures["until a service answers, s"] = took.as_secs_f64().into();
    Ok(figures)
}
