//! Kills a machine that runs one of a service's tasks, and measures for how long requests to the service's published
//! port fail. Prints JSON.
//!
//! `cargo xtask bench --only mesh` runs it. A request counts as failed unless it is answered within 200 ms, even if the
//! client would eventually succeed by repeating its SYN.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::{Duration, Instant};

use swarm_tests::{Lab, Node, eventually};

const ROUNDS: usize = 5;
const REQUEST_TIMEOUT: Duration = Duration::from_millis(200);
const INTERVAL: Duration = Duration::from_millis(10);
/// How long to watch: longer than it takes to declare a machine lost.
const WATCH: Duration = Duration::from_secs(9);

fn main() {
    let mut seconds: Vec<f64> = (0..ROUNDS).map(|_| round().as_secs_f64()).collect();
    seconds.sort_by(f64::total_cmp);
    println!("{}", serde_json::json!({ "failing_s": seconds[ROUNDS / 2], "rounds": seconds }));
}

/// Measures the time from the kill to the end of the last failed request.
fn round() -> Duration {
    let lab = Lab::new().expect("a swarm can run here");
    let [manager, worker]: [Node; 2] = lab.swarm();
    manager.must(
        "docker service create -d --no-resolve-image --mode global --hostname '{{.Node.Hostname}}' -p 8080:80 \
         busybox sh -c 'hostname >/tmp/index.html; exec httpd -f -h /tmp'",
    );
    let address = manager.address;
    manager.inside(|| {
        for node in [&manager, &worker] {
            eventually("each task answers", || get(address).is_ok_and(|text| text.contains(&node.name)));
        }
    });
    let killed = Instant::now();
    worker.power_off();
    manager.inside(|| {
        // Threads inherit the network namespace.
        let mut requests = Vec::new();
        while killed.elapsed() < WATCH {
            requests.push(std::thread::spawn(move || get(address).is_err().then(|| killed.elapsed())));
            std::thread::sleep(INTERVAL);
        }
        let failures = requests.into_iter().filter_map(|request| request.join().expect("it does not panic"));
        failures.max().expect("some requests went to the killed machine")
    })
}

fn get(address: Ipv4Addr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&(address, 8080).into(), REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response).map(|_| response)
}
