//! Tests the takeover decisions on sample survey outputs, in which `|` stands for a tab.

use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use install_api::takeover::Drivers;
use serde_json::{Value, json};

use crate::{Facts, checks, disk, firewall, network};

const DISKS: &str = "disk|sda|20000000|aa|sd ahci|A
    disk|sdb|20000000|bb|sd ahci|B
    below|sda1|sda
    below|sda2|sda
    below|sdb1|sdb
    block|sdb1|8:17";

fn facts(lines: &str) -> Facts {
    let lines: Vec<String> =
        lines.lines().map(|line| format!("@{}\t", line.trim().replace('|', "\t"))).collect();
    Facts::parse(&format!("Welcome!\n{}\n@end", lines.join("\n"))).unwrap()
}

fn choose(lines: &str, named: Option<&str>) -> Result<disk::Choice, String> {
    disk::choose(&facts(&format!("{DISKS}\n{lines}")), named).map_err(|obstacle| obstacle.message)
}

fn with_network(links: &Value, routes4: &Value, routes6: &Value) -> Facts {
    facts(&format!(
        "card|eth0|virtio_net virtio-pci\ncard|eth1|e1000\nlinks|{links}\nroutes4|{routes4}\nroutes6|{routes6}
         nameserver|127.0.0.53\nnameserver|192.0.2.53\nnameserver|192.0.2.53\nsearch|.\nrule|from all lookup main"
    ))
}

fn address(local: &str, bits: u8, dynamic: bool) -> Value {
    let family = if local.contains(':') { "inet6" } else { "inet" };
    json!({ "family": family, "local": local, "prefixlen": bits, "scope": "global", "dynamic": dynamic })
}

