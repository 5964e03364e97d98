//! Tests hosts that get new addresses on the workstation's own network, and then move to networks behind its router.

use super::rig::Cloud;

const ADDRESSES: &str = "for name in a b c d; do rmachine ip $name; done | xargs";
const HEALTHY: &str = "rmachine status --cluster home";
/// The user data that renames the login user to `core`, as on our image. It also shows the host its own network card
/// in place of this computer's.
const USER_DATA: &str = "mkdir /run/sys; mount -t sysfs sys /run/sys; mount -t tmpfs net /sys/class/net
    ln -s /run/sys/class/net/eth0 /sys/class/net/; sed -i s/^ubuntu/core/ /etc/passwd /etc/shadow /etc/sudoers";

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn the_workstation_follows_its_machines_to_new_addresses() {
    let Some(cloud) = Cloud::start() else { return };
    create_cluster(&cloud);

    renumber(&cloud, &[("a", 2), ("b", 4), ("c", 9), ("d", 1)]);
    each_machine_answers(&cloud);
    assert_eq!(cloud.ok(ADDRESSES), "10.7.0.2 10.7.0.4 10.7.0.9 10.7.0.1");
    cloud.eventually(
        "test \"$(rmachine kvctl member list | grep -o '.:2380' | cut -c1 | sort | xargs)\" = '2 4 9'",
    );
    cloud.eventually(HEALTHY);

    // A computer gets another address while `start` waits for it.
    cloud.configure(
        "ip -n a address flush eth0; setsid -f sh -c 'sleep 10; ip -n a address add 10.7.0.5/24 dev eth0'",
    );
    assert_eq!(cloud.ok("rmachine start a >&2; rmachine ip a"), "10.7.0.5");
    cloud.eventually(&format!("{HEALTHY} > status; grep 10.7.0.5 status"));

    // The engine of `b` gets a valid certificate for the address at which `c` is recorded.
    cloud.configure("ip -n c address flush eth0");
    renumber(&cloud, &[("b", 9)]);
    assert!(cloud.ok("rmachine ls").contains("another member has its address"));
    assert!(
        cloud
            .ok("rmachine env --shell sh b; ! rmachine env --shell sh c 2>&1")
            .contains("relocate c=ADDRESS")
    );
    cloud.eventually("rmachine kvctl member list | grep 'c, unixs://address-unknown'");

    for (name, network) in [("a", 1), ("b", 2), ("c", 3), ("d", 4)] {
        cloud.configure(&format!(
            "ip link set port-{name} netns router; ip -n router link set port-{name} up
            ip -n router address add 10.8.{network}.254/24 dev port-{name}; ip -n {name} address flush eth0
            ip -n {name} address add 10.8.{network}.1/24 dev eth0; ip -n {name} route add default via 10.8.{network}.254"
        ));
    }
    assert!(
        cloud.ok(&format!("! {HEALTHY} 2>&1")).contains("`rmachine relocate a=ADDRESS b=ADDRESS c=ADDRESS`")
    );
    let refusal = cloud.ok("! rmachine relocate a=10.8.1.1 b=10.8.3.1 2>&1");
    assert!(
        refusal.contains("no host at 10.8.3.1 has the certificate or the ssh host key of `b`"),
        "{refusal}"
    );
    assert_eq!(cloud.ok("rmachine inspect -f {{.Driver.IPAddress}} a"), "10.7.0.5");
    cloud.ok("rmachine relocate a=10.8.1.1 b=10.8.2.1 c=10.8.3.1 d=10.8.4.1");
    assert_eq!(cloud.ok("rmachine kvctl get --print-value-only key"), "kept");
    each_machine_answers(&cloud);
    cloud.eventually(HEALTHY);

    // Outside a cluster, a machine can prove its identity only with its ssh host key.
    cloud.ok("rmachine cluster leave c");
    assert_eq!(cloud.ok("rmachine kvctl member list | cut -d, -f3 | sort | xargs"), "a b");
    cloud.configure("ip -n c address add 10.8.3.2/24 dev eth0");
    cloud.ok("! rmachine relocate c=10.8.1.1");
    assert_eq!(cloud.ok("rmachine relocate c=10.8.3.2 >&2; rmachine url c"), "tcp://10.8.3.2:2376");
    each_machine_answers(&cloud);
}

