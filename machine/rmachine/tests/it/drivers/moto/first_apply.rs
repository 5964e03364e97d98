//! Tests what `rmachine apply` does for a cluster that its storage path does not know: it looks for that cluster first, and
//! chooses the addresses of a new one.

use super::rig::Cloud;
use super::volumes::{APPLY, server};

const FRESH: &str = "rmachine -s fresh apply -y --timeout 120";

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_cluster_in_one_vpc_uses_private_addresses_and_is_found_by_its_tag() {
    let Some(cloud) = Cloud::start() else { return };
    let engine = format!("cgroup-parent={}", cloud.cgroup());
    let ami = cloud.image();
    let server = format!("driver: amazonec2, amazonec2-ami: {ami}, hostos: false, engine-opt: [{engine}]");
    cloud.ok(&format!(
        "echo '{{ name: prod, machines: [{{ names: [a], {server} }}, {{ names: [b], role: worker, {server} }}] }}' > cluster.yaml
         {APPLY}"
    ));
    let show = || cloud.ok("rmachine cluster show prod");
    assert_eq!(show().matches("172.31.").count(), 2, "{}", show());

    let before = cloud.ok("rmachine ip b");
    cloud.ok("rmachine stop -f b; rmachine start b");
    assert_ne!(cloud.ok("rmachine ip b"), before);
    cloud.eventually("rmachine status --cluster prod");

    cloud.prints(&format!("! {FRESH}"), "amazonec2 has a cluster `prod` already");
    cloud.prints("! rmachine -s fresh apply --dry-run", "amazonec2 has a cluster `prod` already");
    cloud.prints("! rmachine -s fresh apply --new", "Apply this plan?");
    cloud.prints(
        &format!("sed -i s/prod/test/ cluster.yaml; ! {FRESH}"),
        "another storage path has the instance `a`",
    );
    assert_eq!(cloud.ec2("DescribeInstances", "name"), ["running"; 2]);
}

#[test]
#[ignore = "needs root: `cargo xtask test` provides for it"]
fn a_running_cluster_is_neither_doubled_nor_erased() {
    let Some(cloud) = Cloud::start_with("hetzner.py") else { return };
    let file = |entry: &str| {
        format!("echo '{}\nname: prod\nmachines: [{{ names: [a], {entry} }}]' > cluster.yaml", server(&cloud))
    };
    cloud.ok(&format!("{}; {APPLY}", file("<<: *server, hetzner-cluster-network: true")));
    cloud.prints(&format!("! {FRESH}"), "hetzner has a cluster `prod` already");
    let dry_run = "rmachine -s fresh apply --dry-run";
    cloud.prints(&format!("! {dry_run}"), "hetzner has a cluster `prod` already");
    cloud.prints(&format!("HCLOUD_ENDPOINT=http://127.0.0.1:1 {dry_run}"), "hetzner was not searched");

    let address = cloud.ok("rmachine ip a");
    for entry in [
        format!(
            "driver: generic, generic-ip-address: {address}, generic-ssh-user: ubuntu, generic-take-over: true, \
             generic-ssh-key: .rmachine/machines/a/id_ed25519"
        ),
        format!(
            "driver: metal, metal-mac: \"52:54:00:00:00:01\", metal-address: {address}, metal-erase: true"
        ),
    ] {
        cloud.prints(
            &format!("{}; ! {FRESH} --prune --new", file(&entry)),
            "is a running member of a cluster",
        );
    }
    cloud.ok("rmachine status --cluster prod");
}
