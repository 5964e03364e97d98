//! Measures how long a floating address is unreachable after its holder loses power, for our implementation and for
//! keepalived. Prints JSON.
//!
//! `cargo xtask bench --only mesh` runs it. One machine holds both addresses and leads the store, so both
//! implementations face the same crash. keepalived uses its default settings.

use std::net::{SocketAddr, TcpStream};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use serde_json::json;
use swarm_tests::floating::{ADDRESS, Home, has, holder};
use swarm_tests::{Lab, Node, eventually};

const ROUNDS: u32 = 5;
const OF_KEEPALIVED: &str = "192.168.77.51";
const ATTEMPT: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(60);

fn main() {
    let rounds: Vec<_> = (0..ROUNDS).map(round).collect();
    let [ours, keepalived] = [0, 1].map(|index| {
        let mut seconds: Vec<_> = rounds.iter().map(|round| round[index]).collect();
        seconds.sort_by(f64::total_cmp);
        seconds[seconds.len() / 2]
    });
    println!("{}", json!({ "ours_s": ours, "keepalived_s": keepalived, "rounds": rounds }));
}

fn round(number: u32) -> [f64; 2] {
    let lab = Lab::new().expect("a swarm can run here");
    let home = Home::start(&lab);
    home.client.must(&format!("rmachine cluster address add home {ADDRESS}"));
    let leader = home.store_leader();
    home.move_to(leader);
    start_keepalived(leader);
    eventually("keepalived has its address", || has(leader, OF_KEEPALIVED));
    home.others(leader).into_iter().for_each(start_keepalived);
    // Each round crashes the leader at a different point in the one-second interval between two advertisements.
    sleep(Duration::from_secs(5) + Duration::from_secs(1) * number / ROUNDS);
    let addresses = [ADDRESS, OF_KEEPALIVED];
    for address in addresses {
        assert_eq!(holder(&home.managers, address).name, home.store_leader().name);
        until_reached(&home.client, address, Instant::now());
    }
    leader.disconnect();
    let crashed = Instant::now();
    let client = &home.client;
    scope(|scope| {
        let waits = addresses.map(|address| scope.spawn(move || until_reached(client, address, crashed)));
        leader.power_off();
        waits.map(|wait| wait.join().expect("the address returns").as_secs_f64())
    })
}

fn start_keepalived(node: &Node) {
    let addresses = format!("virtual_ipaddress {{\n{OF_KEEPALIVED}\n}}");
    let config = format!("vrrp_instance home {{\ninterface eth0\nvirtual_router_id 51\n{addresses}\n}}\n");
    std::fs::write(node.dir().join("keepalived.conf"), config).expect("written");
    node.must(
        "setsid -f keepalived --dont-fork --log-console --no-syslog -f $PWD/keepalived.conf >>log 2>&1",
    );
}

fn until_reached(client: &Node, address: &str, since: Instant) -> Duration {
    let fleet = SocketAddr::new(address.parse().expect("an address"), 49153);
    client.inside(|| {
        while TcpStream::connect_timeout(&fleet, ATTEMPT).is_err() {
            assert!(since.elapsed() < TIMEOUT, "{address} does not answer");
            sleep(ATTEMPT);
        }
        since.elapsed()
    })
}
