//! Takes over a server as providers ship it: cloud-init is still at work, netplan and resolved have the network, and a
//! second card has a single address with classless routes. The user data adds a firewall rule.

use std::fs;

use anyhow::{Result, ensure};
use system_tests::lan::{Boot, Computer, PRIVATE_MAC, ROUTER};

use super::{Server, head, refused, run, step};

/// The user's config, as Terraform would pack it.
const ARCHIVE: &str = "Content-Type: multipart/mixed; boundary=b\n\n--b\nContent-Type: text/cloud-config\n\n\
                       write_files: [{path: /etc/motd, content: hello}]\n--b--\n";

#[test]
fn debian_with_cloud_init_netplan_and_a_private_network_is_replaced() -> Result<()> {
    let server = Server::start(Boot::Bios, "cloud-init", network_config)?;
    let here = &server.here;
    let before = head(&server.computer)?;
    let create = server.create("--generic-ssh-user debian --ignition config");
    let write_config = |text: &str| fs::write(here.store().join("config"), text);

    write_config(ARCHIVE)?;
    // The rule exists only once cloud-init has finished.
    step("the firewall is named", || {
        refused(here, &create, "iptables: -A INPUT -p tcp -m tcp --dport 5432 -j DROP")
    })?;
    let create = format!("{create} --yes");
    for (name, config, reason) in [
        ("a file below /usr", ARCHIVE.replace("/etc/motd", "/usr/bin/tool"), "Read-only file system"),
        (
            "a lost login",
            ARCHIVE
                .replace("/etc/motd", "/etc/ssh/sshd_config.d/a.conf")
                .replace("hello", "DenyUsers debian"),
            "DenyUsers",
        ),
    ] {
        write_config(&config)?;
        step(name, || refused(here, &create, reason))?;
        ensure!(head(&server.computer)? == before, "{name}: the disk has changed");
    }
    write_config(ARCHIVE)?;
    step("takeover", || run(here, &create).map(drop))?;

    step("the new system", || {
        let seen = run(
            here,
            "ssh web cat /etc/environment /etc/motd /etc/resolv.conf /proc/cmdline; \
             ip address; ip route; ip -6 route; ping -c1 10.0.0.1",
        )?;
        let gateway = format!("default via {ROUTER}");
        let private = ["10.0.0.2/32", "mtu 1450", "10.0.0.0/16 via 10.0.0.1"];
        let address = format!("COREOS_PUBLIC_IPV4={}", server.computer.address());
        let public =
            [&gateway, &address, "nameserver 192.168.77.53", "2001:db8::7/64", "default via fe80::1"];
        for part in ["hello", "rmachine.slot=A"].iter().chain(&private).chain(&public) {
            ensure!(seen.contains(part), "no {part:?} in {seen}");
        }
        ensure!(!seen.contains("127.0.0.53") && !seen.contains("default via 10.0.0.1"), "{seen}");
        let copy = fs::read_to_string(here.store().join("machines/web/old-iptables.rules"))?;
        ensure!(copy.contains("--dport 5432"), "{copy}");
        here.docker("web", &["ps"]).map(drop)
    })
}

/// Returns a network config in the form that Hetzner's metadata has.
fn network_config(computer: &Computer) -> String {
    let ipv6 = serde_json::json!({
        "type": "static", "address": "2001:db8::7/64", "gateway": "fe80::1", "dns_nameservers": ["192.168.77.53"],
    });
    let cards = serde_json::json!([
        { "type": "physical", "name": "eth0", "mac_address": computer.mac(), "subnets": [{ "type": "dhcp" }, ipv6] },
        { "type": "physical", "name": "ens10", "mac_address": PRIVATE_MAC, "subnets": [{ "type": "dhcp" }] },
    ]);
    serde_json::json!({ "version": 1, "config": cards }).to_string()
}
