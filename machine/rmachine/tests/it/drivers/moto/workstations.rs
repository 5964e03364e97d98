//! Tests a cluster that several storage paths manage, covering its machine list, its lock and the rights of its
//! workers.

use super::IMPORT_BUSYBOX;
use super::rig::Cloud;
use super::rotation::{ALL_PORTS, open_ports};

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_copied_storage_path_stays_in_step_and_workers_stay_in_their_role() {
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    let create = create_at_hetzner(&cloud);
    cloud.ok(&format!("rmachine {create} --hetzner-cluster-network --managers 1 a old"));
    // Put the cluster and the storage path into the state in which release 0.4.0 left them.
    cloud.ok("rmachine kvctl del /_coreos.com/fleet/admin/machines; rm .rmachine/clusters/prod/machines.json; cp -a .rmachine copy");
    cloud.ok(&format!("rmachine rm -y old; rmachine {create} --managers 0 w"));
    cloud.prints("rmachine -s copy status --cluster prod", "`old` was removed from cluster `prod`");
    assert_eq!(cloud.ok("rmachine -s copy ssh w hostname"), "w");

    commands_take_turns(&cloud);
    workers_stay_in_their_role(&cloud);
    a_token_does_not_take_a_workers_id(&cloud);
    cloud.ok("rmachine rm -y w");
    lists(&cloud, "copy", "a old");
}

fn a_token_does_not_take_a_workers_id(cloud: &Cloud) {
    let id = cloud.ok("rmachine ssh w 'sudo systemctl stop fleet.service; cat /opt/rmachine/owner'");
    let token = cloud.ok("rmachine ssh a docker swarm join-token -q worker");
    let body = serde_json::json!({ "token": token, "machineID": id, "names": [], "request": "" });
    cloud.eventually(&format!(
        "curl -sk -d '{body}' https://$(rmachine ip a):49153/fleet/v1/join | grep 'was created by rmachine'"
    ));
}

/// Waits until `ls` lists these machines. It retries because `ls` waits only two seconds for a cluster, which may be
/// too short on a busy computer.
fn lists(cloud: &Cloud, path: &str, names: &str) {
    cloud.eventually(&format!(
        r#"test "$(rmachine -s {path} ls --format {{{{.Name}}}} | xargs)" = '{names}'"#
    ));
}

fn create_at_hetzner(cloud: &Cloud) -> String {
    format!(
        "create -d hetzner --hetzner-ssh-user ubuntu --engine-opt cgroup-parent={} --cluster prod",
        cloud.cgroup()
    )
}

/// Checks that commands wait for the cluster's lock. The test keeps the lock held by leaving an `rm` waiting at its
/// confirmation prompt.
fn commands_take_turns(cloud: &Cloud) {
    cloud.ok("mkfifo answer; USER=ann rmachine rm w <> answer > /dev/null 2>&1 & echo $! > pid");
    cloud.eventually("rmachine -s copy status --cluster prod 2>&1 | grep 'ann on .* has been running .rm.'");
    cloud.ok("rmachine -s copy upgrade w > upgrade.log 2>&1 &");
    cloud.eventually("grep 'waiting for the lock of cluster .prod.: ann on' upgrade.log");
    cloud.ok("! grep daemons upgrade.log && kill -9 $(cat pid)");
    cloud.eventually("grep 'has these daemons already' upgrade.log");
    cloud.eventually("test -z \"$(rmachine kvctl get /_rmachine/cluster/lock)\"");
}