/// Starts a host at 10.7.0.N, with the card 52:54:00:00:00:0N, for each pair of a name and N. The user `core` on each
/// host accepts the ssh key in the workstation's file `key`.
pub(super) fn start_hosts(cloud: &Cloud, hosts: &[(&str, u8)]) {
    cloud.ok("ssh-keygen -q -t ed25519 -N '' -f key");
    cloud.configure("ip link add lan up type bridge; ip address add 10.7.0.254/24 dev lan");
    for (name, host) in hosts {
        cloud.configure(&format!(
            "cd {}; cp home/key.pub {name}.pub; echo '{USER_DATA}' > {name}.data
            ip netns add {name}; ip link add port-{name} up master lan type veth peer name eth0 netns {name}
            ip -n {name} link set lo up; ip -n {name} link set eth0 address 52:54:00:00:00:0{host} up
            ip -n {name} address add 10.7.0.{host}/24 dev eth0
            REFERENCES='{}' setsid -f nsenter --net=/run/netns/{name} unshare --mount --uts --pid --fork --mount-proc \
                sh -e '{}/tests/it/drivers/moto/host.sh' {name}",
            cloud.path("").display(),
            cloud.references.display(),
            env!("CARGO_MANIFEST_DIR"),
        ));
        cloud.eventually(&format!("ssh-keyscan -t ed25519 10.7.0.{host} | grep -q ed25519"));
    }
}

/// Creates a cluster with managers of the drivers `metal` and `generic`, and a worker of the driver `joined`.
fn create_cluster(cloud: &Cloud) {
    let docker = test_kit::installed("docker-current").expect("the setup provides the Docker client");
    std::fs::create_dir(cloud.path("tools")).unwrap();
    std::fs::copy(docker, cloud.path("tools/docker")).unwrap();
    let hosts = [("a", 1), ("b", 2), ("c", 3), ("d", 4)];
    start_hosts(cloud, &hosts);
    for (name, host) in hosts {
        cloud.ok(&format!(
            "rmachine create -d generic --generic-ip-address 10.7.0.{host} --generic-ssh-user core --generic-ssh-key key \
            --engine-opt cgroup-parent={} --cluster home {} {name}",
            cloud.cgroup(),
            if name == "d" { "--managers 0" } else { "" },
        ));
    }
    cloud.ok(
        "sed -i '/DriverName/s/generic/metal/' .rmachine/machines/a/config.json; rmachine ls | grep metal",
    );
    // Delete the worker's records, so that it appears to have joined by itself.
    cloud.ok("rmachine kvctl del /_coreos.com/fleet/admin/machines");
    let path = cloud.path("home/.rmachine/clusters/home/cluster.json");
    let mut record: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    record["members"].as_object_mut().unwrap().remove("d");
    std::fs::write(path, record.to_string()).unwrap();
    cloud.ok("rm -r .rmachine/machines/d; rmachine kvctl put key kept");
    cloud.eventually("rmachine ls | grep joined");
}

fn renumber(cloud: &Cloud, hosts: &[(&str, u8)]) {
    for (name, host) in hosts {
        cloud.configure(&format!(
            "ip -n {name} address flush eth0; ip -n {name} address add 10.7.0.{host}/24 dev eth0"
        ));
    }
    // Flush the ARP caches to imitate a DHCP client, which announces its new address.
    cloud.configure(
        "ip neighbour flush dev lan; for name in a b c d; do ip -n $name neighbour flush dev eth0; done",
    );
    for (name, host) in hosts {
        cloud.eventually(&format!(
            "rmachine ssh {name} grep -x COREOS_PRIVATE_IPV4=10.7.0.{host} /etc/environment"
        ));
    }
}

fn each_machine_answers(cloud: &Cloud) {
    for name in ["a", "b", "c", "d"] {
        let docker = "docker -H \"${DOCKER_HOST:?}\" info --format {{.Name}}";
        let names =
            format!("rmachine ssh {name} hostname; eval \"$(rmachine env --shell sh {name})\"; {docker}");
        cloud.eventually(&format!("test \"$( ({names}) | xargs)\" = '{name} {name}'"));
    }
}
