//! Tests every row of `access_core::table` with every kind of credential, on a cluster with Kubernetes.

mod clients;
mod routers;
mod teams;

use access_core::Role;
use access_core::table::{Api, ROWS, Row};
use clients::Holder;

use super::rig::Cloud;

/// The ports that may listen beyond loopback without a row in the table: Kubernetes' DNS, which takes no credential.
const OTHER_PORTS: [u16; 1] = [10053];
/// The route that removes the requesting machine if the request is allowed.
const LEAVE: (&str, &str) = ("POST", "/swarm-node/leave");
/// The route by which a machine learns that it was removed, and the only one that it may still use then.
const STANDING: (&str, &str) = ("GET", "access/standing");
const FROM_WORKSTATION: &str = "IpPermissions.1.IpProtocol=tcp&IpPermissions.1.FromPort=0&IpPermissions.1.ToPort=65535\
    &IpPermissions.1.IpRanges.1.CidrIp=198.51.100.0/24";

#[derive(Clone, Copy)]
enum Rights {
    Of(Role),
    /// The role `deploy` with a stack, apart from the routes of [`teams`].
    OfStack,
    Creator,
    Worker,
    RemovedMachine,
    None,
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn each_credential_opens_its_rows_of_the_table_and_no_others() {
    routers::check();
    if !["kube-apiserver", "docker-current", "openssl"].into_iter().all(test_kit::has) {
        return;
    }
    let Some(cloud) = Cloud::start() else { return };
    create_cluster(&cloud);
    let admin = Holder::user(&cloud, "admin", "--role admin");
    let expired = Holder::user(&cloud, "expired", "--role admin --expires 40s");
    let removed = Holder::user(&cloud, "removed", "--role admin");
    let former = Holder::machine(&cloud, "x");
    cloud.ok("rmachine rm -y x; rmachine cluster user rm prod removed");
    cloud.ok(
        "for path in .rmachine admin; do rmachine -s $path ssh-config a > config; ssh -F config a true; done",
    );
    let copy = Holder::storage_path(&cloud, "copy");

    let mut wrong = unlisted_ports(&cloud);
    wrong.extend(compare(&copy, Rights::Creator));
    wrong.extend(compare(&admin, Rights::Of(Role::Admin)));
    wrong.extend(compare(&Holder::user(&cloud, "deploy", "--role deploy"), Rights::Of(Role::Deploy)));
    wrong.extend(compare_teams(&cloud));
    wrong.extend(compare(&Holder::user(&cloud, "read", "--role read"), Rights::Of(Role::Read)));
    wrong.extend(compare(&Holder::machine(&cloud, "w"), Rights::Worker));
    cloud.eventually("rmachine cluster user ls prod | grep 'workstation *expired'");
    for ended in [&removed, &expired] {
        wrong.extend(compare(ended, Rights::None));
    }
    wrong.extend(compare(&former, Rights::RemovedMachine));
    wrong.extend(former.try_routes(Api::Fleet, 49153, &[STANDING], true));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    cloud.ok("rmachine cluster rotate -f prod --timeout 300");
    wrong.extend(compare(&copy, Rights::None));
    wrong.extend(compare(&admin, Rights::None));
    let worker = Holder::machine(&cloud, "w");
    // The router skips the second slash.
    wrong.extend(worker.try_routes(Api::Fleet, 49153, &[("GET", "/fleet/v1//join/tokens")], false));
    wrong.extend(worker.try_routes(Api::Fleet, 49153, &[LEAVE], true));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_recovery_from_a_manager_that_was_off_brings_no_user_back() {
    let Some(cloud) = Cloud::start() else { return };
    cloud.create_prod("a b c");
    cloud.ok("rmachine -s eve cluster login $(rmachine cluster user add prod eve --role admin)");
    cloud.ok("rmachine cluster cert issue prod db --prefix /db/ > /dev/null");
    cloud.eventually("rmachine -s eve ssh a true");
    cloud.ok("rmachine ssh a sudo systemctl stop fleet kv");
    cloud.eventually("rmachine cluster user rm prod eve");
    cloud.ok("rmachine cluster cert revoke prod db");
    cloud.ok("for host in b c; do rmachine ssh $host sudo systemctl stop kv; done");
    cloud.ok("rmachine ssh a sudo systemctl start kv fleet; rmachine -s eve ssh a true");
    cloud.ok("rmachine cluster recover -f prod --from a");
    cloud.prints("rmachine cluster cert ls prod", "revoked");
    cloud.prints("! rmachine -s eve cluster user ls prod", "user `eve` was removed");
    cloud.eventually("! rmachine -s eve ssh a true");
    cloud.eventually("rmachine cluster audit prod | grep 'recover from'");
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_recovery_that_loses_a_revocation_is_corrected_by_the_workstation_that_made_it() {
    let Some(cloud) = Cloud::start() else { return };
    cloud.create_prod("a");
    cloud.ok(
        "rmachine cluster cert issue prod db --prefix /db/ > /dev/null; rmachine cluster cert revoke prod db",
    );
    let revoked = "--prefix /_coreos.com/fleet/join/revoked/";
    // This leaves the store as a recovery from a manager that missed the revocation does.
    assert_eq!(cloud.ok(&format!("rmachine kvctl del {revoked}")), "1");
    cloud.prints("rmachine status --cluster prod", "had lost the revocation of `db`");
    assert_ne!(cloud.ok(&format!("rmachine kvctl get {revoked}")), "");
    a_renewal_replaces_the_secret(&cloud);
}

fn a_renewal_replaces_the_secret(cloud: &Cloud) {
    cloud.prints("! rmachine cluster cert renew prod db", "no swarm secret has a certificate of `db`");
    cloud.ok(&format!(
        "rmachine cluster cert issue prod app --prefix /app/ --days 7 > old.pem
         rmachine ssh a docker secret create store - < old.pem
         rmachine ssh a '{}'
         rmachine ssh a docker service create -d --no-resolve-image --name app --secret store --stop-grace-period 1s \
             box busybox sleep 1h",
        super::IMPORT_BUSYBOX
    ));
    let read = "rmachine ssh a 'docker exec $(docker ps -qf name=app) busybox cat /run/secrets/store'";
    cloud.eventually(&format!("{read} | cmp - old.pem"));
    cloud.prints("rmachine cluster cert renew prod app", "of `app` is revoked");
    cloud.ok(&format!("{read} > new.pem; grep -q 'PRIVATE KEY' new.pem; ! cmp -s new.pem old.pem"));
    assert_eq!(cloud.ok("rmachine ssh a docker secret ls | awk 'NR > 1 { print $2 }'"), "store");
    assert_eq!(
        cloud.ok("rmachine cluster cert ls prod | awk '$1 == \"app\" { print $NF }'"),
        "revoked\nvalid"
    );
}

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_restore_of_a_stopped_or_lost_store_keeps_a_certificate_revoked() {
    let Some(cloud) = Cloud::start() else { return };
    cloud.create_prod("a");
    cloud.ok("rmachine cluster cert issue prod db --prefix /db/ > /dev/null");
    cloud.ok("rmachine cluster backup prod backup.db");
    cloud.ok("rmachine cluster cert revoke prod db");
    cloud.ok("rmachine ssh a sudo systemctl stop fleet kv");
    cloud.ok("rmachine cluster restore -f prod backup.db");
    cloud.prints("rmachine cluster cert ls prod", "revoked");

    cloud.ok("rmachine rm -f a");
    let flags = format!("--amazonec2-ami {} --engine-opt cgroup-parent={}", cloud.image(), cloud.cgroup());
    cloud.ok(&format!("rmachine create -d amazonec2 {flags} --cluster prod b"));
    cloud.ok("rmachine cluster cert ls prod");
    assert_ne!(cloud.ok("rmachine kvctl get --prefix /_coreos.com/fleet/join/revoked/"), "");
    cloud.ok("rmachine cluster restore -f prod backup.db");
    cloud.prints("rmachine cluster cert ls prod", "revoked");
}

fn create_cluster(cloud: &Cloud) {
    super::kubernetes::add_tools(cloud);
    let group = cloud.ec2("CreateSecurityGroup&GroupName=open&GroupDescription=ours", "groupId").remove(0);
    cloud.ec2(&format!("AuthorizeSecurityGroupIngress&GroupId={group}&{FROM_WORKSTATION}"), "return");
    cloud.ok(&format!(
        "rmachine create -d amazonec2 --amazonec2-ami {} --amazonec2-security-group open --cluster prod \
         --kubernetes --kubernetes-dir ../kubernetes --managers 1 --timeout 600 a w x",
        cloud.image()
    ));
    // Create a secret, because workers may submit units as long as the cluster has none.
    cloud.eventually("rmachine ssh a 'echo a | docker secret create a -'");
    cloud.ok("rmachine ip a > manager; rmachine ip w > worker");
}

fn unlisted_ports(cloud: &Cloud) -> Vec<String> {
    let listeners = cloud.ok("for host in a w; do rmachine ssh $host ss -Hltn; done | awk '{print $4}'");
    assert!(listeners.contains(":2376"), "{listeners}");
    let is_unlisted = |listener: &&str| {
        let (address, port) = listener.rsplit_once(':').unwrap();
        let port: u16 = port.parse().unwrap();
        let is_listed = OTHER_PORTS.contains(&port) || ROWS.iter().any(|row| row.api.ports().contains(&port));
        !is_listed && address != "127.0.0.1"
    };
    listeners.lines().filter(is_unlisted).map(|listener| format!("{listener} has no row")).collect()
}

/// Tries the table's routes with this client's keys. Returns a line for each response that differs from what the table
/// specifies for a client with these `rights`.
fn compare(holder: &Holder<'_>, rights: Rights) -> Vec<String> {
    let mut wrong = Vec::new();
    for row in ROWS {
        let is_allowed = match rights {
            Rights::Of(role) => row.is_open_to(role),
            Rights::OfStack => row.is_open_to(Role::Deploy),
            Rights::Creator => row.is_open_to_creator,
            Rights::Worker => row.is_open_to_workers,
            Rights::RemovedMachine | Rights::None => false,
        };
        let mut routes: Vec<_> = row.routes().filter(|route| !is_allowed || *route != LEAVE).collect();
        if matches!(rights, Rights::OfStack) {
            routes.retain(|route| !teams::names_object(row, *route));
        }
        if matches!(rights, Rights::RemovedMachine) {
            routes.retain(|route| *route != STANDING);
        }
        if row.api == Api::Engine {
            routes.extend(ROWS.iter().filter(|it| it.api == Api::Docker).flat_map(Row::routes));
        }
        for port in row.api.ports() {
            wrong.extend(holder.try_routes(row.api, *port, &routes, is_allowed));
        }
    }
    wrong
}

/// Tries the table's routes with the credentials of two teams, each of which owns one stack. Only the routes that name
/// an object of a stack differ from those of the role `deploy`, and they are tried with the objects of both teams.
fn compare_teams(cloud: &Cloud) -> Vec<String> {
    const TEAMS: [&str; 2] = ["shop", "pay"];
    let holders = TEAMS.map(|team| Holder::user(cloud, team, &format!("--role deploy --stack {team}")));
    let objects = TEAMS.map(|team| teams::Objects::create(cloud, team));
    let mut wrong = Vec::new();
    for (team, holder) in TEAMS.into_iter().zip(&holders) {
        wrong.extend(compare(holder, Rights::OfStack));
        for objects in &objects {
            wrong.extend(objects.try_routes(cloud, team));
        }
    }
    wrong
}
