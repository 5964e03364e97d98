//! Tests a floating address from a client on the managers' network.

use std::thread::sleep;
use std::time::Duration;

use swarm_tests::floating::{ADDRESS, CURL, Home, has, holder};
use swarm_tests::{Lab, eventually};

const ADD: &str = "rmachine cluster address add home";
const LIST: &str = "rmachine cluster address ls home";

fn serve(home: &Home) {
    home.managers[0].must(
        "docker service create -d --no-resolve-image --stop-signal KILL --mode global -p 80:80 \
         busybox sh -c 'echo hello >/tmp/index.html; exec httpd -f -h /tmp'",
    );
    home.client.must(&format!("{ADD} {ADDRESS}"));
    until_served(home);
}

fn until_served(home: &Home) {
    home.client.wait_for(&format!("curl -fsS -m 1 {ADDRESS}"), "hello");
}

/// How often each manager has taken the address.
fn claims(home: &Home) -> [usize; 3] {
    home.managers.each_ref().map(|node| node.log().matches("holding a floating address").count())
}

#[test]
fn an_address_is_checked_served_shown_and_removed() {
    let Some(lab) = Lab::new() else { return };
    let home = Home::start(&lab);
    let Home { managers, client } = &home;
    for (address, refusal) in [
        ("192.168.77.4", "in use by the host 02:00:00:00:00:04"),
        ("192.168.77.1", "a manager's own address"),
        ("192.168.77.3", "a manager's own address"),
        ("192.168.77.255", "not a host address"),
        ("192.168.78.50", "not a host address"),
        ("127.0.0.2", "not a host address"),
    ] {
        client.refuses(&format!("{ADD} {address}"), refusal);
    }
    serve(&home);
    client.must(&format!("{ADD} {ADDRESS}"));
    let first = holder(managers, ADDRESS);
    assert_eq!(
        client.must(&format!("{LIST} | xargs")),
        format!("ADDRESS HOLDER PROBLEM {ADDRESS} {} -", first.name)
    );
    client.must(&format!(
        "rmachine status --cluster home | grep 'address: {ADDRESS} is held by {}'",
        first.name
    ));
    client.must(&format!("{CURL} https://{ADDRESS}:49153/fleet/v1/machines"));
    let docker =
        format!("DOCKER_CERT_PATH=.rmachine/clusters/home docker --tlsverify -H tcp://{ADDRESS}:49153");
    assert_eq!(client.must(&format!("{docker} node ls -q | wc -l")), "3");
    first.must(&format!("ip route get 192.168.77.49 | grep 'src {} '", first.address));

    // Holding the address causes no writes to the store. A slow daemon keeps the address, and the address is restored
    // if another program deletes it.
    managers[0].wait_for("docker service ls --format '{{.Replicas}}'", "3/3");
    let before = claims(&home);
    eventually("the new cluster's writes end", || {
        let index = home.store_status(first)["raftIndex"].clone();
        sleep(Duration::from_secs(11));
        index.is_string() && home.store_status(first)["raftIndex"] == index
    });
    first.must(&format!("kill -STOP {0}; sleep 5; kill -CONT {0}", first.pids("fleetd").concat()));
    sleep(Duration::from_secs(1));
    first.must(&format!("ip address delete {ADDRESS}/32 dev lo; sleep 3"));
    until_served(&home);
    assert_eq!(claims(&home), before);

    client.must(&format!("ip address add {ADDRESS}/32 dev eth0"));
    client.wait_for(&format!("{LIST} | grep -c 'the host 02:00:00:00:00:04 uses the address'"), "1");
    client.must(&format!("ip address delete {ADDRESS}/32 dev eth0"));
    let token = first.must("docker swarm join-token -q worker");
    client.must(&format!("docker swarm join --token {token} {ADDRESS}:2377"));

    let remove = format!("rmachine cluster address rm home {ADDRESS}");
    client.must(&remove);
    assert!(managers.iter().all(|node| !has(node, ADDRESS)));
    client.refuses(&remove, "not a floating address");
}

#[test]
fn an_address_leaves_a_machine_that_cannot_serve_it() {
    let Some(lab) = Lab::new() else { return };
    let home = Home::start(&lab);
    let managers = &home.managers;
    serve(&home);

    let restarted = holder(managers, ADDRESS);
    restarted.must("systemctl stop fleet");
    assert!(!has(restarted, ADDRESS) && managers.iter().any(|node| has(node, ADDRESS)));
    home.client.must(&format!("{CURL} https://{ADDRESS}:49153/fleet/v1/addresses"));
    restarted.must("systemctl start fleet");

    let unhealthy = holder(managers, ADDRESS);
    unhealthy.stop_engine();
    eventually("a machine without its engine gives it up", || !has(unhealthy, ADDRESS));
    unhealthy.start_engine();

    let hung = holder(managers, ADDRESS);
    hung.must(&format!("kill -STOP {}", hung.pids("fleetd").concat()));
    let cut_off = holder(home.others(hung), ADDRESS);
    assert!(!has(hung, ADDRESS));
    hung.must(&format!("kill -CONT {}", hung.pids("fleetd").concat()));
    until_served(&home);

    cut_off.disconnect();
    eventually("a machine that is cut off gives it up", || !has(cut_off, ADDRESS));
    until_served(&home);
    cut_off.reconnect();

    let unplugged = holder(managers, ADDRESS);
    unplugged.must("ip link set eth0 down");
    eventually("a machine without a link gives it up", || !has(unplugged, ADDRESS));
    until_served(&home);
    unplugged.must(&format!("ip link set eth0 up; ip route add default via {}", home.client.address));
    unplugged.wait_for("docker node ls --format '{{.Status}}'", "Ready\nReady\nReady");
    home.move_to(unplugged);

    // The last machine serves without a quorum.
    unplugged.wait_for("docker service ls --format '{{.Replicas}}'", "3/3");
    managers.iter().for_each(|node| node.wait_for("docker ps -q | wc -l", "1"));
    unplugged.power_off();
    until_served(&home);
    let mut left = home.others(unplugged);
    let second = holder(left.clone(), ADDRESS);
    left.retain(|node| node.name != second.name);
    second.power_off();
    until_served(&home);
    left[0].must(&format!("systemctl restart fleet; ip address delete {ADDRESS}/32 dev lo || true"));
    until_served(&home);
}
