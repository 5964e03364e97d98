//! Compares swarms of three managers, on our machines and on Debian peers: the time until a service responds, the
//! idle cost, and the time until the service responds again after a power cut.
//!
//! The clusters run in turns, because six emulated machines would slow each other down.

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Instant;
use std::{fs, thread};

use anyhow::Result;
use serde_json::Value;

use super::debian::Debian;
use super::machine::{Home, Machine as _};
use super::ours::Ours;
use super::{compare, idle_cost, median};

const IMPORT: &str = "docker import inputs/busybox.tar localhost/box";
const ALL_RUN: &str = "test $(docker service ls --format {{.Replicas}}) = 3/3";
const ANSWERS: &str = "curl -fs -m 5 http://127.0.0.1:$PORT/hostname";
const AFTER_POWER_CUT: &str = "after a power cut, s";

pub(super) fn figures(dir: &Path, inputs: &Path, rounds: NonZeroUsize) -> Result<Value> {
    let mut samples = [Vec::new(), Vec::new()];
    for round in 1..=rounds.get() {
        for (index, (name, measure)) in
            [("ours", ours as fn(&Path, &Path) -> _), ("debian", peers)].into_iter().enumerate()
        {
            let figures = measure(&dir.join(name), inputs)?;
            eprintln!("    round {round}, {name}: {figures}");
            samples[index].push(figures);
            fs::remove_dir_all(dir.join(name))?;
        }
    }
    Ok(compare(&medians(&samples[0]), &medians(&samples[1])))
}

fn medians(samples: &[Value]) -> Value {
    let names = samples[0].as_object().into_iter().flat_map(|figures| figures.keys());
    names
        .map(|name| (name, median(&Vec::from_iter(samples.iter().filter_map(|it| it[name].as_f64())))))
        .collect()
}

fn ours(dir: &Path, inputs: &Path) -> Result<Value> {
    let machines = Ours::new(Home::create(dir.to_owned(), inputs)?)?;
    let began = Instant::now();
    machines.home().sh(&format!(
        r#"exec 2>&1; RMACHINE_OVERLOADED=0 rmachine create --timeout 300 --qemu-accel tcg --cluster bench a b c
        for name in a b c; do (eval "$(rmachine env --shell sh $name)"; {IMPORT}); done
        rmachine use a"#
    ))?;
    let mut figures = serve(machines.home(), dir, began)?;
    machines.home().sh("rmachine kill -f a b c 2>&1")?;
    let began = Instant::now();
    machines.home().sh("rmachine cluster start --timeout 300 bench 2>&1")?;
    figures[AFTER_POWER_CUT] = answer(machines.home(), began)?;
    Ok(figures)
}

fn peers(dir: &Path, inputs: &Path) -> Result<Value> {
    let node = |number: u8| {
        Ok(Debian::new(Home::create(dir.join(number.to_string()), inputs)?)?.with(network(number)))
    };
    let mut nodes = (1..=3).map(node).collect::<Result<Vec<_>>>()?;
    let began = Instant::now();
    boot(&mut nodes, Debian::create)?;
    let first = nodes[0].home();
    first.sh("docker swarm init --advertise-addr 10.77.0.1")?;
    let token = first.sh("docker swarm join-token -q manager")?;
    for node in &nodes[1..] {
        node.home().sh(&format!("docker swarm join --token {} 10.77.0.1:2377", token.trim()))?;
    }
    for node in &nodes {
        node.home().sh(IMPORT)?;
    }
    let mut figures = serve(first, dir, began)?;
    nodes.iter_mut().try_for_each(Debian::cut_power)?;
    let began = Instant::now();
    boot(&mut nodes, Debian::start)?;
    figures[AFTER_POWER_CUT] = answer(nodes[0].home(), began)?;
    Ok(figures)
}

fn boot(nodes: &mut [Debian], how: fn(&mut Debian) -> Result<()>) -> Result<()> {
    thread::scope(|scope| {
        let boots = Vec::from_iter(nodes.iter_mut().map(|node| scope.spawn(move || how(node))));
        boots.into_iter().try_for_each(|boot| boot.join().expect("no boot panics"))
    })
}

/// Returns the seconds from `began` until the service responds.
fn answer(home: &Home, began: Instant) -> Result<Value> {
    home.sh(&format!("until {ANSWERS}; do sleep 0.5; done"))?;
    Ok(began.elapsed().as_secs_f64().into())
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
        until {ANSWERS} && {ALL_RUN}; do sleep 0.5; done"
    ))?;
    let took = began.elapsed();
    let mut figures = idle_cost(dir)?;
    home.sh(ALL_RUN)?;
    figures["until a service answers, s"] = took.as_secs_f64().into();
    Ok(figures)
}
