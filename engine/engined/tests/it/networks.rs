//! Tests addresses, gateways, published ports and names as they change while containers run.

use std::path::Path;

use crate::engine::{self, Engine};

/// The arguments for a container that serves its files, including /etc/hostname, on port 80 over IPv4 and IPv6.
const SERVE: &str = "busybox httpd -f -p '[::]:80' -h /etc";

fn start(flags: &[&str]) -> Option<Engine> {
    if let Some(reason) = engine::missing() {
        must_run::skip(&reason);
        return None;
    }
    let engine = Engine::start_with(Path::new(env!("CARGO_BIN_EXE_engined")), flags, "{}");
    let engine = engine.expect("the engine starts");
    engine.import_busybox().expect("busybox is imported");
    Some(engine)
}

impl Engine {
    /// Fetches from a published port on the host, with a timeout of two seconds.
    fn fetch(&self, address: &str) -> Result<String, String> {
        let url = format!("http://{address}/hostname");
        let done = self.inside("busybox").args(["timeout", "2", "busybox", "wget", "-qO-", &url]).output();
        let done = done.expect("busybox runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if done.status.success() { Ok(text(&done.stdout)) } else { Err(text(&done.stderr)) }
    }

    /// Fetches from a published port, waiting until the container's server listens.
    fn served(&self, address: &str) -> String {
        let end = std::time::Instant::now() + std::time::Duration::from_secs(20);
        loop {
            match self.fetch(address) {
                Ok(text) => return text,
                Err(error) => assert!(std::time::Instant::now() < end, "{address}: {error}\n{}", self.log()),
            }
        }
    }

    fn address(&self, name: &str, network: &str) -> String {
        self.must(&format!(
            "docker inspect -f '{{{{(index .NetworkSettings.Networks \"{network}\").IPAddress}}}}' {name}"
        ))
    }
}

#[test]
fn host_ipv4_is_the_source_address_of_outgoing_packets() {
    let Some(engine) = start(&[]) else { return };
    // A container without a network plays another host, at the far end of a veth pair.
    engine.must("docker run -d --name far --network none busybox httpd -f -v -p 0.0.0.0:80 -h /etc");
    let pid = engine.must("docker inspect -f '{{.State.Pid}}' far");
    engine.mounted(&format!("ip link add near up type veth peer name far netns {pid}"));
    engine.mounted("ip address add 10.99.0.1/24 dev near && ip address add 10.99.0.7/24 dev near");
    engine.mounted(&format!(
        "nsenter -t {pid} -n sh -c 'ip address add 10.99.0.2/24 dev far && ip link set far up'"
    ));
    let create = "docker network create chosen -o com.docker.network.host_ipv4";
    assert!(engine.must(&format!("! {create}=x 2>&1")).contains("failed to parse"));
    engine.must(&format!("{create}=10.99.0.7"));
    for (network, source) in [("bridge", "10.99.0.1:"), ("chosen", "10.99.0.7:")] {
        engine.must(&format!("docker run --network {network} busybox wget -qO- http://10.99.0.2/hostname"));
        crate::killed::eventually(source, || engine.must("docker logs --tail 1 far 2>&1").contains(source));
    }
}

#[test]
fn a_restart_keeps_the_address_and_links_report_it() {
    let Some(engine) = start(&[]) else { return };
    engine.must("docker network create app");
    engine.must("DOCKER_API_VERSION=1.48 docker run -d --name api --network app --mac-address 02:00:00:00:00:07 busybox sleep 999");
    engine.must("docker run -d --name other --network app busybox sleep 999");
    let before = engine.address("api", "app");
    engine.must("docker restart -t 0 api");
    assert_eq!(engine.address("api", "app"), before);
    assert_eq!(engine.must("docker exec api cat /sys/class/net/eth0/address"), "02:00:00:00:00:07");

    // `<container>.<network>` resolves, and is also the name that a reverse lookup returns.
    let reverse = engine.must(&format!("docker exec other nslookup {before}"));
    assert!(reverse.contains("name = api.app"), "{reverse}");
    assert!(engine.must("docker exec other ping -c1 -W2 api.app").contains(&before));
    assert!(!engine.shell("docker exec other ping -c1 -W1 api.bridge").status.success());

    engine.must("docker run -d --name db -e SECRET=s --expose 5432 busybox sleep 999");
    let address = engine.address("db", "bridge");
    engine.must("docker run -d --name web --link db:database busybox sleep 999");
    for command in ["docker exec web env", "docker run --rm --name web2 --link db:database busybox env"] {
        let environment = engine.must(command);
        for wanted in [
            format!("DATABASE_PORT=tcp://{address}:5432"),
            format!("DATABASE_PORT_5432_TCP_ADDR={address}"),
            "DATABASE_PORT_5432_TCP_PORT=5432".into(),
            "DATABASE_PORT_5432_TCP_PROTO=tcp".into(),
            "DATABASE_ENV_SECRET=s".into(),
        ] {
            assert!(
                environment.lines().any(|line| line == wanted),
                "{command}: no {wanted} in {environment}"
            );
        }
        assert!(environment.contains("DATABASE_NAME=/web") && environment.contains("/database"));
    }
}

#[test]
fn the_way_out_follows_the_networks() {
    let Some(engine) = start(&[]) else { return };
    engine.must(
        "docker network create --internal back; docker network create front; docker network create aaa",
    );
    engine.must(&format!("docker create --name ww -h ww --network back -p 18090:80 -p 80 {SERVE}"));
    engine.must("docker network connect front ww; docker start ww");
    let way = |name: &str| engine.must(&format!("docker exec {name} ip route | grep default"));
    let gateway = |network: &str| {
        engine.must(&format!("docker network inspect -f '{{{{(index .IPAM.Config 0).Gateway}}}}' {network}"))
    };
    assert_eq!(engine.served("127.0.0.1:18090"), "ww");
    assert!(way("ww").contains(&gateway("front")), "{}", way("ww"));
    let ports = engine.must("docker port ww");
    assert_eq!(ports.lines().filter(|line| line.contains(":18090")).count(), 2, "both families: {ports}");

    // As with Docker, the network whose name sorts first provides the default route. The published ports move to that
    // network and keep their numbers.
    engine.must("docker network connect aaa ww");
    assert!(way("ww").contains(&gateway("aaa")), "{}", way("ww"));
    assert_eq!(engine.must("docker port ww"), ports);
    assert_eq!(engine.served("127.0.0.1:18090"), "ww");
    engine.must("docker network disconnect aaa ww");
    assert!(way("ww").contains(&gateway("front")), "{}", way("ww"));
    assert_eq!(engine.served("127.0.0.1:18090"), "ww");

    engine.must("docker network disconnect front ww");
    assert!(!engine.shell("docker exec ww ip route | grep default").status.success());
    assert_eq!(engine.must("docker port ww"), "", "no way in either");
    assert!(engine.fetch("127.0.0.1:18090").is_err());

    // If a published port is taken, `network connect` fails and leaves the container unchanged.
    engine.must(&format!("docker run -d --name thief -h thief -p 18090:80 {SERVE}"));
    let refused = engine.shell("docker network connect front ww");
    let words = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(words.contains("port is already allocated"), "{words}");
    assert_eq!(engine.must("docker inspect -f '{{len .NetworkSettings.Networks}}' ww"), "1");
    assert!(!engine.shell("docker exec ww ip route | grep default").status.success());

    let priority =
        "DOCKER_API_VERSION=1.48 docker run -d --name pp --network aaa --network name=front,gw-priority=1";
    engine.must(&format!("{priority} busybox sleep 999"));
    assert!(way("pp").contains(&gateway("front")), "{}", way("pp"));
}

#[test]
fn a_taken_port_is_reported_once_in_dockers_words() {
    let Some(engine) = start(&["--ip-masq=false"]) else { return };
    // An engine without containers makes its firewall when the first one needs it.
    engine.must("docker run --rm busybox true");
    let rules = engine.inside("nft").args(["list", "ruleset"]).output().expect("nft runs");
    let rules = String::from_utf8_lossy(&rules.stdout).into_owned();
    assert!(rules.contains("table ip engine") && !rules.contains("masquerade"), "{rules}");
    let namespace = engine_net::dual_stack::Netns::open(&engine.net()).expect("the namespace is there");
    let _holder = namespace.run(|| std::net::TcpListener::bind("0.0.0.0:18091")).expect("the port is free");
    let refused = engine.shell("docker run --rm -p 18091:80 busybox true");
    let words = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert_eq!(words.matches("bind: address already in use").count(), 1, "{words}");
    assert!(!words.contains("os error"), "{words}");
}

/// Tests that when one container replaces another on a published UDP port, a client that keeps sending reaches the new
/// container.
#[test]
fn a_udp_port_leads_its_clients_along() {
    let Some(engine) = start(&[]) else { return };
    let timeout = Some(std::time::Duration::from_secs(10));
    let socket = |namespace: &Path, address: &str| {
        let namespace = engine_net::dual_stack::Netns::open(namespace).expect("the namespace is there");
        let socket = namespace.run(|| std::net::UdpSocket::bind(address)).expect("the address is free");
        socket.set_read_timeout(timeout).expect("a time is set");
        socket
    };
    let client = socket(&engine.net(), "0.0.0.0:0");
    for name in ["first", "second"] {
        // A datagram sent before the port is published also creates a conntrack entry, which has no translation.
        client.send_to(b"early", "127.0.0.1:18095").expect("sent");
        engine.must(&format!("docker run -d --name {name} -p 18095:53/udp busybox sleep 999"));
        let pid = engine.must(&format!("docker inspect -f '{{{{.State.Pid}}}}' {name}"));
        let server = socket(format!("/proc/{pid}/ns/net").as_ref(), "0.0.0.0:53");
        server.set_read_timeout(Some(std::time::Duration::from_millis(50))).expect("a time is set");
        let end = std::time::Instant::now() + std::time::Duration::from_secs(10);
        let mut buffer = [0; 16];
        while server.recv(&mut buffer).is_err() {
            assert!(std::time::Instant::now() < end, "{name} gets nothing");
            // The port was closed for a while, so one send may report an error.
            let _ = client.send_to(name.as_bytes(), "127.0.0.1:18095");
        }
        assert!(buffer.starts_with(name.as_bytes()));
        // Keep the old address in use, so that the next round's container gets a different address.
        engine.must(&format!("docker run -d --name after-{name} busybox sleep 999; docker rm -f {name}"));
        engine.must(&format!("docker run -d --name heir-{name} busybox sleep 999"));
    }
}

#[test]
fn containers_that_are_kept_apart_have_ports_and_links() {
    let Some(engine) = start(&["--icc=false"]) else { return };
    engine.must(&format!("docker run -d --name web -h web --expose 80 -p 18094:80 {SERVE}"));
    engine.must("docker run -d --name linked --link web busybox sleep 999");
    engine.must("docker run -d --name stranger busybox sleep 999");
    assert_eq!(engine.served("127.0.0.1:18094"), "web");
    let fetch = |name: &str, host: &str| {
        let fetch = format!("docker exec {name} timeout 2 wget -qO- http://{host}/hostname");
        String::from_utf8_lossy(&engine.shell(&fetch).stdout).trim().to_owned()
    };
    assert_eq!(fetch("linked", "web"), "web");
    assert_eq!(fetch("stranger", "172.30.0.1:18094"), "web", "a published port is open to all");
    let before = engine.address("web", "bridge");
    assert_eq!(fetch("stranger", &before), "");

    // The link follows its target to a new address, and does not lead to the container that now has the old address.
    engine.must("docker stop -t 0 web");
    engine.must(&format!("docker run -d --name heir -h heir --expose 80 {SERVE}"));
    assert_eq!(engine.address("heir", "bridge"), before);
    engine.must("docker start web");
    assert_eq!(engine.served("127.0.0.1:18094"), "web");
    assert_eq!((fetch("linked", "web").as_str(), fetch("linked", &before).as_str()), ("web", ""));
}

#[test]
fn networks_of_both_families() {
    let Some(engine) = start(&["--ipv6", "--fixed-cidr-v6", "fd00:1::/64"]) else { return };
    engine.must("docker network create --ipv6 --subnet 10.88.0.0/24 --subnet fd00:2::/64 both");
    engine
        .must(&format!("docker run -d --name ss -h ss --network both --ip6 fd00:2::77 -p 18092:80 {SERVE}"));
    let inspect =
        |format: &str, name: &str| engine.must(&format!("docker inspect -f '{{{{{format}}}}}' {name}"));
    assert_eq!(inspect(".NetworkSettings.Networks.both.GlobalIPv6Address", "ss"), "fd00:2::77");
    assert_eq!(inspect(".NetworkSettings.Networks.both.IPv6Gateway", "ss"), "fd00:2::1");
    assert_eq!(inspect(".EnableIPv6", "both"), "true");
    for address in ["127.0.0.1", "[::1]", "[fd00:2::1]", "10.88.0.1"] {
        assert_eq!(engine.served(&format!("{address}:18092")), "ss", "{address}");
    }
    let names = engine.must("docker run --rm --network both busybox nslookup -type=aaaa ss");
    assert!(names.contains("fd00:2::77"), "{names}");
    assert!(engine.must("docker run --rm --network both busybox ping -6 -c1 -W2 ss").contains("fd00:2::77"));

    // The daemon's flags enable IPv6 on the default bridge, and a container can opt out.
    let shown =
        engine.must("docker run --rm busybox sh -c 'ip -6 addr show eth0; ip -6 route; ping -6 -c1 -W2 ::1'");
    assert!(shown.contains("fd00:1::242:ac1e:2/64") && shown.contains("default via fd00:1::1"), "{shown}");
    let without = "docker run --rm --sysctl net.ipv6.conf.all.disable_ipv6=1 busybox";
    let shown = engine.must(&format!("{without} sh -c 'ip addr; cat /etc/hosts'"));
    assert!(!shown.contains("inet6") && !shown.contains("::1"), "{shown}");

    // IPv6 clients can reach a container that has no IPv6 address.
    engine.must("docker network create four");
    engine.must(&format!("docker run -d --name four -h four --network four -p '[::1]:18093:80' {SERVE}"));
    assert_eq!(engine.served("[::1]:18093"), "four");

    // The engine picks an IPv6 subnet if none is given, and a network may be IPv6-only.
    engine.must("docker network create --ipv6 chosen");
    assert!(engine.must("docker network inspect -f '{{json .IPAM.Config}}' chosen").contains("\"fd"));
    engine.must("DOCKER_API_VERSION=1.48 docker network create --ipv4=false --ipv6 six");
    assert_eq!(
        engine.must("DOCKER_API_VERSION=1.48 docker network inspect -f '{{.EnableIPv4}}' six bridge"),
        "false\ntrue"
    );
    let shown = engine.must("docker run --rm --network six busybox ip addr show eth0");
    assert!(shown.contains("inet6 fd") && !shown.contains("inet "), "{shown}");
}

#[test]
fn a_container_can_be_its_own_name_server() {
    let Some(engine) = start(&[]) else { return };
    engine.must("docker network create --internal back");
    engine.must("docker run -d --name app --network back --dns 127.0.0.1 busybox sleep 999");
    let pid = engine.must("docker inspect -f '{{.State.Pid}}' app");
    let namespace = engine_net::dual_stack::Netns::open(format!("/proc/{pid}/ns/net").as_ref()).unwrap();
    let server = namespace.run(|| std::net::UdpSocket::bind("0.0.0.0:53")).expect("the port is free");
    let _tcp = namespace.run(|| std::net::TcpListener::bind("0.0.0.0:53")).expect("the port is free");
    engine.must("docker exec app timeout 10 nslookup -type=a app.");
    server.set_read_timeout(Some(std::time::Duration::from_secs(10))).unwrap();
    engine.must("docker exec -d app nslookup outside.test");
    let mut query = [0; 512];
    server.recv(&mut query).expect("the query is forwarded");
    assert!(query[12..].starts_with(b"\x07outside\x04test"));
}

#[test]
fn a_container_leaves_the_network_none_and_returns_to_it() {
    let Some(engine) = start(&[]) else { return };
    engine.must("docker network create app && docker run -d --name app --network none busybox sleep 999");
    for (from, to, interfaces) in [("none", "app", "eth0\nlo"), ("app", "none", "lo")] {
        let change = format!("docker network disconnect {from} app && docker network connect {to} app");
        for step in [change.as_str(), "docker restart -t 0 app"] {
            engine.must(step);
            assert_eq!(engine.must("docker exec app ls /sys/class/net"), interfaces, "{step}");
            if to == "app" {
                engine.must("docker exec app timeout 10 nslookup -type=a app.");
            }
        }
    }
}

#[test]
fn the_host_network_may_be_named_by_its_id() {
    let Some(engine) = start(&[]) else { return };
    let id = engine.must("docker network inspect -f '{{.Id}}' host");
    let own = std::fs::read_link(engine.net()).expect("the namespace is held");
    for called in [&id[..], &id[..12]] {
        let seen =
            engine.must(&format!("docker run --rm --network {called} busybox readlink /proc/self/ns/net"));
        assert_eq!(Path::new(&seen), own);
    }
}
