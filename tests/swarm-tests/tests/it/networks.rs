//! Tests overlay networks, name resolution, virtual IPs and the routing mesh, including while daemons are down.

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use swarm_tests::{Lab, Node, eventually, inside};
use test_kit::contains;

/// Creates a service whose tasks serve their host name, `NAME-SLOT`, on port 80 after `$DELAY` seconds.
fn web(manager: &Node, name: &str, options: &str) {
    manager.must(&format!(
        "docker service create -d --no-resolve-image --stop-signal KILL --name {name} \
         --hostname '{name}-{{{{.Task.Slot}}}}' {options} \
         busybox sh -c 'hostname >/tmp/index.html; sleep ${{DELAY:-0}}; exec httpd -f -h /tmp'"
    ));
}

/// A command that prints the distinct answers to 24 requests.
fn answers(host: &str) -> String {
    format!(
        "busybox sh -c 'for i in $(seq 24); do timeout 5 wget -qO- {host} || {{ echo failed; break; }}; done | sort -u | xargs'"
    )
}

/// Returns a command that prints the distinct answers to requests from the container `client`.
fn client_answers(host: &str) -> String {
    format!("docker exec client {}", answers(host))
}

fn get(address: Ipv4Addr) -> io::Result<String> {
    let timeout = Duration::from_secs(10);
    let mut stream = TcpStream::connect_timeout(&(address, 8080).into(), timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let body = response.split_once("\r\n\r\n").filter(|(head, _)| head.contains(" 200 "));
    body.map(|(_, body)| body.trim().to_owned()).ok_or_else(|| io::Error::other(response.clone()))
}

#[test]
fn a_stopped_node_refuses_its_clients_until_it_is_back() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    web(&manager, "web", "--replicas 2 --publish 8080:80");
    let through_worker = answers("127.0.0.1:8080");
    worker.wait_for(&through_worker, "web-1 web-2");
    worker.stop_engine();
    assert_eq!(manager.inside(|| get(worker.address)).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
    worker.start_engine();
    worker.wait_for(&through_worker, "web-1 web-2");
}

/// Tests an overlay on a network with a smaller MTU. Hetzner's private networks have an MTU of 1450, whereas overlays
/// assume 1500 by default.
#[test]
fn large_responses_cross_a_network_with_a_smaller_mtu() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    let outsider = lab.node();
    for node in [&manager, &worker, &outsider] {
        node.must("ip link set eth0 mtu 1450");
    }
    manager.must("docker network create -d overlay --attachable back");
    manager.must(
        "docker service create -d --no-resolve-image --stop-signal KILL --name web --network back --publish 8080:80 \
         --constraint node.role==worker busybox sh -c 'head -c 3000000 /dev/zero >/tmp/large; exec httpd -f -h /tmp'",
    );
    outsider.wait_for(&format!("curl -sm 10 {}:8080/large | wc -c", manager.address), "3000000");
    let download = "docker run --rm --network back busybox sh -c 'timeout 10 wget -qO- web/large | wc -c'";
    manager.wait_for(download, "3000000");
}

#[test]
fn the_port_of_a_killed_engine_does_not_lead_to_a_later_service() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    web(&manager, "web", "--constraint node.role==manager --publish 8080:80");
    worker.wait_for(&answers("127.0.0.1:8080"), "web-1");
    let addresses = "docker inspect -f '{{.NetworkSettings.Networks.ingress.IPAddress}}' $(docker ps -q)";
    let former = manager.must(addresses);
    worker.kill_daemons();
    manager.wait_for("docker node inspect -f '{{.Status.State}}' node2", "down");
    assert_eq!(worker.must(&answers("127.0.0.1:8080")), "web-1");
    manager.must("docker service rm web");
    manager.wait_for("docker ps -aq | wc -l", "0");
    web(&manager, "admin", "--replicas 2 --publish 9000:80");
    manager.wait_for(&answers("127.0.0.1:9000"), "admin-1 admin-2");
    assert!(manager.must(addresses).lines().any(|it| it == former), "{former} is used again");
    assert_eq!(worker.must(&answers("127.0.0.1:8080")), "failed");
    worker.start_engine();
    worker.wait_for(&answers("127.0.0.1:9000"), "admin-1 admin-2");
}

