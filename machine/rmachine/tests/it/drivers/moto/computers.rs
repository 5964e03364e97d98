//! Tests that every administrator knows which computer a machine is, also after its disk has moved to another one.

use super::interruptions::Cut;
use super::rig::Cloud;

const INSTALLED_ON: &str = "52:54:00:00:00:03";
const MOVED_TO: &str = "52:54:00:00:00:0c";

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn every_administrator_spares_wakes_and_reinstalls_a_computer() {
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    create_cluster(&cloud);
    is_guarded(&cloud, INSTALLED_ON);
    for path in ["first", ".rmachine"] {
        cloud.prints(&format!("rmachine -s {path} apply --dry-run cluster.yaml"), "matches");
    }

    // The disk of `w` boots in another computer.
    cloud.configure(&format!("ip -n w link set eth0 address {MOVED_TO}; ip neighbour flush dev lan; ip -n a neighbour flush dev eth0"));
    cloud.eventually("rmachine ssh w sudo systemctl restart fleet");
    is_guarded(&cloud, MOVED_TO);
    for path in ["first", ".rmachine"] {
        cloud.prints(&format!("rmachine -s {path} apply --dry-run cluster.yaml"), "w keeps its metal-mac");
        cloud.ok(&format!("rmachine -s {path} pxe approve {INSTALLED_ON}"));
        wakes(&cloud, path);
    }
    a_colleague_reinstalls(&cloud);
}

/// Creates the manager `a` and the worker `w`, which has the record of a computer that `create -d metal` has installed.
fn create_cluster(cloud: &Cloud) {
    super::moves::start_hosts(cloud, &[("a", 1), ("w", 3)]);
    let engine = format!("cgroup-parent={}", cloud.cgroup());
    for (name, host, managers) in [("a", 1, 1), ("w", 3, 0)] {
        cloud.ok(&format!(
            "rmachine -s first create -d generic --generic-ip-address 10.7.0.{host} --generic-ssh-user core \
            --generic-ssh-key key --engine-opt {engine} --cluster prod --managers {managers} {name}"
        ));
    }
    let path = cloud.path("home/first/machines/w/config.json");
    let mut record: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    record["DriverName"] = "metal".into();
    record["Driver"] =
        serde_json::json!({ "IPAddress": "10.7.0.3", "MACAddresses": [INSTALLED_ON], "Stage": "Installed" });
    std::fs::write(path, record.to_string()).unwrap();
    cloud.ok(&format!(
        "export RMACHINE_STORAGE_PATH=$HOME/first
        rmachine kvctl del /_coreos.com/fleet/admin/machines; rmachine kvctl del --prefix /_rmachine/cluster/options/
        echo 'name: prod
machines:
  - {{ names: [a], driver: generic, generic-ip-address: 10.7.0.1, engine-opt: [{engine}] }}
  - {{ names: [w], role: worker, driver: metal, metal-mac: \"{INSTALLED_ON}\", engine-opt: [{engine}] }}' > cluster.yaml"
    ));
    cloud.ok("rmachine cluster login $(rmachine -s first cluster user add prod ops --role admin)");
    cloud.eventually("rmachine ssh a true; rmachine ssh w true");
}

fn is_guarded(cloud: &Cloud, card: &str) {
    for path in ["first", ".rmachine"] {
        cloud.eventually(&format!(
            "rmachine -s {path} ls; rmachine -s {path} inspect -f '{{{{.Report.cards}}}} {{{{.Report.release}}}}' w | grep '{card}. [0-9]'"
        ));
        // Each guard must fetch the report by itself.
        for command in
            [format!("pxe approve {card}"), format!("create -d metal --metal-mac {card} --metal-erase d")]
        {
            cloud.prints(
                &format!("rm {path}/machines/w/report.json; ! timeout 60 rmachine -s {path} {command}"),
                "is machine `w`",
            );
        }
    }
}

/// Takes away the address of `w`, and gives it back when the host sees a Wake-on-LAN packet for its present card.
fn wakes(cloud: &Cloud, path: &str) {
    let card = format!(
        "import socket
card = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
open('/run/listening', 'w')
while bytes.fromhex('{}') * 16 not in card.recv(2000): pass",
        MOVED_TO.replace(':', "")
    );
    std::fs::write(cloud.path("card.py"), card).unwrap();
    cloud.configure(&format!(
        "rm -f /run/listening; ip -n w address flush eth0
        setsid -f nsenter --net=/run/netns/w sh -ec 'python3 {}; ip address add 10.7.0.3/24 dev eth0'",
        cloud.path("card.py").display()
    ));
    cloud.eventually("test -e /run/listening");
    cloud.prints(
        &format!("! rmachine -s {path} status --cluster prod"),
        "`w` is stopped: start it with `rmachine start w`",
    );
    cloud.ok(&format!("timeout 100 rmachine -s {path} start w; rmachine -s {path} ssh w true"));
}

/// Follows a reinstallation up to the reset, which only our image can perform.
fn a_colleague_reinstalls(cloud: &Cloud) {
    cloud.ok(r#"rmachine ssh w "sudo sh -c 'rm -f /etc/machine-id; cp /opt/rmachine/owner /etc/machine-id
        echo cat \> /run/reset > /usr/bin/hostos; chmod +x /usr/bin/hostos'""#);
    assert!(cloud.interrupt("reinstall -y w", Cut { steps: 3, ..Cut::kill_at("erasing its data") }));
    assert_eq!(cloud.ok("rmachine inspect -f {{.DriverName}} w"), "metal");
    cloud.prints("rmachine inspect w", "cgroup-parent");
    let key = |directory: &str| cloud.ok(&format!("cut -d' ' -f2 .rmachine/{directory}/id_ed25519.pub"));
    let config = cloud.ok("rmachine ssh w sudo cat /run/reset");
    assert!(config.contains(&key("machines/w")) && !config.contains(&key("clusters/prod")), "{config}");
    cloud.prints("rmachine -s first status --cluster prod", "`w` was removed from cluster `prod`");
}
