//! A cluster that the previous release has created from a cluster file, with a user, backups and a floating address,
//! upgrades while a client writes to it, takes a new member, and rolls back.

use super::rig::Cloud;

const FLOATING: &str = "10.9.0.100";
/// Runs the previous release's rmachine with its own daemons.
const OLD: &str = "RMACHINE_HOSTBOX=~/../old-hostbox ~/../old/rmachine";
/// Writes a new key several times a second through any manager, and lists each acknowledged key in `written`.
const WRITER: &str = r#"cp -r .rmachine/clusters/prod keys; hosts=$(rmachine ip a b c)
    for number in $(seq 10000); do
        test ! -e stop || break
        for host in $hosts; do
            curl -fsk -m 2 --cert keys/cert.pem --key keys/key.pem https://$host:2379/v3/kv/put \
                -d "{\"key\":\"$(printf load/$number | base64)\"}" || continue
            echo load/$number >> written
            break
        done
        sleep 0.3
    done > /dev/null 2>&1 &"#;

#[test]
#[ignore = "needs root and the previous release: `cargo xtask test` provides for it"]
fn a_cluster_of_the_previous_release_upgrades_grows_and_rolls_back() {
    let Some(cloud) = start() else { return };
    cloud.ok(&format!("{OLD} apply -y cluster.yaml"));
    connect_managers(&cloud);
    cloud.ok(&format!(
        "printf 'addresses: [{FLOATING}]\\nbackups: {{ keep: 9 }}\\n' >> cluster.yaml; {OLD} apply -y cluster.yaml
        {OLD} -s ada cluster login $({OLD} cluster user add prod ada --role admin)"
    ));
    cloud.ok(WRITER);
    is_whole(&cloud, OLD, "old-hostbox", "a b c");

    cloud.prints("rmachine apply -y cluster.yaml", "upgrade c");
    is_whole(&cloud, "rmachine", "hostbox", "a b c");

    cloud.ok("sed -i '/^machines:/a\\  - { <<: *server, names: [w], role: worker }' cluster.yaml");
    cloud.prints("rmachine apply -y cluster.yaml", "create worker w");
    is_whole(&cloud, "rmachine", "hostbox", "a b c w");

    // The old daemons could not finish a stored upgrade.
    let output = cloud.ok("RMACHINE_HOSTBOX=~/../old-hostbox rmachine upgrade w a b c 2>&1");
    assert!(!output.contains("has the upgrade"), "{output}");
    is_whole(&cloud, OLD, "old-hostbox", "a b c w");
    cloud.prints(&format!("touch stop; {OLD} apply --dry-run cluster.yaml"), "Cluster prod matches");
}

/// Starts the rig with the previous release's programs, and writes the cluster file.
fn start() -> Option<Cloud> {
    let Some(previous) = std::env::var_os("PREVIOUS_RELEASE") else {
        must_run::skip("PREVIOUS_RELEASE is not set: run `cargo xtask test`");
        return None;
    };
    let cloud = Cloud::start_with("hetzner.py")?;
    cloud.configure(&format!(
        "cd {}; mkdir old; mount --bind '{}' old; sed 's|/bin/hostbox|/old/hostbox|' hostbox > old-hostbox",
        cloud.path("").display(),
        previous.display()
    ));
    let file = format!(
        "x-server: &server {{ driver: hetzner, hostos: false, hetzner-ssh-user: ubuntu, \
         engine-opt: [cgroup-parent={}] }}\nname: prod\nrelease: current\nmachines:\n  \
         - {{ <<: *server, names: [a, b, c], role: manager }}",
        cloud.cgroup()
    );
    cloud.ok(&format!("echo '{file}' > cluster.yaml"));
    Some(cloud)
}

/// Puts the hosts and the workstation on one Ethernet, which a floating address needs and the cloud does not offer.
fn connect_managers(cloud: &Cloud) {
    cloud.configure(
        "ip link add lan up type bridge; ip address add 10.9.0.1/24 dev lan; number=1
        for host in $(ls /run/netns | grep ^host); do
            number=$((number + 1))
            ip link add lan$number up master lan type veth peer name eth2 netns $host
            ip -n $host link set eth2 up; ip -n $host address add 10.9.0.$number/24 dev eth2
        done",
    );
}

/// Checks with this `rmachine` that the machines run `program`, and that the cluster has lost nothing.
fn is_whole(cloud: &Cloud, rmachine: &str, program: &str, machines: &str) {
    cloud.ok(&format!(
        "for name in {machines}; do {rmachine} ssh $name cat /opt/rmachine/bin/hostbox | cmp - ~/../{program}; done"
    ));
    cloud.eventually(&format!("{rmachine} -s ada status --cluster prod"));
    assert_eq!(cloud.ok(&format!("{rmachine} -s ada ls -q | xargs")), machines);
    cloud.eventually(&format!(
        "curl -fsk -m 2 --cert keys/cert.pem --key keys/key.pem https://{FLOATING}:49153/fleet/v1/machines"
    ));
    cloud.ok(&format!("{rmachine} cluster backups now prod"));

    let before = cloud.ok("cat written | wc -l");
    cloud.eventually(&format!("test $(cat written | wc -l) -gt {before}"));
    let lost = cloud.ok(&format!(
        "sort written > acknowledged; {rmachine} kvctl get --prefix --keys-only load/ | sort | comm -23 acknowledged -"
    ));
    assert_eq!(lost, "");
}