#[test]
fn names_and_virtual_ips_span_machines() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    manager.must("docker network create -d overlay --attachable --subnet 10.9.0.0/24 app");
    web(&manager, "web", "--replicas 2 --network name=app,alias=www");
    web(&manager, "plain", "--replicas 2 --network app --endpoint-mode dnsrr");
    worker.must(
        "docker run -d --name client --network app --ip 10.9.0.77 --network-alias me busybox sleep 600",
    );
    for host in ["web", "www", "web.app", "tasks.web"] {
        worker.wait_for(&client_answers(host), "web-1 web-2");
    }
    worker.wait_for(&client_answers("plain"), "plain-1 plain-2");
    for task in manager.must("docker service ps --no-trunc --format '{{.Name}}.{{.ID}}' web").lines() {
        assert_eq!(worker.must(&client_answers(task)), task[..5].replace('.', "-"));
    }
    let virtual_ip = manager.must("docker service inspect -f '{{(index .Endpoint.VirtualIPs 0).Addr}}' web");
    assert_eq!(
        worker.must("docker exec client nslookup -type=a web. | grep -o '10.9.0.*'") + "/24",
        virtual_ip
    );

    manager.must("docker run -d --name client busybox sleep 600 && docker network connect app client");
    assert_eq!(manager.must(&client_answers("web")), "web-1 web-2");
    manager.must("docker exec client ping -c1 -s 3000 me | grep 10.9.0.77");
    worker.must("docker restart -t0 client && docker rename client renamed");
    manager.wait_for("docker exec client nslookup 10.9.0.77 | grep -o 'name = .*'", "name = renamed.app");
    manager.refuses(
        "docker run --rm --network app --ip 10.9.0.77 busybox true",
        "Could not attach to network app",
    );
    assert_eq!(
        manager.must("docker network inspect -f '{{.Scope}} {{len .Containers}} {{len .Peers}}' app"),
        "swarm 3 2"
    );

    manager.must("docker network disconnect app client && docker service rm web plain");
    manager.refuses("docker network rm app", "is in use");
    worker.must("docker rm -f renamed");
    manager.wait_for("docker network rm app", "app");
    worker.wait_for("docker network ls -f scope=swarm --format '{{.Name}}'", "ingress");
}

#[test]
fn networks_admit_and_route_only_what_they_should() {
    let Some(lab) = Lab::new() else { return };
    let [node] = lab.swarm();
    for arguments in [
        "-d overlay closed",
        "-d overlay --attachable open",
        "-d overlay --attachable --internal inner",
        "local",
    ] {
        node.must(&format!("docker network create {arguments}"));
    }
    node.refuses("docker network create open", "network with name open already exists");
    node.refuses("docker network create -d overlay local", "network with name local already exists");
    node.refuses("docker run --rm --network closed busybox true", "network closed not manually attachable");
    node.refuses("docker run --rm --network absent busybox true", "network absent not found");

    let ping_host = format!("docker exec client ping -c1 {}", node.address);
    node.must("docker run -d --name client --network inner busybox sleep 600");
    node.refuses(&ping_host, "unreachable");
    node.must(&format!("docker network connect open client && {ping_host}"));
    node.refuses(&format!("docker network disconnect open client && {ping_host}"), "unreachable");

    node.must("docker network create --scope swarm bridged");
    web(&node, "bridged", "--network bridged -p mode=host,published=8081,target=80");
    web(&node, "host", "--network host");
    node.wait_for(&answers("127.0.0.1:8081"), "bridged-1");
    node.wait_for(&answers("127.0.0.1:80"), "host-1");
    assert_eq!(node.must("docker network prune -f | sort | xargs"), "Deleted Networks: closed local open");

    node.must("docker stop -t0 client");
    node.wait_for("grep -c overlays /proc/mounts", "0");
    node.must("docker network disconnect $(docker network inspect -f '{{.Id}}' inner) client");
}

