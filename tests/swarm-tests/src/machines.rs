//! Sets nodes up like machines from `rmachine create --cluster` or a network boot. Each node has rmachine's files in
//! its own `/etc` and `/var/lib`, and runs the image's services under the image's supervisor.

use std::fs;
use std::os::unix::fs::symlink;

use fleet_join::{Authority, MEMBER_LIFE, MemberRole, SigningRequest};
use machine_core::cluster::{self, Bootstrap, Part, Proof};
use time::OffsetDateTime;

use crate::{Lab, Node, built};

const SERVICES: [(&str, &str); 2] = [
    ("kv", include_str!("../../../images/rootfs/usr/lib/systemd/system/kv.service")),
    ("fleet", include_str!("../../../images/rootfs/usr/lib/systemd/system/fleet.service")),
];

/// A cluster whose first node is its manager; the others are workers.
#[must_use]
pub fn cluster<const N: usize>(lab: &Lab) -> [Node; N] {
    let nodes: [Node; N] = std::array::from_fn(|_| lab.node());
    provision(&nodes, 1);
    nodes.iter().for_each(boot);
    nodes[0].wait_for("docker node ls --format '{{.Status}}'", &["Ready"; N].join("\n"));
    nodes
}

/// Starts the enabled services of a node that is powered on.
pub fn boot(node: &Node) {
    node.must(
        "mount --bind etc /etc && mount --bind var/lib /var/lib && ln -s $PWD/host/run/units.sock /run && \
         setsid -f hostos-units --below $PWD/host --start multi-user.target >>log 2>&1",
    );
}

/// Writes the files of a cluster whose first nodes are managers.
pub fn provision(nodes: &[Node], managers: usize) {
    provision_with(nodes, managers, 150);
}

/// Writes the files like [`provision`], but with the heartbeat interval of real machines, which is slower.
pub fn provision_as_shipped(nodes: &[Node], managers: usize) {
    provision_with(nodes, managers, cluster_core::settings::HEARTBEAT_MS);
}

fn provision_with(nodes: &[Node], managers: usize, heartbeat_ms: u32) {
    let authority = Authority::create("cluster", OffsetDateTime::now_utc()).unwrap();
    for node in nodes {
        let id = format!("{:032x}", node.address.to_bits());
        install(node, &id, &ignition(node, &id, &nodes[..managers], &authority, heartbeat_ms));
    }
}

/// Writes a machine id, the image's services, and the files and units of an Ignition config.
pub fn install(node: &Node, id: &str, config: &serde_json::Value) {
    let write = |path: &str, contents: &[u8]| {
        let path = node.dir().join(path.trim_start_matches('/'));
        fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, contents)).unwrap();
    };
    write("etc/machine-id", id.as_bytes());
    for file in config["storage"]["files"].as_array().unwrap() {
        let contents = hostos_config::data_url::decode(file["contents"]["source"].as_str().unwrap()).unwrap();
        write(file["path"].as_str().unwrap(), &contents);
    }
    node.must("mkdir -p bin var/lib host/units/multi-user.target.wants; cp /etc/passwd /etc/group etc; echo core:x:500: >>etc/group");
    // fleetd writes administrators' ssh keys into these homes, which must not be this computer's.
    node.must("mkdir -p var/lib/root; sed -i -e '/^core:/d' -e 's|^root:.*|root:x:0:0::/var/lib/root:/bin/sh|' etc/passwd");
    for (name, program) in [
        ("kvd", "kvd"),
        ("fleetd", "fleetd"),
        ("fleetctl", "fleetctl"),
        ("hostos-units", "hostos-units"),
        ("systemctl", "hostos-units"),
    ] {
        symlink(built(program), node.dir().join("bin").join(name)).unwrap();
    }
    let dir = node.dir().display();
    let settings = format!("[Service]\nEnvironment=PATH={dir}/bin\nStandardOutput=append:{dir}/log");
    let units = config["systemd"]["units"].as_array().unwrap();
    let own = units
        .iter()
        .filter_map(|it| Some((it["name"].as_str()?.strip_suffix(".service")?, it["contents"].as_str()?)));
    for (name, text) in SERVICES.into_iter().chain(own) {
        let text = text.replace("/usr/bin", &format!("{dir}/bin")).replace("[Service]", &settings);
        // These daemons must not take the CPU from other tests.
        let text = text.replace("\nNice=", "\n#Nice=");
        write(&format!("host/units/{name}.service"), text.as_bytes());
    }
    write("host/units/multi-user.target", b"[Unit]\n");
    for unit in units {
        node.must(&format!("ln -s $PWD/host/units/{} host/units/multi-user.target.wants", unit["name"]));
    }
}

fn ignition(
    node: &Node,
    id: &str,
    managers: &[Node],
    authority: &Authority,
    heartbeat_ms: u32,
) -> serde_json::Value {
    let initial_members = managers.iter().map(|it| (it.name.clone(), it.address)).collect();
    let others: Vec<_> = managers.iter().map(|it| it.address).filter(|it| *it != node.address).collect();
    let is_manager = others.len() < managers.len();
    let now = OffsetDateTime::now_utc();
    let role = if is_manager { MemberRole::Manager } else { MemberRole::Worker };
    let request = SigningRequest::create(id).unwrap();
    let names = [node.name.clone(), node.address.to_string(), "127.0.0.1".into()];
    let cert = authority.sign(&request.request, id, &names, role, now, MEMBER_LIFE).unwrap();
    let revoked = authority.revocation_list(&[], 0, now).unwrap();
    cluster::config(&Part {
        name: &node.name.parse().unwrap(),
        address: node.address,
        bootstrap: is_manager.then_some(&Bootstrap::Founders(initial_members)),
        token: "token",
        heartbeat_ms,
        metadata: &[],
        others: &others,
        ca: &authority.pair().cert,
        proof: Proof::Made { cert: &cert, key: &request.key },
        authority: is_manager.then_some(cluster::Authority { key: &authority.pair().key, revoked: &revoked }),
    })
}
