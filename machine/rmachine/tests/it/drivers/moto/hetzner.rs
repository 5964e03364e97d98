//! Tests a cluster's firewall and private network with real packets, using the test hosts behind `hetzner.py`.

use super::IMPORT_BUSYBOX;
use super::rig::Cloud;

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_cluster_is_closed_until_a_port_is_opened_and_follows_its_workstation() {
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    let prints = |script: &str, text: &str| cloud.prints(script, text);
    // 28 is curl's exit code for a timeout.
    let is_dropped =
        |port: u16| cloud.ok(&format!("curl -so /dev/null -m 2 $(rmachine ip a):{port} || echo $?")) == "28";
    let create = format!(
        "rmachine create -d hetzner --hetzner-ssh-user ubuntu --engine-opt cgroup-parent={} --cluster prod",
        cloud.cgroup()
    );
    prints(&format!("{create} --hetzner-cluster-network a"), "rmachine cluster port add --cluster prod 80");
    cloud.ok(&format!("{create} b"));
    prints(&format!("! {create} --hetzner-no-cluster-network c"), "which `c` is not in");
    prints(&format!("! HCLOUD_TOKEN=other {create} c"), "lists no network of cluster `prod`");
    assert_eq!(cloud.ok("rmachine cluster show prod").matches("172.16.0.").count(), 2);
    assert!(is_dropped(2380) && !is_dropped(2379));
    prints("rmachine gc -d hetzner -y", "Nothing to remove");

    cloud.ok(&format!("rmachine ssh b '{IMPORT_BUSYBOX}'"));
    cloud.eventually(
        "rmachine ssh a docker service create -d --no-resolve-image --name web --constraint node.hostname==b -p 80:80 \
         --mount source=pages,target=/pages box busybox httpd -f -h /bin",
    );
    cloud.eventually(
        "rmachine status --cluster prod 2>&1 | grep '.web. publishes 80/tcp, which the firewall closes'",
    );
    assert!(is_dropped(80));
    prints("rmachine cluster port add prod 80", "80/tcp is open to anywhere");
    // Full-size packets cross the private network in both directions, although its MTU is below the overlay's.
    cloud.eventually("curl -sfI -m 5 $(rmachine ip a)/busybox");
    cloud.ok(
        "curl -sSf -m 20 -H \"Long: $(printf %03000d 0)\" $(rmachine ip a)/busybox | cmp - /usr/bin/busybox",
    );

    cloud.configure("ip address add 198.51.100.3 dev eth0; ip address del 198.51.100.2/32 dev eth0");
    assert!(is_dropped(2379));
    prints("! HCLOUD_TOKEN= rmachine status --cluster prod", "a firewall that shuts this workstation out");
    prints("rmachine status --cluster prod", "admitting this workstation's address");
    cloud.ok("rmachine cluster port rm prod 2379");
    prints("rmachine status --cluster prod", "admitting this workstation's address");
    ctrl_c_ends_a_command_that_has_reopened_the_firewall(&cloud);
    prints("! rmachine status prod", "`rmachine status --cluster prod`");
    assert_eq!(
        cloud.ok("rmachine cluster port ls prod 2>&1 | awk 'NR > 1 { print $1, $2 }'"),
        "22/tcp anywhere\n80/tcp anywhere\n2376/tcp anywhere\n\
         2379/tcp 198.51.100.3/32\n6443/tcp 198.51.100.3/32\n49153/tcp 198.51.100.3/32"
    );
    prints("! rmachine cluster port rm prod 80 22", "rmachine needs 22/tcp");
    prints("! rmachine cluster port rm prod 80 81", "no such rule for 81/tcp");
    prints("rmachine cluster port rm prod 80", "80/tcp is closed");
    assert!(is_dropped(80));

    prints("! HCLOUD_TOKEN= rmachine cluster rm -f prod", "may still run and bill a, b");
    cloud.ok("rmachine gc -y");
    for collection in ["servers", "ssh_keys", "firewalls", "networks", "placement_groups"] {
        prints(&format!("curl -sS $HCLOUD_ENDPOINT/{collection}"), &format!("{{\"{collection}\": []}}"));
    }
}

