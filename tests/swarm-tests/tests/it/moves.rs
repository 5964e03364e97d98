//! Tests that a cluster recovers without user action when its machines get new addresses.

use std::net::Ipv4Addr;

use swarm_tests::{Lab, Node, built, machines};

const UNIT: &str = "[Service]\nEnvironmentFile=/etc/environment\nRemainAfterExit=yes\n\
    ExecStart=/bin/sh -c 'echo ${COREOS_PRIVATE_IPV4} >/run/address'\n[X-Fleet]\nGlobal=true\n";

fn cluster<const N: usize>(lab: &Lab, managers: usize) -> [Node; N] {
    let nodes: [Node; N] = std::array::from_fn(|_| lab.node());
    machines::provision(&nodes, managers);
    nodes.iter().for_each(machines::boot);
    all_are_listed(&nodes, managers);
    nodes
}

fn kvctl(words: &str) -> String {
    format!("set -a; . /etc/environment; {} {words}", built("kvctl").display())
}

fn power_cut(nodes: &mut [Node], network: u8, hosts: &[u8]) {
    nodes.iter().for_each(Node::power_off);
    for (node, host) in nodes.iter_mut().zip(hosts) {
        node.address = Ipv4Addr::new(192, 168, network, *host);
        node.power_on();
        machines::boot(node);
    }
}

fn all_are_listed(nodes: &[Node], managers: usize) {
    let start = std::time::Instant::now();
    let member = |node: &Node| format!(" {}, https://{1}:2380, https://{1}:2379", node.name, node.address);
    let members: Vec<_> = nodes[..managers].iter().map(member).collect();
    for node in nodes {
        node.wait_for(&kvctl("member list | cut -d, -f3-5 | sort"), &members.join("\n"));
        let status =
            format!("docker node inspect -f '{{{{.Status.State}}}} {{{{.Status.Addr}}}}' {}", node.name);
        nodes[0].wait_for(&status, &format!("ready {}", node.address));
        let certified =
            "openssl x509 -noout -ext subjectAltName -in /var/lib/fleet/tls/cert.pem | grep -o '192[0-9.]*'";
        node.wait_for(certified, &node.address.to_string());
    }
    println!("all are listed after {:.1?}", start.elapsed());
}

fn the_overlay_connects(nodes: &[Node]) {
    let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    let fetch = "docker exec $(docker ps -q) sh -c 'for i in $(seq 30); do timeout 2 wget -qO- web/hostname || exit; done' | sort -u";
    nodes.iter().for_each(|node| node.wait_for(fetch, &names.join("\n")));
}

#[test]
fn a_cluster_returns_at_new_addresses() {
    let Some(lab) = Lab::new() else { return };
    let mut nodes: [Node; 4] = cluster(&lab, 3);
    std::fs::write(nodes[0].dir().join("address.service"), UNIT).unwrap();
    nodes[0].must(&kvctl("put key kept"));
    nodes[0].must(
        "fleetctl start address.service && docker network create -d overlay net && docker service create -d \
        --name web --mode global --network net --hostname '{{.Node.Hostname}}' busybox httpd -f -h /etc",
    );
    the_overlay_connects(&nodes);
    let ids = kvctl("member list | cut -d, -f1,3");
    let members = nodes[0].must(&ids);

    // First the nodes swap addresses, and then they move to another subnet.
    for (network, hosts) in [(77, [2, 1, 4, 3]), (88, [11, 12, 13, 14])] {
        power_cut(&mut nodes, network, &hosts);
        all_are_listed(&nodes, 3);
        the_overlay_connects(&nodes);
        nodes.iter().for_each(|node| node.wait_for("cat /run/address", &node.address.to_string()));
    }
    for (node, host) in nodes.iter_mut().zip([21, 11, 23, 24]) {
        node.renumber(Ipv4Addr::new(192, 168, 88, host));
    }
    all_are_listed(&nodes, 3);
    the_overlay_connects(&nodes);
    assert_eq!(nodes[3].must(&kvctl("get --print-value-only key")), "kept");
    assert_eq!(nodes[0].must(&ids), members);

    // Demoting a lost manager must not affect another manager that has taken over its address.
    nodes[2].power_off();
    let address = nodes[2].address;
    nodes[1].renumber(address);
    nodes[0].wait_for(&kvctl(&format!("member list | grep -c 'node2, https://{address}:2380'")), "1");
    nodes[0].wait_for("docker node demote node3 >/dev/null", "");
    all_are_listed(&nodes[..2], 2);
}

#[test]
fn a_locked_manager_moves_when_it_is_unlocked() {
    let Some(lab) = Lab::new() else { return };
    let mut nodes: [Node; 2] = cluster(&lab, 1);
    nodes[0].wait_for("docker swarm update --autolock >/dev/null", "");
    let key = nodes[0].must("docker swarm unlock-key -q");
    let plain_keys = "grep -rl 'PRIVATE KEY' /var/lib/fleet | wc -l";
    nodes[0].wait_for(plain_keys, "0");
    power_cut(&mut nodes, 77, &[2, 1]);
    nodes[0].wait_for(&format!("echo {key} | docker swarm unlock >/dev/null"), "");
    all_are_listed(&nodes, 1);
    assert_eq!(nodes[0].must(plain_keys), "0");
}