#[test]
fn published_ports_answer_on_every_node_until_it_leaves() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    manager.must("docker run -d --name squatter -p 8080:80 busybox sleep 600");
    web(&manager, "web", "--replicas 2 --constraint node.role==worker -p 8080:80");
    manager.wait_for(&answers("192.168.77.2:8080"), "web-1 web-2");
    eventually("the taken port is logged", || {
        contains(&manager.log(), "service web: Bind for 0.0.0.0:8080 failed")
    });
    manager.must("docker rm -f squatter");
    for host in ["192.168.77.1:8080", "127.0.0.1:8080", "[::1]:8080"] {
        manager.wait_for(&answers(host), "web-1 web-2");
        worker.wait_for(&answers(host), "web-1 web-2");
    }
    let from_task = format!("docker exec $(docker ps -ql) {}", answers("192.168.77.2:8080"));
    assert_eq!(worker.must(&from_task), "web-1 web-2");

    // The machines' own network may overlap the ingress network.
    manager.must("ip address add 10.0.0.201/24 dev eth0");
    worker.must("ip address add 10.0.0.202/24 dev eth0");
    assert_eq!(worker.must(&answers("10.0.0.201:8080")), "web-1 web-2");

    manager.must("docker service update -d --publish-rm 80 --publish-add 8081:80 web");
    manager.wait_for(&answers("127.0.0.1:8081"), "web-1 web-2");
    assert_eq!(manager.must(&answers("127.0.0.1:8080")), "failed");

    worker.must("docker swarm leave");
    assert_eq!(worker.must("docker ps -aq; docker network ls -qf type=custom; ss -Hlun; ss -Hltn"), "");
    worker.fails("grep overlays /proc/mounts");
    worker.fails("nft list tables | grep engine-overlay");
}

#[test]
fn a_node_that_sends_from_another_address_is_dropped_and_named_until_it_is_trusted() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    web(&manager, "web", "--constraint node.role==worker -p 8080:80");
    let request = answers("127.0.0.1:8080");
    let warnings = "docker info --format '{{.Warnings}}'";
    let warns = |text: &str| format!("{warnings} | grep -c '{text}'");
    manager.wait_for(&request, "web-1");

    // The filter returns after a flush.
    manager.must("nft flush ruleset");
    manager.wait_for("nft list ruleset | grep -c 'table ip engine-overlay'", "1");
    manager.wait_for(&request, "web-1");
    worker.must(
        "ip address add 192.168.77.99/24 dev eth0; ip route add 192.168.77.1 dev eth0 src 192.168.77.99",
    );
    let failing = "! timeout 1 busybox wget -qO- 127.0.0.1:8080";
    manager.wait_for(&format!("{failing} && {}", warns("packets from 192.168.77.99 were dropped")), "1");

    let settings = r#"{"default-network-opts": {"overlay": {"trusted-sources": "192.168.77.96/28"}}}"#;
    std::fs::write(manager.dir().join("daemon.json"), settings).unwrap();
    manager.kill_daemons();
    manager.start_engine();
    manager.wait_for(&request, "web-1");
    manager.fails(&format!("{warnings} | grep Overlay"));

    // Another program owns the table, so no filter can be installed.
    manager.must(
        "echo 'delete table ip engine-overlay; add table ip engine-overlay { flags owner; }' >take; \
         setsid -f sh -c '(cat take; sleep 600) | nft -i' >/dev/null 2>&1",
    );
    manager.wait_for(&warns("Overlay networks accept packets from any host"), "1");
    assert_eq!(manager.must(&request), "web-1");
}

