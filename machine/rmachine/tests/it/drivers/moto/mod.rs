//! Tests `amazonec2` against moto, a third-party mock of AWS. The hosts run a real sshd and our real daemons behind NAT
//! and security groups. Everything runs in private namespaces, with rmachine as an unprivileged user.

mod access;
mod apply;
mod backups;
mod claims;
mod computers;
mod creator;
mod database;
mod deploy;
mod drains;
mod first_apply;
mod guides;
mod hetzner;
mod images;
mod interruptions;
mod kubernetes;
mod moves;
mod owners;
mod real_account;
mod released;
mod rig;
mod rotation;
mod routine;
mod volumes;
mod workstations;

use rig::Cloud;

/// A user-data script that blocks until rmachine is waiting for it. The script then kills rmachine's ssh session, as a
/// restart of sshd would.
const USER_DATA: &str = r#"until test -e /run/waited-for; do sleep 0.1; done
kill $(ps -o pid= --ppid $(ps -o pid= --ppid $(cat /run/sshd.pid) | xargs | tr ' ' ,))
test -e /opt/rmachine || touch /run/was-first
mkdir /etc/docker; echo '{"labels":["from=host"]}' > /etc/docker/daemon.json"#;
const IMPORT_BUSYBOX: &str = "tar -C /usr -c bin/busybox | docker import - box";
const OFFICE: &str = "IpPermissions.1.IpProtocol=tcp&IpPermissions.1.FromPort=0&IpPermissions.1.ToPort=1024\
    &IpPermissions.1.IpRanges.1.CidrIp=198.51.100.0/24";

#[test]
#[ignore = "needs root and moto: `cargo xtask test` provides for it"]
fn a_cluster_on_ec2_works_and_is_closed_to_strangers() {
    let Some(cloud) = Cloud::start() else { return };
    let group = cloud.ec2("CreateSecurityGroup&GroupName=office&GroupDescription=ours", "groupId").remove(0);
    cloud.ec2(&format!("AuthorizeSecurityGroupIngress&GroupId={group}&{OFFICE}"), "return");
    std::fs::write(cloud.path("home/data"), USER_DATA).unwrap();
    let ami = cloud.image();
    let create = format!(
        "rmachine create -d amazonec2 --amazonec2-ami {ami} --amazonec2-security-group office --amazonec2-subnet-id= \
         --amazonec2-userdata data.gz --engine-opt cgroup-parent={}",
        cloud.cgroup()
    );
    for (kind, refusal) in [("t4g.small", "`t4g.small` instances are arm64"), ("t3.tiny", "no instance type")]
    {
        let output = cloud.ok(&format!(
            "! rmachine create -d amazonec2 --amazonec2-ami {ami} --amazonec2-instance-type {kind} x 2>&1"
        ));
        assert!(output.contains(refusal), "{output}");
    }
    let output = cloud.ok(&format!("gzip data; {create} --cluster prod a b 2>&1"));
    assert!(output.contains("region eu-central-1") && output.contains("went away"), "{output}");

    hosts_are_provisioned(&cloud);
    owners::a_member_is_refused_to_a_new_machine(&cloud);
    owners::a_server_key_opens_no_engine(&cloud);
    daemons_that_do_not_start_are_rolled_back(&cloud);
    an_overlay_carries_traffic(&cloud);
    let [a, b] = ["a", "b"].map(|name| cloud.ok(&format!("rmachine ip {name}")) + "/32");
    let sources = |port| cloud.sources("tag-key", "rmachine", port);
    assert_eq!(cloud.sources("group-name", "office", 0), ["198.51.100.0/24"]);
    assert_eq!((cloud.sources("group-name", "office", 2376), sources(22)), (vec![], vec![]));
    assert_eq!(sources(2376), ["0.0.0.0/0"; 2]);
    assert_eq!(sources(4789).concat().matches("/32").count(), 4);
    assert!(sources(4789).iter().chain(&sources(2380)).all(|source| [&a, &b].contains(&source)));

    another_account_removes_nothing(&cloud);

    // The workstation moves to another address.
    cloud.configure("ip address add 198.51.100.3 dev eth0; ip address del 198.51.100.2/32 dev eth0");
    cloud.ok("rmachine cluster leave b");
    assert_eq!((sources(4789), sources(49153)), (vec![a.clone()], vec!["198.51.100.3/32".into(), a]));

    a_new_address_is_followed(&cloud, "b");
    a_host_is_reached_by_name(&cloud);
    cloud.ok("rmachine rm -y a b");
    assert_eq!(cloud.ec2("DescribeInstances", "name"), ["terminated"; 2]);
    assert_eq!(cloud.ec2("DescribeSecurityGroups", "groupName"), ["default", "office"]);
}

