//! Tests that the host firewall makes the same decisions as iptables and works together with the engine's firewall.

use std::net::IpAddr;
use std::sync::Arc;

use engine_net::dual_stack::{Netns, load_host_firewall};

use crate::rig::{self, HOST, HOST6, Host, Rig, WORLD, rig};
use crate::{firewall, port};

/// The rules to test. A rule goes into `INPUT` unless it starts with a table and a chain. `NO` stands for rejecting the
/// packet. Each case is tested by connecting to the ports 80, 81 and 82, and then to 80 again.
const CASES: &[&str] = &[
    "-p tcp --dport 81 NO",
    "-p tcp ! --dport 81: NO",
    "-p tcp --sport 1024: -m multiport --dports 80,82:90 NO",
    "-p tcp -m multiport ! --dports 80,82 NO",
    "-s 10.0.0.1,192.0.2.0/24 -d 192.0.2.1 -i up+ -p tcp NO",
    "! -s 192.0.2.8/30 -p tcp NO",
    "-i up -p tcp NO",
    "! -i lo -p tcp --syn -m iprange --src-range 192.0.2.5-192.0.2.9 NO",
    "-p tcp --tcp-flags ALL NONE NO",
    "-p tcp -m state --state NEW -m addrtype --dst-type LOCAL -m pkttype --pkt-type unicast NO",
    "-p tcp -m conntrack --ctstate INVALID,DNAT NO",
    "-p tcp -m conntrack ! --ctstate ESTABLISHED --ctdir ORIGINAL --ctorigdst 192.0.2.1 --ctorigdstport 82 NO",
    "-p tcp --syn -m limit --limit 1/hour --limit-burst 2 NO",
    "-p tcp --syn -m recent --set --name a;-p tcp --syn -m recent --update --seconds 60 --hitcount 3 --name a NO",
    "-p tcp --dport 80 -j LOG --log-prefix \"a b\" --log-level debug;-p tcp --dport 81 -j REJECT",
    "-p tcp --dport 81 -j REJECT --reject-with icmp-host-prohibited",
    "-p tcp --dport 80 -j OWN;-p tcp --dport 81 -g OWN;-p tcp NO",
    "nat PREROUTING -p tcp --dport 81 -j REDIRECT --to-ports 99",
    "nat PREROUTING -p tcp --dport 82 -j DNAT --to-destination 192.0.2.1:99",
    "nat INPUT -p tcp --dport 82 -j SNAT --to-source 192.0.2.1",
    "raw PREROUTING -p tcp --dport 81 -j NOTRACK;-p tcp -m conntrack --ctstate UNTRACKED NO",
    "6 -s 2001:db8::/61 -p tcp --dport 81 -m hl --hl-eq 64 NO",
    "6 -p icmpv6 --icmpv6-type neighbour-solicitation -j ACCEPT;! -d 2001:db8::2 -p tcp --dport 82 -j REJECT",
];

fn file(case: &str) -> String {
    let table = |name: &str| {
        let mut text = format!("*{name}\n:OWN - [0:0]\n-A OWN -j RETURN\n");
        for rule in case.split(';').filter(|rule| !rule.is_empty()) {
            let own = rule.split_once(' ').filter(|(first, _)| ["nat", "raw"].contains(first));
            let (table, rule) = own.map_or(("filter", format!("INPUT {rule}")), |it| (it.0, it.1.to_owned()));
            if table == name {
                text += &format!("-A {rule}\n");
            }
        }
        text.replace(" NO\n", " -j REJECT --reject-with tcp-reset\n") + "COMMIT\n"
    };
    ["filter", "nat", "raw"].map(table).concat()
}

fn load(text: &str, ipv6: bool) {
    let ruleset = iptables_rules::parse(text, ipv6, &|name| name.to_owned()).expect(text);
    load_host_firewall(&ruleset).expect(text);
}