#[test]
fn udp_crosses_the_mesh_and_follows_a_replaced_task() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    let bind = |port| {
        let socket = UdpSocket::bind(("0.0.0.0", port)).unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(300))).map(|()| socket).unwrap()
    };
    // All rounds use the same UDP flow, which goes to the node without a task. The message is larger than one packet of
    // the overlay.
    let client = worker.inside(|| bind(0));
    let message = [7; 3000];
    client.connect((manager.address, 5353)).unwrap();
    web(&manager, "echo", "--constraint node.role==worker -p 5353:5300/udp --container-label round=0");
    for round in 0..2 {
        manager.must(&format!(
            "docker service update -d --no-resolve-image --container-label-add round={round} echo"
        ));
        let task = format!("docker ps -qf label=round={round}");
        worker.wait_for(&format!("{task} | wc -l"), "1");
        let server = inside(&worker.container_network(&worker.must(&task)), || bind(5300));
        let echo = || {
            let mut buffer = [0; 4096];
            client.send(&message)?;
            let (length, sender) = server.recv_from(&mut buffer)?;
            server.send_to(&buffer[..length], sender)?;
            client.recv(&mut buffer)
        };
        eventually("the datagram returns", || echo().is_ok_and(|length| length == message.len()));
    }
}

#[test]
fn addresses_names_and_ports_outlive_all_daemons() {
    let Some(lab) = Lab::new() else { return };
    let nodes: [Node; 2] = lab.swarm();
    let [manager, worker] = &nodes;
    manager.must("docker network create -d overlay --attachable app");
    web(manager, "web", "--replicas 2 --network app -p 8080:80");
    worker.must("docker run -d --name client --restart always --network app busybox sleep 600");
    worker.wait_for(&client_answers("web"), "web-1 web-2");
    manager.wait_for(&answers("127.0.0.1:8080"), "web-1 web-2");
    assert_eq!(
        manager.must("docker exec $(docker ps -ql) hostname -i | cut -d. -f-3"),
        "10.0.1",
        "not ingress"
    );
    let client = worker.must("docker inspect -f '{{.State.Pid}}' client");
    let containers = || nodes.each_ref().map(|node| node.must("docker ps -q"));
    let before = containers();
    let check = || {
        assert_eq!(
            worker.must(&format!("nsenter -t {client} -m -n -p /bin/{}", answers("web"))),
            "web-1 web-2"
        );
        assert_eq!(worker.must(&answers("192.168.77.1:8080")), "web-1 web-2");
        assert_eq!(manager.must(&answers("192.168.77.2:8080")), "web-1 web-2");
    };

    nodes.iter().for_each(Node::kill_daemons);
    check();
    for node in [worker, manager] {
        node.start_engine();
        node.must("docker version");
        check();
    }
    manager.wait_for("docker node ls --format '{{.Status}}'", "Ready\nReady");
    assert_eq!(containers(), before);
    manager.must("docker service scale -d web=3");
    worker.wait_for(&client_answers("web"), "web-1 web-2 web-3");

    worker.power_off();
    worker.power_on();
    worker.wait_for(&client_answers("web"), "web-1 web-2 web-3");
}

#[test]
fn a_silent_node_leaves_balancers_and_names_without_a_manager() {
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    manager.must("docker network create -d overlay --attachable app");
    web(&manager, "web", "--replicas 2 --network app -p 8080:80");
    worker.must("docker run -d --name client --network app busybox sleep 600");
    worker.wait_for(&client_answers("web"), "web-1 web-2");
    web(&manager, "single", "--network app --constraint node.role==manager");
    let tasks =
        |service: &str| format!("docker exec client nslookup -type=a tasks.{service}. | grep -c ' 10.0.1'");
    worker.wait_for(&tasks("single"), "1");
    worker.wait_for(&answers("127.0.0.1:8080"), "web-1 web-2");
    let own = worker.must("docker exec $(docker ps -qf name=web) hostname");

    // With the manager's daemons gone, nothing can mark a node as lost. Only the manager's kernel is left to answer.
    manager.kill_daemons();
    manager.disconnect();
    // One of two connections goes to the silent node first.
    for _ in 0..2 {
        assert_eq!(worker.inside(|| get(worker.address)).unwrap(), own);
    }
    worker.wait_for(&tasks("web"), "1");
    assert_eq!(worker.must(&client_answers("web")), own);
    assert_eq!(worker.must(&tasks("single")), "1", "no service loses its last task");

    manager.reconnect();
    worker.wait_for(&answers("127.0.0.1:8080"), "web-1 web-2");
    worker.wait_for(&tasks("web"), "2");
}