fn daemons_that_do_not_start_are_rolled_back(cloud: &Cloud) {
    let output = cloud
        .ok("printf '#!/bin/sh\\nexit 1\\n' > broken; ! RMACHINE_HOSTBOX=broken rmachine upgrade -f a 2>&1");
    assert!(output.contains("runs its old daemons again"), "{output}");
    assert_eq!(cloud.ok("rmachine ssh a /opt/rmachine/bin/hostbox --list | grep -cx engined"), "1");
    cloud.eventually("rmachine status --cluster prod");
}

fn hosts_are_provisioned(cloud: &Cloud) {
    let facts =
        "ls /run/was-first; cat /etc/docker/daemon.json; sudo docker info --format {{.Name}}{{.Labels}}";
    let expected = "/run/was-first\n{\"labels\":[\"from=host\"]}\na[from=host provider=amazonec2]";
    assert_eq!(cloud.ok(&format!("rmachine ssh a '{facts}'")), expected);
    cloud.eventually("test \"$(rmachine ssh a 'docker node ls --format {{.Hostname}}' | xargs)\" = 'a b'");
}

fn an_overlay_carries_traffic(cloud: &Cloud) {
    cloud.eventually("rmachine ssh a docker network create -d overlay --attachable net");
    cloud.ok(&format!("rmachine ssh a '{IMPORT_BUSYBOX}'; rmachine ssh b '{IMPORT_BUSYBOX}'"));
    cloud.ok("rmachine ssh a docker run -d --stop-timeout 0 --name one --network net box busybox sleep 600");
    cloud.eventually("rmachine ssh b docker run --rm --network net box busybox ping -c 1 -w 5 one");
}

/// Checks that rmachine follows an instance to a new address, as after a scheduled nightly stop.
fn a_new_address_is_followed(cloud: &Cloud, name: &str) {
    let id = cloud.ok(&format!("rmachine inspect -f {{{{.Driver.ProviderId}}}} {name}"));
    for action in ["Stop", "Start"] {
        cloud.ec2(&format!("{action}Instances&InstanceId.1={id}"), "name");
    }
    let address = cloud.ec2(&format!("DescribeInstances&InstanceId.1={id}"), "ipAddress").remove(0);
    assert_eq!(
        cloud.ok(&format!("rmachine ip {name}; rmachine ssh {name} hostname")),
        format!("{address}\n{name}")
    );
    assert!(cloud.ok("rmachine ls").contains("its address has changed"));
    assert!(cloud.ok(&format!("rmachine env --shell sh {name}")).contains(&format!("tcp://{address}:2376")));
    assert!(!cloud.ok("rmachine ls").contains("its address has changed"));
}

/// Checks that `b` can be adopted again using a host name. The name is defined only in the workstation's `/etc/hosts`.
fn a_host_is_reached_by_name(cloud: &Cloud) {
    let hosts = cloud.path("hosts");
    std::fs::write(&hosts, format!("{} box.example\n", cloud.ok("rmachine ip b"))).unwrap();
    cloud.configure(&format!("mount --bind {} /etc/hosts", hosts.display()));
    cloud.ok("rmachine create -d generic --generic-ip-address box.example --generic-ssh-user ubuntu \
         --generic-ssh-key .rmachine/machines/b/id_ed25519 --generic-take-over box");
    assert!(cloud.ok("! rmachine provision b 2>&1").contains("was taken over"));
    assert_eq!(cloud.ok("rmachine url box; rmachine ssh box hostname"), "tcp://box.example:2376\nbox");
}

/// Checks that `rm` refuses the credentials of another account. That account's role is assumed once through a profile
/// and once through a web identity token.
fn another_account_removes_nothing(cloud: &Cloud) {
    let role = "arn:aws:iam::210987654321:role/other";
    let config = format!("[profile other]\nrole_arn = {role}\nsource_profile = default\n");
    std::fs::write(cloud.path("home/.aws/config"), config).unwrap();
    for variables in
        ["AWS_PROFILE=other".to_owned(), format!("AWS_ROLE_ARN={role} AWS_WEB_IDENTITY_TOKEN_FILE=token")]
    {
        let output = cloud.ok(&format!("echo a.b.c > token; ! {variables} rmachine rm -y b 2>&1"));
        assert!(
            output.contains("account 123456789012, but the credentials are those of account 2109"),
            "{output}"
        );
    }
}