/// Returns the text of a generated file, joined into one line.
fn file(network: &network::Network, name: &str) -> String {
    network.files[&format!("/etc/systemd/network/70-kept-{name}")]
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn the_disk_is_found_below_lvm_and_encryption_with_all_that_it_holds() {
    let stack = "below|dm-0|sda2\nbelow|dm-1|dm-0\nbelow|dm-2|dm-0\nbelow|dm-2|sdb1
        mount|/|254:1|/dev/dm-1\nmount|/srv|254:2|/dev/dm-2";
    let choice = choose(stack, None).unwrap();
    assert_eq!(choice.disk.to_string(), "/dev/sda (10.2 GB, A)");
    assert_eq!(choice.mounts, ["/", "/srv"]);
    assert_eq!(choose("mount|/|8:17|/dev/root", None).unwrap().disk.path(), "/dev/sdb");
}

#[test]
fn a_system_on_several_disks_or_on_none_needs_a_name() {
    for layout in [
        "below|md0|sda1\nbelow|md0|sdb1\nmount|/|9:0|/dev/md0",
        "pool|sda1|sdb1\nmount|/|0:31|/dev/sda1",
        "mount|/|8:1|/dev/sda1\nmount|/boot/efi|8:17|/dev/sdb1",
    ] {
        assert!(choose(layout, None).unwrap_err().contains("several disks"), "{layout}");
        assert_eq!(choose(layout, Some("/dev/sdb")).unwrap().others, ["/dev/sda"]);
    }
    assert!(choose("mount|/mnt|8:17|/dev/sdb1", None).unwrap_err().contains("no disk is known"));
    assert!(choose("", Some("/dev/sda1")).unwrap_err().contains("not a whole disk"));
}

#[test]
fn a_disk_is_recognised_under_another_name_but_never_its_clone() {
    let chosen = choose("", Some("/dev/sda")).unwrap().disk;
    let clone = "disk|sda|20000000|aa||C";
    assert!(chosen.find_again(&facts(clone)).is_err());
    assert_eq!(
        chosen.find_again(&facts(&format!("{clone}\ndisk|sdb|20000000|aa||A"))).unwrap().path(),
        "/dev/sdb"
    );
    assert!(choose("disk|vda|9|cc\ndisk|vdb|9|cc", Some("/dev/vda")).unwrap_err().contains("told apart"));
}

#[test]
fn servers_that_cannot_jump_are_refused() {
    assert!(Facts::parse("@system\tLinux x86_64").is_err());
    let allowed = ["kexec-disabled|0", "kexec-disabled|1", "kexec-disabled|", "container\nkexec-disabled|0"];
    assert_eq!(allowed.map(|lines| checks::kexec(&facts(lines)).is_ok()), [true, false, false, false]);
    assert_eq!(checks::architecture(&facts("system|Linux aarch64"), None), Ok(Arch::Arm64));
    assert!(checks::architecture(&facts("system|Linux aarch64"), Some(Arch::Amd64)).is_err());
    assert!(checks::architecture(&facts("system|Linux i686"), None).is_err());
    let fits = |(total, free)| {
        checks::memory(&facts(&format!("MemTotal:|{total}\nMemAvailable:|{free}")), 100 << 20)
    };
    let sizes = [(470_000, 330_000), (300_000, 280_000), (4_000_000, 100_000)];
    assert_eq!(sizes.map(|size| fits(size).is_ok()), [true, false, false]);
}

#[test]
fn the_hint_for_a_failed_kexec_depends_on_the_error() {
    for (reason, advice, blames_secure_boot) in [
        ("Operation not permitted (os error 1)", "rescue system", true),
        ("Key was rejected by service (os error 129)", "rescue system", true),
        ("Address not available (os error 99)", "more memory", false),
        ("Cannot allocate memory (os error 12)", "more memory", false),
        ("sh: line 1:  812 Killed    /opt/kexec load", "more memory", false),
        ("No space left on device (os error 28)", "free some space", false),
        ("Function not implemented (os error 38)", "rescue system", false),
        ("Exec format error (os error 8)", "dmesg", false),
        ("", "dmesg", false),
    ] {
        let obstacle = checks::failed_load(reason);
        assert!(obstacle.message.contains(reason) && obstacle.hint.contains(advice), "{obstacle:?}");
        assert_eq!(obstacle.message.contains("Secure Boot"), blames_secure_boot, "{obstacle:?}");
    }
}

#[test]
fn only_a_virtual_machine_without_secure_boot_gets_the_small_image() {
    let flavors = ["virtual\nsecure-boot|  0", "virtual\nsecure-boot|  1", ""]
        .map(|it| checks::smallest_flavor(&facts(it)));
    assert_eq!(flavors, [Flavor::Vm, Flavor::Metal, Flavor::Metal]);
}

#[test]
fn a_lease_is_requested_again_and_static_ipv6_is_copied() {
    let addresses = [address("203.0.113.7", 32, true), address("2001:db8::1", 64, false)];
    let links = json!([{ "ifname": "eth0", "address": "M", "mtu": 1450, "addr_info": addresses }, { "ifname": "eth1" }]);
    let routes4 = json!([{ "dst": "default", "gateway": "172.31.1.1", "dev": "eth0", "metric": 100 }]);
    let routes6 = json!([
        { "dst": "2001:db8::/64", "dev": "eth0", "protocol": "kernel" },
        { "dst": "default", "gateway": "fe80::1", "dev": "eth0", "metric": 1024 },
    ]);
    let kept = network::keep(&with_network(&links, &routes4, &routes6), None).unwrap();
    assert_eq!(
        file(&kept, "eth0.network"),
        "[Match] PermanentMACAddress=M [Link] MTUBytes=1450 [Network] DHCP=ipv4 DNS=192.0.2.53 [DHCPv4] RouteMetric=100 \
         [Address] Address=2001:db8::1/64 [Route] Destination=::/0 Gateway=fe80::1 GatewayOnLink=yes Metric=1024"
    );
    assert_eq!((kept.files.len(), kept.warnings.len()), (1, 0));

    // The unused card needs no driver. The disk's driver must be available at boot.
    let mut drivers = Drivers::default();
    drivers.boot.insert("sd_mod".into());
    drivers.devices.extend(["ahci".into(), "virtio_pci".into()]);
    let disk = choose("", Some("/dev/sda")).unwrap().disk;
    assert_eq!(checks::missing_drivers(&drivers, &disk, &kept), ["ahci for /dev/sda", "virtio_net for eth0"]);
}

#[test]
fn an_endless_lease_keeps_its_gateway() {
    let links = json!([{ "ifname": "eth0", "addr_info": [address("192.0.2.7", 24, false)] }]);
    let routes = json!([{ "dst": "default", "gateway": "192.0.2.1", "dev": "eth0", "protocol": "dhcp" }]);
    let kept = network::keep(&with_network(&links, &routes, &json!([])), None).unwrap();
    assert!(
        file(&kept, "eth0.network").contains(
            "192.0.2.7/24 [Route] Destination=0.0.0.0/0 Gateway=192.0.2.1 GatewayOnLink=yes Metric=0"
        )
    );
}

#[test]
fn links_on_cards_are_kept_and_others_are_reported() {
    let links = json!([
        { "ifname": "eth0", "address": "M", "master": "bond0" },
        { "ifname": "eth1", "address": "M", "permaddr": "N", "master": "bond0" },
        { "ifname": "bond0", "address": "M",
          "linkinfo": { "info_kind": "bond", "info_data": { "mode": "active-backup", "miimon": 100 } } },
        { "ifname": "wan", "link": "bond0", "linkinfo": { "info_kind": "vlan", "info_data": { "id": 7 } },
          "addr_info": [address("192.0.2.7", 24, false)] },
        { "ifname": "docker0", "linkinfo": { "info_kind": "bridge" }, "addr_info": [address("172.17.0.1", 16, false)] },
    ]);
    let facts = with_network(&links, &json!([{ "dst": "10.0.0.0/8", "nexthops": [] }]), &json!([]));
    let kept = network::keep(&facts, "192.0.2.7".parse().ok()).unwrap();
    assert_eq!(file(&kept, "eth1.network"), "[Match] PermanentMACAddress=N [Link] [Network] Bond=bond0");
    assert_eq!(file(&kept, "bond0.network"), "[Match] Name=bond0 [Link] [Network] VLAN=wan");
    assert!(
        file(&kept, "bond0.netdev").ends_with("MACAddress=M [Bond] Mode=active-backup MIIMonitorSec=100ms")
    );
    assert_eq!(file(&kept, "wan.netdev"), "[NetDev] Name=wan Kind=vlan [VLAN] Id=7");
    assert_eq!(
        kept.warnings,
        ["the addresses of docker0 are not kept", "the route to 10.0.0.0/8 is not kept"]
    );
    assert!(network::keep(&facts, "172.17.0.1".parse().ok()).unwrap_err().message.contains("by docker0"));
}

#[test]
fn the_mtu_of_a_leased_route_is_kept_and_a_new_source_address_is_announced() {
    let addresses = [address("203.0.113.7", 32, true), address("198.51.100.5", 32, false)];
    let links = json!([{ "ifname": "eth0", "address": "M", "mtu": 1500, "addr_info": addresses }]);
    let routes =
        json!([{ "dst": "default", "dev": "eth0", "protocol": "dhcp", "metrics": [{ "mtu": 1450 }] }]);
    let kept = network::keep(&with_network(&links, &routes, &json!([])), None).unwrap();
    assert!(file(&kept, "eth0.network").contains("[Link] MTUBytes=1450"));
    assert_eq!(kept.leases, ["203.0.113.7"]);
    assert!(kept.warnings[0].contains("send from the static address 198.51.100.5"));
}

#[test]
fn the_release_goes_where_it_fits_and_may_run() {
    let choose = |lines: &str| checks::directory(&facts(lines), 60 << 20).ok();
    let unusable = "directory|/opt|9000000|rw,noexec\ndirectory|/var/lib|20000|rw";
    assert_eq!(choose(unusable), None);
    assert_eq!(choose(&format!("{unusable}\ndirectory|/root|200000|rw,errors=remount-ro")).unwrap(), "/root");
}

#[test]
fn a_private_card_keeps_its_duid_and_gains_no_gateway() {
    let links = json!([{ "ifname": "eth1", "ifindex": 3, "addr_info": [address("10.0.0.7", 16, true)] }]);
    let lines = format!(
        "card|eth1|e1000\nlinks|{links}\nroutes4|[]\nclient-id|2|01aabb\nclient-id|3|ff000001020002ab11"
    );
    let kept = file(&network::keep(&facts(&lines), None).unwrap(), "eth1.network");
    let expected = "UseDNS=no UseRoutes=no ClientIdentifier=duid IAID=258 DUIDType=2 DUIDRawData=ab:11";
    assert!(kept.ends_with(expected), "{kept}");
}

#[test]
fn a_single_leased_address_keeps_its_classless_routes_but_never_the_default_route() {
    let links = json!([{ "ifname": "eth1", "mtu": 1450, "addr_info": [address("10.0.0.2", 32, true)] }]);
    let on_link = json!({ "dst": "10.0.0.1", "dev": "eth1", "protocol": "dhcp", "scope": "link" });
    let routed = json!({ "dst": "10.0.0.0/16", "gateway": "10.0.0.1", "dev": "eth1", "protocol": "dhcp" });
    for routes in [json!([on_link, routed]), json!([on_link])] {
        let kept = network::keep(&with_network(&links, &routes, &json!([])), None).unwrap();
        let text = file(&kept, "eth1.network");
        assert!(text.contains("MTUBytes=1450") && text.ends_with("UseDNS=no RouteMetric=65535"), "{text}");
    }
}

fn firewall_of(iptables: &str, nftables: &str) -> Option<firewall::Firewall> {
    let rows = |key: &str, text: &str| String::from_iter(text.lines().map(|line| format!("{key}|{line}\n")));
    firewall::find(&facts(&(rows("iptables", iptables) + &rows("nftables", nftables))))
}

#[test]
fn the_rules_of_a_container_engine_and_rules_that_block_nothing_are_no_firewall() {
    let docker =
        "*filter\n:INPUT ACCEPT [0:0]\n:FORWARD DROP [0:0]\n:DOCKER - [0:0]\n-A DOCKER ! -i docker0 -j DROP
        -A DOCKER-USER -j RETURN\n-A INPUT -m comment --comment \"do not drop this\" -j ACCEPT\nCOMMIT
        *nat\n-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE\nCOMMIT";
    let nftables =
        "table ip filter {\nchain FORWARD {\ntype filter hook forward priority filter; policy drop;\n}\n}
        table inet engine {\nchain forward {\ndrop\n}\n}
        table inet filter {\nchain input {\ntype filter hook input priority filter; policy accept;\n}\n}";
    assert_eq!(firewall_of(docker, nftables), None);
    let own = firewall_of(&docker.replace("-j RETURN", "-j REJECT"), nftables).unwrap();
    assert_eq!(own.rules[0], "iptables: -A DOCKER-USER -j REJECT");
}

#[test]
fn each_rule_of_a_firewall_is_named_once_and_those_of_ufw_itself_come_last() {
    let iptables = format!(
        "*filter\n:INPUT DROP [0:0]\n{}-A ufw-user-input -p tcp -m tcp --dport 22 -j ACCEPT\nCOMMIT",
        "-A ufw-before-input -i lo -j ACCEPT\n".repeat(20)
    );
    let nftables =
        "table ip filter {\nchain INPUT {\ntype filter hook input priority filter; policy drop;\n}\n}
        table inet mine {\nchain in {\ntcp dport { 25, 111 } drop\n}\n}";
    let found = firewall_of(&iptables, nftables).unwrap();
    let text = found.to_string();
    let expected = "\n  iptables: -P INPUT DROP\n  iptables: -A ufw-user-input -p tcp -m tcp --dport 22 -j ACCEPT\n  \
                    nftables: inet mine in: tcp dport { 25, 111 } drop\n  iptables: -A ufw-before";
    assert!(text.starts_with(expected) && text.ends_with("and 11 more"), "{text}");
    assert_eq!(found.listings["iptables"], iptables + "\n");
}

#[test]
fn a_config_replaces_a_firewall_only_with_enabled_rules_for_each_ip_version() {
    let config = |programs: &[&str], enabled: bool| {
        let files = programs.iter().map(|it| json!({ "path": format!("/var/lib/{it}/rules-save") }));
        let units =
            programs.iter().map(|it| json!({ "name": format!("{it}-restore.service"), "enabled": enabled }));
        let storage = json!({ "files": Vec::from_iter(files) });
        json!({ "storage": storage, "systemd": { "units": Vec::from_iter(units) } }).to_string()
    };
    let ipv4 = firewall_of("*filter\n:INPUT DROP [0:0]", "").unwrap();
    let both = firewall_of("", "table inet mine {\nchain in {\ndrop").unwrap();
    for (config, expected) in [
        (config(&[], true), [false, false]),
        (config(&["iptables"], false), [false, false]),
        (config(&["iptables"], true), [true, false]),
        (config(&["iptables", "ip6tables"], true), [true, true]),
    ] {
        assert_eq!([ipv4.is_replaced_by(&config), both.is_replaced_by(&config)], expected, "{config}");
    }
}