/// A command catches Ctrl-C while it reopens the firewall, but must not ignore it afterwards.
fn ctrl_c_ends_a_command_that_has_reopened_the_firewall(cloud: &Cloud) {
    cloud.ok(r#"rmachine cluster port rm prod 2379; mkfifo input; : > asked
        env --default-signal=INT rmachine volume rm pages < input 2>> asked & pid=$!
        exec 3> input
        timeout 60 sh -c "until grep -q 'to go ahead' asked; do sleep 0.1; done"
        kill -INT $pid; timeout 60 tail --pid $pid -f asked; grep -q admitting asked
        code=0; wait $pid || code=$?; test $code = 130"#);
    cloud.prints("rmachine volume ls", "pages");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_plain_cluster_is_hardened_while_it_serves() {
    const HARDEN: &str =
        "rmachine cluster harden prod --skip encryption --worker-prefix /services/ --stacks-of ci=shop";
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    cloud.add_tool("docker-current", "docker");
    cloud.ok(&format!(
        "rmachine create -d hetzner --hetzner-ssh-user ubuntu --engine-opt cgroup-parent={} --cluster prod \
         --managers 1 a w",
        cloud.cgroup()
    ));
    cloud.ok(&format!("rmachine ssh w '{IMPORT_BUSYBOX}'"));
    cloud.eventually(
        "rmachine ssh a docker service create -d --no-resolve-image --name shop_web --constraint node.hostname==w \
         --label com.docker.stack.namespace=shop --mount src=shop_data,dst=/data -p 80:80 box busybox httpd -f -h /bin",
    );
    cloud.ok("rmachine ssh a docker service create -d --no-resolve-image --name other --replicas 0 box busybox true");
    let is_served = "curl -sfI -m 5 $(rmachine ip a)/busybox";
    cloud.eventually(is_served);
    let container = cloud.ok("rmachine ssh w docker ps -q");
    cloud.eventually("rmachine stop --dry-run w | grep 'unavailable: the data of shop_web'");
    store_as_an_earlier_release(&cloud, "shop_web");
    cloud.ok("rmachine -s job cluster login $(rmachine cluster user add prod ci --role deploy)");
    let as_job = |command: &str| format!("eval \"$(rmachine -s job env --shell sh a)\"; {command}");
    cloud.eventually(&as_job("docker service scale -d other=0"));
    // The note names `encryption` too if this computer's kernel lacks WireGuard.
    cloud.eventually(
        "rmachine status --cluster prod 2>&1 | grep 'safer settings exist (keys, volumes, .*firewall.*users'",
    );
    // 28 is curl's exit code for a timeout.
    let is_dropped = || cloud.ok("curl -so /dev/null -m 2 $(rmachine ip a):2380 || echo $?") == "28";
    let put =
        |key: &str| format!(r#"rmachine ssh w "sudo sh -ac '. /etc/environment; etcdctl put {key} w'""#);

    let plan = cloud.ok(&format!("{HARDEN} --dry-run"));
    for line in [
        "keys: refuse the writes of units on workers outside /services/",
        "volumes: make shop_web wait for its volumes",
        "users: limit ci to `--stack shop --port 80`",
        "firewall: put a, w behind a firewall",
        "the engine, 80/tcp, 2379/tcp",
    ] {
        assert!(plan.contains(line), "{plan}");
    }
    cloud.prints(HARDEN, "firewall: not without `--yes`");
    assert!(!is_dropped());
    cloud.ok(&put("/config/a"));

    cloud.ok(&format!("{HARDEN} --yes"));
    assert!(is_dropped());
    cloud.eventually(is_served);
    cloud.ok(&put("/services/web"));
    cloud.prints(&format!("! {}", put("/config/a")), "--worker-prefix");
    cloud.prints(HARDEN, "is hardened already");
    cloud.eventually("rmachine status --cluster prod");
    assert_eq!(cloud.ok("rmachine ssh w docker ps -q"), container);
    cloud.eventually(&as_job("docker service scale -d shop_web=1"));
    cloud.prints(&as_job("! docker service scale -d other=0"), "a credential for the stack shop");

    cloud.prints("rmachine cluster user add prod blog --role deploy --stack blog --port 81", "closes 81/tcp");
    cloud.ok("rmachine -s second cluster login $(rmachine cluster user add prod ops --role admin)");
    cloud.prints(&format!("{HARDEN} --dry-run"), "`rmachine cluster hand-over --cluster prod YOUR-NAME");
}

/// Removes the labels with which the store records the default volume policy. No request can do that.
fn store_as_an_earlier_release(cloud: &Cloud, service: &str) {
    let id = cloud.ok(&format!("rmachine ssh a docker service inspect -f '{{{{.ID}}}}' {service}"));
    let key = format!("/_rmachine/swarm/state/service/{id}");
    let stored = cloud.ok(&format!("rmachine kvctl get {key} --print-value-only"));
    let mut record: serde_json::Value = serde_json::from_str(&stored).unwrap();
    record["spec"]["Labels"]
        .as_object_mut()
        .unwrap()
        .retain(|label, _| !label.starts_with("rmachine.volumes"));
    std::fs::write(cloud.path("home/record"), record.to_string()).unwrap();
    cloud.ok(&format!("rmachine kvctl put {key} \"$(cat record)\""));
}
