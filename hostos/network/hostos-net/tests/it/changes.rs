//! Tests in which network cards, cables and servers change. The servers are dnsmasq, ISC dhcpd and radvd. Most tests
//! also run with dhcpcd as the client.

use std::fs;
use std::time::Duration;

use hostos_net::{Configuration, Network, NetworkPaths};

use crate::site::{Client, LIMIT, add_card, dhcpd, dnsmasq, enter, move_cable, ours, radvd, sh, shows};

macro_rules! for_both_clients {
    ($($story:ident),*) => {
        mod ours {
            $(#[test] fn $story() { super::$story(super::Client::Ours) })*
        }
        mod dhcpcd {
            $(#[test] fn $story() { super::$story(super::Client::Dhcpcd) })*
        }
    };
}

for_both_clients!(
    a_late_card_follows_its_cable,
    a_cable_moves_to_another_card,
    slow_dhcpd_refuses_a_renewal,
    slow_dnsmasq_gets_another_range,
    slow_dhcp6_backs_off_until_there_is_a_range,
    slow_a_moved_cable_leaves_its_prefix,
    slow_two_cables_are_swapped,
    slow_a_cable_with_only_ipv6_moves_to_another_card
);

const STATE: &str = "ip -o address; ip route";
const NAMES: &str = "cat /run/resolv.conf";
const RANGES: &str = "dhcp-authoritative\ndhcp-range=10.1.0.50,10.1.0.50\ndhcp-range=10.2.0.50,10.2.0.50\n";

fn a_late_card_follows_its_cable(client: Client) {
    enter();
    sh("sysctl -w net.ipv4.conf.all.rp_filter=1");
    let options =
        "dhcp-option=119,a.test,b.test\ndhcp-option=15,\"c.test d.test\"\ndhcp-option=tag:br1,26,1400\n";
    let _server = dnsmasq(&format!("{RANGES}{options}"));
    let _client = client.start();
    add_card(0);
    shows(STATE, &["10.1.0.50/24", "default via 10.1.0.1"], &[]);
    sh("ip link set card0 down; ip link set card0 up");
    shows(STATE, &["10.1.0.50/24", "default via 10.1.0.1"], &[]);
    move_cable();
    shows(STATE, &["10.2.0.50/24", "default via 10.2.0.1"], &["10.1.0."]);
    shows("ip link show card0", &["mtu 1500"], &[]);
    if client == Client::Ours {
        shows("cat /run/changed", &["10.2.0.50"], &[]);
        shows(NAMES, &["search a.test b.test c.test d.test\n"], &[]);
    }
    sh("ip link delete card0");
    shows(NAMES, &[], &["search"]);
    add_card(0);
    shows(STATE, &["10.1.0.50/24"], &[]);
}

fn a_cable_moves_to_another_card(client: Client) {
    enter();
    let _server = dnsmasq("dhcp-range=10.1.0.50,10.1.0.59\n");
    add_card(0);
    let _client = client.start();
    shows(STATE, &["default via 10.1.0.1 dev card0"], &[]);
    sh("ip -n lan link set port0 down");
    add_card(1);
    shows("ip route get 10.1.0.7 && ip route get 192.0.2.1 || echo none", &["card1"], &["card0", "none"]);
}

fn slow_dhcpd_refuses_a_renewal(client: Client) {
    let config = |address| {
        format!(
            "authoritative; default-lease-time 600; option dhcp-renewal-time 3;
             subnet 10.1.0.0 netmask 255.255.255.0 {{ option routers 10.1.0.1; }}
             host machine {{ hardware ethernet 02:00:00:00:00:00; fixed-address {address}; }}"
        )
    };
    enter();
    sh("sysctl -w net.ipv4.conf.all.rp_filter=1");
    add_card(0);
    let _client = client.start();
    let server = dhcpd(4, &config("10.1.0.60"));
    shows(STATE, &["10.1.0.60/24"], &[]);
    test_kit::eventually("the lease is renewed", LIMIT, || server.log().matches("DHCPACK").count() > 1);
    drop(server);
    let _server = dhcpd(4, &config("10.1.0.61"));
    shows(STATE, &["10.1.0.61/24", "default via 10.1.0.1"], &["10.1.0.60"]);
}

fn slow_dnsmasq_gets_another_range(client: Client) {
    enter();
    let server = dnsmasq(&format!("{RANGES}dhcp-option=option:T1,4\n"));
    add_card(0);
    let _client = client.start();
    shows(STATE, &["10.1.0.50/24"], &[]);
    drop(server);
    let _server = dnsmasq(&RANGES.replace(".50", ".70"));
    shows(STATE, &["10.1.0.70/24", "default via 10.1.0.1"], &["10.1.0.50"]);
}

fn slow_dhcp6_backs_off_until_there_is_a_range(client: Client) {
    enter();
    let _router = radvd(&["AdvManagedFlag on;"]);
    let server = dhcpd(6, "subnet6 fd00:1::/64 {}");
    add_card(0);
    let _client = client.start();
    let solicitations = || server.log().matches("Solicit message").count();
    test_kit::eventually("the client solicits", LIMIT, || solicitations() > 0);
    std::thread::sleep(Duration::from_secs(10));
    println!("{} solicitations in 10 s", solicitations());
    assert!(solicitations() <= 5);
    drop(server);
    let config = "option dhcp-renewal-time 3; option dhcp-rebinding-time 60;
                  subnet6 fd00:1::/64 { range6 fd00:1::60 fd00:1::60; }";
    let server = dhcpd(6, config);
    shows(STATE, &["fd00:1::60/128"], &[]);
    test_kit::eventually("the lease is renewed", LIMIT, || server.log().contains("Renew message"));
    sh("ip link set card0 down; ip link set card0 up");
    shows(STATE, &["fd00:1::60/128"], &[]);
}

fn slow_a_moved_cable_leaves_its_prefix(client: Client) {
    enter();
    let _router = radvd(&["prefix fd00:1::/64 {}; RDNSS fe80::1 {};", "prefix fd00:2::/64 {};"]);
    add_card(0);
    let _client = client.start();
    shows("ip -o address", &["fd00:1:"], &["tentative"]);
    if client == Client::Ours {
        shows(NAMES, &["nameserver fe80::1%card0\n"], &[]);
    }
    move_cable();
    shows("ip -o address", &["fd00:2:"], &["fd00:1:"]);
    shows(NAMES, &[], &["fe80::1"]);
}

/// Checks that the routes follow when two cards swap networks. The first network has only IPv6, and the second only
/// IPv4.
fn slow_two_cables_are_swapped(client: Client) {
    enter();
    let _router = radvd(&["prefix fd00:1::/64 {}; route fd99::/48 {};"]);
    let _server = dnsmasq("dhcp-range=10.2.0.50,10.2.0.59\n");
    add_card(0);
    add_card(1);
    sh("ip -n lan link set port1 master br2");
    let _client = client.start();
    for (six, four) in [(0, 1), (1, 0), (0, 1)] {
        sh(&format!(
            "ip -n lan link set port0 down; ip -n lan link set port1 down; sleep 1.1
             ip -n lan link set port{six} master br1 up; ip -n lan link set port{four} master br2 up"
        ));
        let routes = ["fd00:1::/64", "default via", "fd99::/48 via"];
        // dhcpcd 9 ignores the route option.
        let expected = if client == Client::Ours { &routes[..] } else { &routes[..2] };
        shows(&format!("ip -6 route show dev card{six}"), expected, &[]);
        shows(&format!("ip -6 route show dev card{four}"), &[], &routes);
        for address in ["10.2.0.1", "192.0.2.1"] {
            shows(&format!("ip route get {address} || true"), &[&format!("card{four}")], &[]);
        }
        shows(&format!("ip route show dev card{four}"), &[], &["metric 1000"]);
    }
}

fn slow_a_cable_with_only_ipv6_moves_to_another_card(client: Client) {
    enter();
    let _router = radvd(&["prefix fd00:1::/64 {};"]);
    add_card(0);
    let _client = client.start();
    shows("ip -6 route", &["fd00:1::/64 dev card0"], &[]);
    sh("ip -n lan link set port0 down");
    add_card(1);
    shows("ip route get fd00:1::7 || true", &["card1"], &[]);
}

#[test]
fn slow_an_unplugged_uplink_yields_its_routes_and_name_servers() {
    enter();
    let _server = dnsmasq(
        "dhcp-range=set:first,10.1.0.50,10.1.0.59\ndhcp-option=tag:first,6,10.1.0.2,10.1.0.3,10.1.0.4\n\
         dhcp-range=set:second,10.2.0.50,10.2.0.59\ndhcp-option=tag:second,6,10.2.0.2\n",
    );
    add_card(0);
    add_card(1);
    sh("ip -n lan link set port1 master br2");
    let _client = Client::Ours.start();
    shows("ip route", &["via 10.1.0.1", "via 10.2.0.1"], &[]);
    for (cable, card, server) in [("down", "card1", "10.2.0.2"), ("up", "card0", "10.1.0.2")] {
        sh(&format!("ip -n lan link set port0 {cable}"));
        shows("ip route get 192.0.2.1 || true", &[card], &[]);
        shows("head -n 1 /run/resolv.conf", &[server], &[]);
        // Even while card0 is unplugged, its subnet is not routed through the other card's router.
        shows("ip route get 10.1.0.9 || true", &["card0"], &[]);
        shows("ip route", &["via 10.1.0.1"], &[]);
    }
}

#[test]
fn the_kernel_command_line_sets_up_a_card_without_a_server() {
    enter();
    add_card(0);
    let _client = ours(
        "ip=10.1.0.60::10.1.0.1:255.255.255.255:vps:card0:none ip=[fd00:1::60]::[fd00:1::1]:64::card0:none \
         nameserver=10.1.0.53",
    );
    let all = ["10.1.0.60/32", "fd00:1::60/64", "default via 10.1.0.1", "default via fd00:1::1"];
    let state = format!("{STATE}; ip -6 route");
    shows(&state, &all, &[]);
    assert_eq!(sh("cat /run/resolv.conf /run/hostname"), "nameserver 10.1.0.53\nvps");
    sh("ip link set card0 down; ip link set card0 up");
    shows(&state, &all, &[]);
}

#[test]
fn slow_a_private_networks_lease_is_the_machines_address_only_without_another() {
    enter();
    add_card(0);
    add_card(1);
    sh("ip -n lan link set port1 master br2");
    let _server = dnsmasq(
        "dhcp-range=set:public,10.1.0.50,10.1.0.50\ndhcp-reply-delay=tag:public,1\n\
         dhcp-range=set:private,10.2.0.50,10.2.0.50\ndhcp-option=tag:private,option:netmask,255.255.255.255\n\
         dhcp-option=tag:private,option:classless-static-route,10.2.0.1/32,0.0.0.0,10.2.0.0/16,10.2.0.1\n",
    );
    let address_with = |command_line: &str| {
        let mut configuration = Configuration::default();
        configuration.add_command_line(command_line);
        let paths = NetworkPaths { leases: "/run/leases".into(), resolv_conf: "/run/resolv.conf".into() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        let up =
            async { Network::bring_up(&configuration, &paths, LIMIT).await.map(|it| it.online().cloned()) };
        runtime.block_on(up).expect("it comes up").expect("an address").address.to_string()
    };
    assert_eq!(address_with("ip=card1:dhcp"), "10.2.0.50");
    shows("ip route", &["10.2.0.0/16 via 10.2.0.1"], &["default"]);
    assert_eq!(address_with("ip=card0:dhcp ip=card1:dhcp"), "10.1.0.50");
}

#[test]
fn a_late_port_joins_its_bridge_and_containers_wake_nothing() {
    enter();
    for (name, text) in [
        ("1.netdev", "[NetDev]\nName=lan0\nKind=bridge\n"),
        ("1.network", "[Match]\nName=card0 veth*\n[Network]\nBridge=lan0\n"),
        ("2.network", "[Match]\nName=lan0\n[Network]\nDHCP=yes\nIPv6AcceptRA=no\nLinkLocalAddressing=no\n"),
    ] {
        fs::write(format!("/run/network/{name}"), text).expect("written");
    }
    let _server = dnsmasq(RANGES);
    let _client = ours("");
    sh("ip link add veth0 type veth peer name veth1");
    add_card(0);
    shows(STATE, &["default via 10.1.0.1 dev lan0"], &[]);
    assert!(!sh("ip link show veth0").contains("master"), "a pattern does not claim a new virtual link");
    shows("cat /proc/net/packet | wc -l", &["1"], &[]);
    let switches = || sh("grep ctxt_switches /run/thread/status");
    // The last events of the bridge may still be on their way.
    test_kit::eventually("a container comes and goes unnoticed", LIMIT, || {
        let before = switches();
        sh("ip link add docker0 up type bridge; ip link add veth1234567 master docker0 up type veth peer name card00
            ip link set card00 up; ip link delete card00; ip link delete docker0");
        test_kit::equal!(switches(), before)
    });
}

#[test]
fn a_caller_acquires_and_renews_a_lease_itself() {
    enter();
    let _server = dnsmasq(RANGES);
    add_card(0);
    sh("ip link set card0 up");
    tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime").block_on(async {
        let links = hostos_net::Links::connect().expect("connected");
        let link =
            links.list().await.expect("listed").into_iter().find(|it| it.name == "card0").expect("it exists");
        let lease = hostos_net::dhcp::acquire(&link, None, None, LIMIT).await.expect("a lease");
        links.add_address(&link, lease.address.into(), lease.prefix).await.expect("added");
        let renewal =
            tokio::time::timeout(LIMIT, hostos_net::dhcp::hold(&link, &lease, lease.renew_after, None));
        assert_eq!(renewal.await.expect("in time").expect("renewed").address, lease.address);
    });
}
