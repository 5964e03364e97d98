//! Measures TCP throughput through a virtual IP, the routing mesh and VXLAN. Each of these mechanisms is compared with
//! a path that bypasses it.
//!
//! Build the daemons, and then run `cargo run -p swarm-tests --example throughput [ROUNDS]` as root. This program opens
//! the sockets itself, inside the containers' namespaces. The kernel does all the work, so the build profile is
//! irrelevant.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use swarm_tests::{Lab, Node, inside};

const ROUND: Duration = Duration::from_millis(100);
const BUFFER: usize = 128 << 10;

/// A client's network namespace, the address it connects to, and the listener that it reaches there.
type Route<'a> = (&'a File, String, &'a TcpListener);

fn main() -> io::Result<()> {
    let rounds =
        std::env::args().nth(1).map_or(Some(61), |text| text.parse().ok().filter(|rounds| *rounds > 0));
    let rounds: usize = rounds.ok_or_else(|| io::Error::other("ROUNDS must be a positive number"))?;
    let lab = Lab::new().ok_or_else(|| io::Error::other("cannot run a swarm here"))?;
    let [manager, worker] = lab.swarm();
    manager.must(
        "docker network create -d overlay --attachable --subnet 10.9.0.0/24 app && \
         docker service create -q --no-resolve-image --name sink --constraint node.role==manager --network app \
         -p 8080:80 -p mode=host,published=8081,target=80 busybox sleep 3600",
    );
    let task = manager.must("docker ps -q");
    let client = |node: &Node| {
        node.container_network(&node.must("docker run -d --name client --network app busybox sleep 3600"))
    };
    let near = client(&manager);
    let far = client(&worker);
    let outside = worker.inside(|| File::open("/proc/thread-self/ns/net"))?;
    let in_task = inside(&manager.container_network(&task), || TcpListener::bind("0.0.0.0:80"))?;
    let on_host = manager.inside(|| TcpListener::bind("0.0.0.0:80"))?;
    let named = |name| {
        manager.must(&format!("docker exec client nslookup -type=a {name}. | grep -o '10.9.0.*'")) + ":80"
    };
    let host = |port| format!("{}:{port}", manager.address);
    for (number, node, peer) in [(1, &manager, worker.address), (2, &worker, manager.address)] {
        node.must(&format!(
            "ip link add bare up type vxlan id 1 dstport 4790 remote {peer} dev eth0 && \
             ip address add 10.10.0.{number}/24 dev bare"
        ));
    }

    let comparisons: [(&str, f64, Route<'_>, Route<'_>); 4] = [
        (
            "virtual IP / task address",
            0.9,
            (&near, named("sink"), &in_task),
            (&near, named("tasks.sink"), &in_task),
        ),
        ("routing mesh / host port", 0.9, (&outside, host(8080), &in_task), (&outside, host(8081), &in_task)),
        (
            "VXLAN / machines' own veth",
            0.85,
            (&far, named("tasks.sink"), &in_task),
            (&outside, host(80), &on_host),
        ),
        // The most that any overlay could reach: no container, bridge or balancer.
        (
            "  a bare VXLAN device",
            0.85,
            (&outside, "10.10.0.1:80".into(), &on_host),
            (&outside, host(80), &on_host),
        ),
    ];
    println!("{:<28}{:>8}{:>8}{:>7}{:>8}", "median, Gbit/s", "with", "without", "ratio", "target");
    for (name, target, with, without) in comparisons {
        let pairs = (0..rounds).map(|_| Ok((measure(&with)?, measure(&without)?)));
        let (with, without): (Vec<_>, Vec<_>) = pairs.collect::<io::Result<_>>()?;
        // Take the ratio within each pair, because consecutive measurements see the same load from other programs.
        let ratio = median(with.iter().zip(&without).map(|(with, without)| with / without).collect());
        let with = median(with);
        let without = median(without);
        println!("{name:<28}{with:>8.1}{without:>8.1}{ratio:>7.2}{target:>8.2}");
    }
    Ok(())
}

/// Measures the throughput of one connection in Gbit/s.
fn measure((network, address, listener): &Route<'_>) -> io::Result<f64> {
    let mut sender = inside(network, || TcpStream::connect(address))?;
    let (mut receiver, _) = listener.accept()?;
    receiver.set_read_timeout(Some(100 * ROUND))?;
    let mut buffer = vec![1; BUFFER];
    let data = buffer.clone();
    // Ends when the receiver is dropped.
    std::thread::spawn(move || while sender.write_all(&data).is_ok() {});
    let start = Instant::now();
    let mut bytes = 0;
    while start.elapsed() < ROUND {
        bytes += receiver.read(&mut buffer)?;
    }
    Ok(bytes as f64 * 8e-9 / start.elapsed().as_secs_f64())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
