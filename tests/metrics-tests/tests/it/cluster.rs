//! Sets up an rmachine cluster named `demo` without virtual machines. It has a manager that is also the workstation,
//! and a worker that only the manager knows how to reach.

use std::path::Path;

use fleet_join::{Authority, MEMBER_LIFE, MemberRole, SigningRequest};
use machine_core::cluster::Cluster;
use machine_driver_qemu::{FLEET_PORT, KV_PORT, Network, QemuConfig};
use machine_types::{CONFIG_VERSION, HostOptions, Progress, Record};
use swarm_tests::{Lab, Node, built};
use uuid::Uuid;

use crate::{SOCKET, fleetctl, write};

const STORE: &str = "https://192.168.77.1:2379";

/// Returns a shell command that runs `rmachine`.
pub(crate) fn rmachine(arguments: &str) -> String {
    format!("'{}' -s $PWD/store {arguments}", built("rmachine").display())
}

/// Starts the manager and the worker.
pub(crate) fn start() -> Option<[Node; 2]> {
    let lab = Lab::new()?;
    let is_unified = |path: &&str| Path::new(path).join("cgroup.controllers").exists();
    let Some(cgroups) = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"].into_iter().find(is_unified) else {
        must_run::skip("needs cgroup v2");
        return None;
    };
    let [manager, worker] = [lab.node(), lab.node()];
    manager.must(&rmachine("cluster create demo"));
    record_machines(&manager, &worker);
    let [cert, key] =
        ["ca", "ca-key"].map(|file| manager.must(&format!("cat store/clusters/demo/{file}.pem")));
    let authority = Authority::load(&cert, &key).unwrap();
    write(&manager, "tls/ca-key.pem", &key);
    certify(&manager, &authority, MemberRole::Manager);
    certify(&worker, &authority, MemberRole::Worker);
    start_store(&manager);
    start_fleet(&manager, cgroups);
    start_fleet(&worker, cgroups);
    worker.wait_for(&fleetctl("list-machines --no-legend | wc -l"), "2");
    Some([manager, worker])
}

fn record_machines(manager: &Node, worker: &Node) {
    let file = "store/clusters/demo/cluster.json";
    let mut cluster: Cluster = serde_json::from_str(&manager.must(&format!("cat {file}"))).unwrap();
    let [name, worker] = [manager, worker].map(|node| node.name.parse().unwrap());
    cluster.admit(&name, &[]).unwrap();
    cluster.admit(&worker, &[]).unwrap();
    cluster.members.get_mut(&worker).unwrap().worker = true;
    write(manager, file, &serde_json::to_string(&cluster).unwrap());

    let id = Uuid::new_v4();
    let mut config = QemuConfig::new(&manager.name, id, "none");
    config.network = Network::Cluster;
    config.open(KV_PORT, KV_PORT);
    config.open(FLEET_PORT, FLEET_PORT);
    let record = Record {
        name,
        id,
        config_version: CONFIG_VERSION,
        created: String::new(),
        progress: Progress::Done,
        driver_name: "qemu".into(),
        driver: serde_json::to_value(config).unwrap(),
        host_options: HostOptions { cluster: Some(cluster.name), ..HostOptions::default() },
    };
    machine_store::Store::at(&manager.dir().join("store")).unwrap().save(&record).unwrap();
}

fn machine_id(node: &Node) -> String {
    node.address.octets()[3].to_string().repeat(32)
}

fn certify(node: &Node, authority: &Authority, role: MemberRole) {
    let id = machine_id(node);
    let names = [node.address.to_string(), "127.0.0.1".to_owned()];
    let SigningRequest { request, key } = SigningRequest::create(&id).unwrap();
    let cert =
        authority.sign(&request, &id, &names, role, time::OffsetDateTime::now_utc(), MEMBER_LIFE).unwrap();
    for (file, text) in [("ca", &authority.pair().cert), ("cert", &cert), ("key", &key)] {
        write(node, &format!("tls/{file}.pem"), text);
    }
    write(node, "tls/identity.pem", &(cert + &key));
}

/// Starts the store's only member. Its peer URL differs from the URL in rmachine's record, so rmachine can identify the
/// member only by its name.
fn start_store(node: &Node) {
    write(node, "rules.json", include_str!("../../../../machine/machine-core/src/store-rules.json"));
    node.must(&format!(
        "setsid -f '{}' --name {} --data-dir kv --listen-client-urls https://0.0.0.0:2379 --advertise-client-urls {STORE} \
         --cert-file tls/cert.pem --key-file tls/key.pem --trusted-ca-file tls/ca.pem --client-cert-auth \
         --client-cert-rules-file rules.json >>log 2>&1",
        built("kvd").display(),
        node.name,
    ));
}

/// Starts fleetd as a unit of the real supervisor. The units run below the node's cgroup, which is removed when the
/// node is dropped.
fn start_fleet(node: &Node, cgroups: &str) {
    let dir = node.dir().display();
    let id = machine_id(node);
    let address = node.address;
    let settings = format!(
        "machine_id={id}\npublic_ip={address}\nlisten={SOCKET},0.0.0.0:{FLEET_PORT}\nagent_ttl=60s\n\
         units_socket={dir}/host/run/units.sock\nunits_directory={dir}/fleet\nauthority_key_file={dir}/tls/ca-key.pem\n\
         tls_ca_file={dir}/tls/ca.pem\ntls_cert_file={dir}/tls/cert.pem\ntls_key_file={dir}/tls/key.pem\n\
         etcd_servers={STORE}\netcd_request_timeout=20\n\
         etcd_cafile={dir}/tls/ca.pem\netcd_certfile={dir}/tls/cert.pem\netcd_keyfile={dir}/tls/key.pem\n"
    );
    write(node, "fleet.conf", &settings);
    let fleetd = format!(
        "{} --config {dir}/fleet.conf --swarm-directory /run/docker/swarm",
        built("fleetd").display()
    );
    write(
        node,
        "host/units/fleet.service",
        &format!("[Service]\nExecStart=/bin/sh -c 'exec {fleetd} 2>>{dir}/log'\n"),
    );
    // Units find the node's files, engine and client at the same paths on every node.
    node.must(&format!(
        "set -e; ln -s $PWD /run/node; ln -s $PWD/sock /run/docker.sock; ln -s $(command -v docker) .
         cgroup={cgroups}/rmtest-$(basename $PWD)/units; mkdir -p $cgroup
         setsid -f '{}' --below $PWD/host --cgroup $cgroup --start fleet.service >>log 2>&1",
        built("hostos-units").display(),
    ));
}