fn load_with_iptables(rig: &Rig, text: &str, ipv6: bool) {
    let path = rig.dir.path().join("rules");
    std::fs::write(&path, text).unwrap();
    rig::run(if ipv6 { "ip6tables-restore" } else { "iptables-restore" }, &[path.to_str().unwrap()]);
}

/// Listens on these ports in the test's own namespace.
fn serve_on_host(ports: &[u16]) {
    let namespace = Arc::new(Netns::open(std::path::Path::new("/proc/thread-self/ns/net")).unwrap());
    let host = Host { namespace, address: HOST, address6: None };
    ports.iter().for_each(|port| host.serve(*port));
}

#[test]
fn rules_decide_as_those_of_iptables_do() {
    let Some(rig) = rig() else { return };
    serve_on_host(&[80, 81, 82]);
    std::fs::write("/proc/sys/net/ipv4/icmp_ratelimit", "0").unwrap();
    let mut unaffected = 0;
    for case in CASES {
        let (ipv6, case) = case.strip_prefix("6 ").map_or((false, *case), |rest| (true, rest));
        let address: IpAddr = if ipv6 { HOST6.into() } else { HOST.into() };
        let outcomes =
            || [80, 81, 82, 80].map(|port| rig.world.request(address, port).map_err(|it| it.kind()));
        let open = outcomes();
        load(&file(case), ipv6);
        let ours = outcomes();
        load(&file(""), ipv6);
        // Rules with the same `--name` share their `recent` list, so use a fresh name.
        load_with_iptables(&rig, &file(&case.replace("--name a", "--name b")), ipv6);
        assert_eq!(ours, outcomes(), "{case}");
        load_with_iptables(&rig, &file(""), ipv6);
        unaffected += usize::from(ours == open);
    }
    assert_eq!(unaffected, 4, "the cases that are meant to match nothing");
}

#[test]
fn containers_work_behind_a_closed_host_and_docker_user_restricts_their_ports() {
    let Some(rig) = rig() else { return };
    let ours = rig.network("br-0123456789ab", "10.7.0.0/16", "");
    let foreign = rig.network("br-lan", "10.8.0.0/16", "");
    let web = rig.container_in(&ours, "web");
    let other = rig.container_in(&foreign, "other");
    web.serve(80);
    rig.world.serve(80);
    serve_on_host(&[22, 23]);
    let rules = "*filter\n:INPUT DROP [0:0]\n:FORWARD DROP [0:0]\n-A INPUT -p tcp --dport 22 -j ACCEPT\n\
                 -A DOCKER-USER -i up0 -p tcp -m conntrack --ctorigdstport 8081 -j DROP\nCOMMIT\n";
    load(rules, false);
    let engine =
        firewall(&[&ours, &foreign], [8080, 8081].map(|it| port(&rig, "0.0.0.0", it, web.address)).into());
    let reachable = || [22, 23, 8080, 8081].map(|port| rig.world.request(HOST, port).is_ok());
    assert_eq!(reachable(), [true, false, true, false]);
    web.request(WORLD, 80).expect("a container reaches the world");
    assert!(other.request(WORLD, 80).is_err(), "the policy holds for other bridges");

    // Redirect DNS traffic, as the engine does for a workstation's name server.
    load("*nat\n-A PREROUTING -p tcp --dport 53 -j REDIRECT --to-ports 23\nCOMMIT\n", false);
    assert!(web.request(WORLD, 53).is_ok() && rig.world.request(HOST, 53).is_err());

    // The kernel refuses the second table, so the first is not replaced either.
    let bad = "*filter\nCOMMIT\n*nat\n:A - [0:0]\n-A A -j MASQUERADE\n-A PREROUTING -j A\nCOMMIT\n";
    assert!(
        load_host_firewall(&iptables_rules::parse(bad, false, &|name| name.to_owned()).unwrap()).is_err()
    );
    assert!(rig.world.request(HOST, 23).is_err());
    load("*filter\nCOMMIT\n", false);
    assert!(engine.intact().unwrap());
    assert_eq!(reachable(), [true; 4]);
}