#[test]
fn names_of_a_bridge_network_outlive_the_engine() {
    let Some(lab) = Lab::new() else { return };
    let node = lab.node();
    node.must("docker run --rm busybox true && docker network create app");
    assert!(node.pids("engine-dns").is_empty(), "no container needs the resolver yet");
    let [db, client] = ["db", "client"].map(|name| {
        node.must(&format!("docker inspect -f '{{{{.State.Pid}}}}' $(docker run -d --name {name} --network app busybox sleep 600)"))
    });
    let resolves = || {
        node.shell(&format!("nsenter -t {client} -n busybox nslookup -type=a db. 127.0.0.11"))
            .status
            .success()
    };
    node.kill("engine-dns");
    eventually("the engine restarts its resolver", resolves);
    node.kill_engine();
    assert!(resolves());
    node.must(&format!("kill -KILL {db}"));
    eventually("the name goes with its container", || !resolves());
    node.start_engine();
    node.must("docker start db");
    assert!(resolves());
    assert_eq!(node.pids("engine-dns").len(), 1);
    node.must("docker rm -f db client");
    eventually("the resolver exits", || node.pids("engine-dns").is_empty());
}

#[test]
fn no_request_fails_during_a_start_first_update() {
    const CLIENTS: usize = 8;
    /// The interval between each client's requests. Together the clients send 200 a second.
    const INTERVAL: Duration = Duration::from_millis(40);
    let Some(lab) = Lab::new() else { return };
    let [manager, worker] = lab.swarm();
    let health = "--health-cmd 'wget -qO- 127.0.0.1' --health-interval 300ms --health-retries 100";
    web(
        &manager,
        "old",
        &format!(
            "--replicas 2 -p 8080:80 -e DELAY=1 --update-order start-first --update-monitor 1s {health}"
        ),
    );
    for node in [&manager, &worker] {
        node.wait_for(&answers("127.0.0.1:8080"), "old-1 old-2");
    }
    let update = || {
        manager.must("docker service update -d --no-resolve-image --hostname 'new-{{.Task.Slot}}' old");
        manager.wait_for("docker service inspect -f '{{.UpdateStatus.State}}' old", "completed");
        manager.wait_for("docker service ps --format '{{.CurrentState}}' old | grep -c Shutdown", "2");
    };
    let start = Instant::now();
    let responses: Vec<_> = std::thread::scope(|scope| {
        let update = scope.spawn(update);
        let client = |number: usize| {
            let paced =
                (0..).inspect(|&turn| std::thread::sleep((INTERVAL * turn).saturating_sub(start.elapsed())));
            let address = [manager.address, worker.address][number % 2];
            worker.inside(|| {
                paced.take_while(|_| !update.is_finished()).map(|_| get(address)).collect::<Vec<_>>()
            })
        };
        std::thread::scope(|scope| {
            let clients: [_; CLIENTS] = std::array::from_fn(|number| scope.spawn(move || client(number)));
            clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
        })
    });
    println!("{} requests in {:.1?}", responses.len(), start.elapsed());
    let distinct: BTreeSet<_> =
        responses.into_iter().map(|it| it.unwrap_or_else(|error| error.to_string())).collect();
    assert_eq!(Vec::from_iter(distinct), ["new-1", "new-2", "old-1", "old-2"]);
}