fn workers_stay_in_their_role(cloud: &Cloud) {
    let start = |machine: &str, unit: &str, placement: &str| {
        let text = format!("[Service]\\nExecStart=/bin/sleep 600\\n[X-Fleet]\\n{placement}\\n");
        cloud.ok(&format!(
            r#"rmachine ssh {machine} 'cd /var/tmp; printf "{text}" > {unit}.service; sudo fleetctl start --no-block {unit}.service'"#
        ));
    };
    let runs =
        |machine: &str, unit: &str| format!("rmachine ssh {machine} sudo systemctl is-active {unit}.service");
    let on_manager = format!("MachineID={}", cloud.ok("rmachine ssh a cat /opt/rmachine/owner"));
    start("w", "everywhere", "Global=true");
    start("w", "pinned", &on_manager);
    start("w", "plain", "");
    start("a", "admins", &on_manager);
    cloud.eventually(&[runs("w", "everywhere"), runs("w", "plain"), runs("a", "admins")].join("; "));
    cloud.ok(&format!("! {} && ! {}", runs("a", "everywhere"), runs("a", "pinned")));
    cloud.prints("rmachine fleetctl why pinned.service", "rmachine.role==worker");
    cloud.prints("! rmachine ssh w sudo fleetctl destroy admins.service", "may run on managers");
    cloud.ok("rmachine ssh w sudo fleetctl destroy plain.service pinned.service");

    let put = r#"rmachine ssh w "sudo sh -ac '. /etc/environment; etcdctl put /apps/db/leader w'""#;
    cloud.ok("rmachine cluster cert issue prod db --prefix /apps/db/ > /dev/null");
    cloud.prints(&format!("! {put}"), "closed prefix");

    // Imitate an older cluster, which lacks these keys.
    cloud.ok("rmachine kvctl del /_rmachine/cluster/confined-workers; rmachine kvctl del --prefix /_rmachine/closed/");
    cloud.ok(put);
    start("w", "before", &on_manager);
    cloud.eventually(&runs("a", "before"));
    let advice = || {
        cloud.ok("rmachine status --cluster prod 2>&1").matches("harden --cluster prod` ends that").count()
    };
    assert_eq!(advice(), 2);
    cloud.ok(&format!("rmachine cluster harden prod < /dev/null; ! {put}"));
    assert_eq!(advice(), 0);

    // Units on workers write their own keys, until an administrator agrees to close them.
    let put = |key: &str| put.replace("/apps/db/leader", key);
    cloud.prints("rmachine cluster harden prod --dry-run", "keys: refuse all writes");
    cloud.ok(&put("/config/a"));
    cloud.prints("rmachine status --cluster prod", "safer settings exist (keys");
    cloud.ok("rmachine cluster harden prod --yes --worker-prefix /services/");
    cloud.ok(&put("/services/web"));
    cloud.prints(&format!("! {}", put("/config/a")), "--worker-prefix");
    cloud.prints("rmachine cluster harden prod --skip encryption", "hardened already");
    cloud.eventually("rmachine ssh w test -e /etc/docker/limit-logs");

    cloud.ok("rmachine cluster updates set prod SOURCE=/srv/releases");
    cloud.prints("rmachine cluster updates show prod", "BEGIN PUBLIC KEY");
    cloud.eventually("rmachine ssh w sudo grep -q /srv/releases /var/lib/fleet/tls/updates.json");
    cloud.ok("rmachine cluster updates off prod");
    cloud.eventually("! rmachine ssh w sudo test -e /var/lib/fleet/tls/updates.json");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_second_workstation_replaces_upgrades_restores_and_rotates_without_the_first() {
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    let create = create_at_hetzner(&cloud);
    cloud.ok(&format!("rmachine -s first {create} --hetzner-cluster-network a b"));
    cloud.ok("rmachine cluster login $(rmachine -s first cluster user add prod ops --role admin)");
    cloud.ok("rmachine -s reader cluster login $(rmachine cluster user add prod eve --role read)");
    cloud.ok("mv first stolen");
    cloud.eventually("rmachine ssh a true; rmachine ssh b true");
    cloud.ok("rmachine kvctl put key then; rmachine cluster backup prod prod.db; rmachine kvctl put key now");

    cloud.prints("! rmachine -s reader rm -y b", "needs the role `admin`");
    cloud.ok(&format!("rmachine rm -y b; rmachine {create} c; rmachine status --cluster prod"));
    assert_eq!(["servers", "networks", "firewalls"].map(|kind| count(&cloud, kind)), [2, 1, 1]);

    let output = cloud
        .ok("(cat $RMACHINE_HOSTBOX; echo) > newer; RMACHINE_HOSTBOX=newer rmachine upgrade -f a c 2>&1");
    assert_eq!(output.matches("runs the new daemons").count(), 2, "{output}");
    cloud.eventually("rmachine status --cluster prod");
    cloud.ok("rmachine cluster restore -f prod prod.db");
    assert_eq!(cloud.ok("rmachine kvctl get key --print-value-only"), "then");
    lists(&cloud, "reader", "a c");
    cloud.eventually("rmachine status --cluster prod");

    assert_eq!(open_ports(&cloud, "stolen", "a"), ALL_PORTS);
    cloud.ok("cp -a .rmachine earlier; rmachine cluster rotate -f prod");
    for (path, machine) in [("stolen", "a"), ("earlier", "a"), ("earlier", "c")] {
        assert_eq!(open_ports(&cloud, path, machine), "", "{path} on {machine}");
    }
    cloud.eventually("rmachine status --cluster prod; rmachine ssh a true; rmachine ssh c true");
    cloud.ok("test ! -e .rmachine/clusters/prod/ca-key.pem");

    // The first workstation turns up again.
    cloud.ok("rmachine -s stolen cluster login -f $(rmachine cluster user add prod ann --role admin)");
    cloud.eventually("rmachine -s stolen ssh a true; rmachine -s stolen version a");
    cloud.ok("rmachine -s stolen kill -f a; rmachine -s stolen start a");
    cloud.eventually("rmachine status --cluster prod");
    cloud.prints("rmachine -s stolen cluster leave -f a", "this workstation lists it");
    lists(&cloud, ".rmachine", "c");
    cloud.ok(
        "rmachine -s stolen ssh a sudo test ! -e /var/lib/fleet/tls; rmachine -s stolen cluster join prod a",
    );
    lists(&cloud, ".rmachine", "a c");
    cloud.prints("! rmachine -s stolen cluster rm -f prod", "`rmachine cluster logout --cluster prod`");
    cloud.prints("rmachine -s stolen cluster rm prod", "logged out");
    assert_eq!(cloud.ok("ls stolen/clusters/prod"), "former-cas");
    cloud.ok("rmachine status --cluster prod");
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn every_administrator_has_the_creators_commands() {
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    let create = create_at_hetzner(&cloud);
    cloud.ok(&format!(
        "rmachine -s first {create} --hetzner-cluster-network --tls-san prod.example --managers 1 a w"
    ));
    cloud.ok("rmachine cluster login $(rmachine -s first cluster user add prod ops --role admin)");
    cloud.ok("rmachine -s reader cluster login $(rmachine cluster user add prod eve --role read)");
    cloud.eventually("rmachine ssh a true; rmachine ssh w true");

    cloud.ok(&format!(
        "rmachine ssh w '{IMPORT_BUSYBOX}; docker run -d --name web -p 80:80 box busybox sleep 900'"
    ));
    let closed = "`web` publishes 80/tcp, which the firewall closes";
    cloud.eventually(&format!("rmachine status --cluster prod 2>&1 | grep '{closed}'"));
    cloud.prints("HCLOUD_TOKEN= rmachine -s reader status --cluster prod", "the firewall is not checked");
    cloud.ok("rmachine ssh w docker rm -f web");

    a_learner_is_a_problem_that_a_colleague_solves(&cloud, &create);
    a_colleague_controls_the_machines(&cloud);

    cloud.ok("rmachine -s former cluster login $(rmachine cluster user add prod kim --role admin)");
    cloud.eventually("rmachine -s former ssh a true");
    cloud.ok("rmachine cluster user rm prod kim");
    cloud.eventually("rmachine -s former ssh a true 2>&1 | grep 'ask an administrator for a new token'");
    cloud.eventually("rmachine -s former volume ls 2>&1 | grep 'ask an administrator for a new token'");
    cloud.eventually("rmachine ssh a true");

    only_destroy_destroys(&cloud);
}

fn a_colleague_controls_the_machines(cloud: &Cloud) {
    cloud.prints("! HCLOUD_TOKEN= rmachine kill w", "token");
    cloud.ok("rmachine kill w");
    assert_eq!(cloud.ok("rmachine -s first status w"), "Stopped");
    for path in ["first", ".rmachine"] {
        cloud.prints(
            &format!("! rmachine -s {path} status --cluster prod"),
            "`w` is stopped: `rmachine start w`",
        );
    }
    cloud.ok("rmachine cluster start prod");
    assert_eq!(cloud.ok("rmachine -s first status w"), "Running");

    cloud.ok("rmachine set w --engine-label rack=1; rmachine -s first set w --engine-label zone=a");
    cloud.ok("rmachine set w --engine-label-rm rack");
    let labels = cloud.ok("rmachine ssh w \"docker info --format '{{json .Labels}}'\"");
    assert!(labels.contains("zone=a") && !labels.contains("rack") && !labels.contains("joined"), "{labels}");
    cloud.ok("rmachine cluster export prod ours; rmachine -s first cluster export prod theirs; diff -r ours theirs");

    let certificate = "rmachine ssh a sudo cat /var/lib/fleet/tls/cert.pem";
    let read = || {
        machine_pki::Certificate::read(
            &cloud.ok(certificate),
            &cloud.ok("cat .rmachine/clusters/prod/ca.pem"),
        )
    };
    let names = || std::collections::BTreeSet::from_iter(read().unwrap().names);
    let before = cloud.ok(certificate);
    let former_names = names();
    cloud.ok("rmachine regenerate-certs -f a; rmachine provision w");
    assert_ne!(cloud.ok(certificate), before);
    assert_eq!(names(), former_names);
    assert!(former_names.contains("prod.example"));
    cloud.eventually("rmachine status --cluster prod; rmachine -s first status --cluster prod");

    cloud.ok("rmachine cluster leave -f x");
    lists(cloud, ".rmachine", "a w");
    cloud.prints("rmachine -s first status --cluster prod", "`x` was removed from cluster `prod`");
    cloud.ok(
        "rmachine -s first ssh x sudo cat /var/root/.ssh/authorized_keys > keys; ! grep rmachine-user= keys",
    );
    cloud.ok("rmachine -s first ssh x sudo test ! -e /var/lib/fleet/tls; rmachine -s first rm -y x");
}

/// Kills `create` between the start of a manager's store and its promotion.
fn a_learner_is_a_problem_that_a_colleague_solves(cloud: &Cloud, create: &str) {
    cloud.ok("cp -a first older");
    // Like release 0.5.0, these daemons take no request to join, and so do not promote their learner.
    cloud.ok(r#"sed '1a test "$1" != --join || exit 2' $RMACHINE_HOSTBOX > older-hostbox"#);
    cloud.ok(&format!(
        "RMACHINE_HOSTBOX=older-hostbox rmachine -s first {create} x > create.log 2>&1 & echo $! > pid"
    ));
    // While the workstation cannot reach the store of `x`, `create` waits for it.
    let servers = "curl -sS $HCLOUD_ENDPOINT/servers?name=x | grep -o '203.0.113.[0-9]*'";
    cloud.eventually(servers);
    let route = format!("to {} ipproto tcp dport 2379 prohibit", cloud.ok(servers));
    cloud.configure(&format!("ip rule add {route}"));
    cloud.eventually("rmachine fleetctl list-machines --no-legend | wc -l | grep 3");
    cloud.ok("kill -9 $(cat pid)");
    cloud.configure(&format!("ip rule del {route}"));
    for path in ["first", ".rmachine", "reader"] {
        cloud.eventually(&format!(
            "! rmachine -s {path} status --cluster prod > status; grep '`rmachine cluster join --cluster prod x`' status"
        ));
    }
    cloud.ok("rmachine cluster join prod x");
    cloud.ok(&format!("rmachine -s first {create} x"));

    // Without a quorum, a copy of the storage path cannot learn of `x`.
    cloud.ok("rmachine -s first ssh x sudo systemctl stop kv.service");
    let status = cloud.ok("! rmachine -s older status --cluster prod");
    assert!(status.contains("`x` is unknown here") && !status.contains("member remove"), "{status}");
    cloud.ok("rmachine -s first ssh x sudo systemctl start kv.service");
    for path in ["first", "older", ".rmachine", "reader"] {
        cloud.eventually(&format!("rmachine -s {path} status --cluster prod --format json > status"));
        assert_eq!(cloud.ok(r#"grep -c '"ClockOffset": 0' status"#), "3");
    }
}

fn only_destroy_destroys(cloud: &Cloud) {
    let before = count(cloud, "servers");
    cloud.prints("! rmachine -s first cluster logout prod", "the cluster's own keys");
    cloud.prints("! rmachine -s reader cluster rm --destroy -f prod", "needs the role `admin`");
    cloud.prints("rmachine -s reader cluster logout prod", "logged out");
    assert_eq!(cloud.ok("rmachine -s reader ls -q; rmachine -s reader cluster ls -q"), "");
    cloud.prints("! rmachine cluster rm -f prod", "`rmachine cluster rm --destroy --cluster prod`");
    for path in ["first", ".rmachine"] {
        cloud
            .prints(&format!("! rmachine -s {path} cluster rm --destroy prod"), "w is deleted with its data");
    }
    cloud.prints("! HCLOUD_TOKEN= rmachine cluster rm --destroy -f prod", "`w` cannot be deleted");

    // For a moment, the list says that `w` has a driver whose servers only their creator can delete.
    let list = "/_coreos.com/fleet/admin/machines";
    let rename = |from: &str, to: &str| {
        cloud.ok(&format!(
            r#"rmachine kvctl put {list} "$(rmachine kvctl get --print-value-only {list} | sed 's/"{from}"/"{to}"/g')""#
        ));
    };
    rename("hetzner", "plugin");
    cloud.prints("! rmachine cluster rm --destroy -f prod", "created `w` with the driver `plugin`");
    cloud.prints("! rmachine rm -y w", "only that one can delete it");
    rename("plugin", "hetzner");
    assert_eq!(count(cloud, "servers"), before);
    cloud.ok("rmachine status --cluster prod");

    cloud.ok("echo y | rmachine cluster rm --destroy prod");
    assert_eq!(["servers", "networks", "firewalls"].map(|kind| count(cloud, kind)), [0, 0, 0]);
    cloud.ok("rmachine -s first cluster rm -f prod");
    assert_eq!(
        cloud.ok(
            "for path in first .rmachine; do rmachine -s $path ls -q; rmachine -s $path cluster ls -q; done"
        ),
        ""
    );
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn adopted_hosts_outlive_a_destroyed_cluster_without_its_keys() {
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    let hosts = [("a", 1), ("v", 2), ("w", 3)];
    super::moves::start_hosts(&cloud, &hosts);
    for (name, host) in hosts {
        cloud.ok(&format!(
            "rmachine -s first create -d generic --generic-ip-address 10.7.0.{host} --generic-ssh-user core \
             --generic-ssh-key key --engine-opt cgroup-parent={} --cluster prod --managers {} {name}",
            cloud.cgroup(),
            u8::from(name == "a")
        ));
    }
    cloud.ok("rmachine cluster login $(rmachine -s first cluster user add prod ops --role admin)");
    cloud.eventually("rmachine ssh a true; rmachine ssh v true; rmachine ssh w true");
    cloud.ok("rmachine rm -y v");
    cloud.ok(
        "rmachine -s first ssh v sudo cat /var/root/.ssh/authorized_keys > keys; ! grep rmachine-user= keys",
    );
    cloud.prints("echo y | rmachine cluster rm --destroy prod", "w keeps running with its data");
    for (name, _) in hosts {
        cloud.ok(&format!("rmachine -s first ssh {name} sudo test ! -e /var/lib/fleet/tls"));
    }
}

/// Counts the resources of one kind at Hetzner.
fn count(cloud: &Cloud, kind: &str) -> usize {
    let listed: serde_json::Value =
        cloud.ok(&format!("curl -sS -H 'Authorization: Bearer t' $HCLOUD_ENDPOINT/{kind}")).parse().unwrap();
    listed[kind].as_array().unwrap().len()
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_login_at_another_address_shares_the_firewall_and_restores_a_lost_cluster() {
    let Some(cloud) = Cloud::start() else { return };
    let create = format!(
        "create -d amazonec2 --amazonec2-ami {} --engine-opt cgroup-parent={} --cluster prod",
        cloud.image(),
        cloud.cgroup()
    );
    cloud.ok(&format!("rmachine -s first {create} a"));
    cloud.eventually("rmachine -s first ssh a 'echo sesame | docker secret create password -'");
    cloud.ok("rmachine cluster login $(rmachine -s first cluster user add prod ops --role admin)");
    for host in [3, 4] {
        cloud.configure(&format!(
            "ip address add 198.51.100.{host} dev eth0; ip address del 198.51.100.{}/32 dev eth0",
            host - 1
        ));
        cloud.ok("rmachine ssh a true");
        cloud.prints("rmachine upgrade -f a", "admitting this workstation's address");
    }
    let sources = cloud.ec2("DescribeSecurityGroups", "cidrIp");
    assert_eq!([2, 3, 4].map(|host| sources.contains(&format!("198.51.100.{host}/32"))), [true, false, true]);

    cloud.ok("rmachine cluster backup prod prod.db; rm -r first; rmachine rm -y a");
    cloud.prints(&format!("! rmachine {create} b"), "log out");
    assert_eq!(cloud.ec2("DescribeInstances", "name"), ["terminated"]);
    cloud.ok(&format!(
        "rmachine cluster logout prod; rmachine {create} b; rmachine cluster restore -f prod prod.db"
    ));
    cloud.ok(&format!("rmachine ssh b '{IMPORT_BUSYBOX}'"));
    cloud.eventually(
        "rmachine ssh b docker service create -d --no-resolve-image --secret password box busybox sleep 900",
    );
    cloud
        .eventually("rmachine ssh b 'docker exec $(docker ps -q) busybox grep sesame /run/secrets/password'");
    cloud.eventually("rmachine status --cluster prod");
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_colleague_starts_a_server_at_a_new_address() {
    let Some(cloud) = Cloud::start() else { return };
    cloud.ok(&format!(
        "rmachine -s first create -d amazonec2 --amazonec2-ami {} --engine-opt cgroup-parent={} --cluster prod \
         --cluster-address private a b",
        cloud.image(),
        cloud.cgroup()
    ));
    cloud.ok("rmachine cluster login $(rmachine -s first cluster user add prod ops --role admin)");
    cloud.ok("rmachine -s reader cluster login $(rmachine cluster user add prod eve --role read)");
    cloud.eventually("rmachine ssh a true; rmachine ssh b true");
    let before = cloud.ok("rmachine ip b");
    cloud.ok("rmachine kill -f b; rmachine start b");
    assert_ne!(cloud.ok("rmachine ip b"), before);
    cloud.eventually("rmachine status --cluster prod");

    // The provider restarts the server.
    let id = cloud.ok("rmachine -s first inspect -f {{.Driver.ProviderId}} b");
    for action in ["Stop", "Start"] {
        cloud.ec2(&format!("{action}Instances&InstanceId.1={id}"), "name");
    }
    let after = cloud.ec2(&format!("DescribeInstances&InstanceId.1={id}"), "ipAddress").remove(0);
    cloud.ok("rmachine start b");
    for path in [".rmachine", "reader", "first"] {
        cloud.eventually(&format!("rmachine -s {path} status --cluster prod"));
        assert_eq!(cloud.ok(&format!("rmachine -s {path} ip b")), after);
    }
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_machine_that_joins_again_has_its_new_role_in_the_swarm() {
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    cloud.ok(&format!("rmachine {} --hetzner-cluster-network a b", create_at_hetzner(&cloud)));
    let keys = ".rmachine/clusters/prod";
    let is = |role: &str| {
        cloud.eventually(&format!(
            r#"curl -sk --cert {keys}/cert.pem --key {keys}/key.pem https://$(rmachine ip a):49153/nodes/b |
               grep '"Role":"{role}"' | grep '"State":"ready"'"#
        ));
    };
    is("manager");
    cloud.ok("rmachine cluster backup prod prod.db; rmachine cluster leave -f b; rmachine cluster join prod --role worker b");
    is("worker");
    cloud.ok("rmachine cluster restore -f prod prod.db");
    is("worker");
    cloud.ok("rmachine cluster leave -f b; rmachine cluster join prod --role manager b");
    is("manager");
    cloud.eventually("rmachine status --cluster prod");
}
