//! Tests the built-in cloud drivers with machines created by rmachine and by docker-machine, including credentials and
//! `gc`.

use std::net::{Shutdown, TcpListener, TcpStream};

use machine_testbed::{DigitalOceanMock, Ec2Mock, Fault, HetznerMock, Host, Mock, ProxmoxMock, SECRET};
use serde_json::json;

use super::Home;

#[test]
fn an_instance_is_used_and_removed_also_from_docker_machines_record() {
    let home = Home::new();
    let mock = Mock::<Ec2Mock>::start();
    home.ok(&format!(
        "create -d amazonec2 {} --amazonec2-security-group docker-machine web",
        mock.flags().join(" ")
    ));
    let first_address = home.ok("ip web");
    home.exercise("web");
    let record = home.read_json("web/config.json");
    let key = mock.world().service.last_launch["KeyName"].clone();
    assert_ne!(record["Driver"]["IPAddress"], first_address);
    let driver = json!({
        "InstanceId": record["Driver"]["ProviderId"], "KeyName": key, "ExistingKey": false, "Region": "us-east-1",
        "AccessKey": "AKID", "SecretKey": SECRET, "SessionToken": "", "Endpoint": mock.url, "Tags": "",
    });
    home.downgrade("web", driver);
    home.ok("start web");
    assert_eq!(home.ok("ls -f {{.State}},{{.DockerVersion}}"), "Running,v20.10.99");
    assert_eq!(home.ok("ssh web uname -sm"), "Linux x86_64");
    home.ok("rm -y web");
    assert_eq!(mock.resources(), ["security-group"]);
}

#[test]
fn a_server_of_the_hetzner_plugin_is_removed_by_its_ids() {
    let mut home = Home::new();
    let mock = Mock::<HetznerMock>::start();
    home.variables.push(("HCLOUD_ENDPOINT", format!("{}/v1", mock.url)));
    home.ok(&format!("create -d hetzner {} web", mock.flags().join(" ")));
    home.downgrade(
        "web",
        json!({ "AccessToken": SECRET, "KeyID": 1, "IsExistingKey": false, "ServerID": 2 }),
    );
    home.ok("config web");
    home.ok("rm -y web");
    assert_eq!(mock.resources(), [""; 0]);
}

#[test]
fn droplets_boot_our_image_or_a_distribution() {
    let home = Home::new();
    let mock = Mock::<DigitalOceanMock>::start();
    let driver = format!("-d digitalocean {}", mock.flags().join(" "));
    home.ok(&format!("create {driver} --digitalocean-image https://releases.example/hostos.qcow2.gz web"));
    home.ok(&format!("create {driver} lost"));
    assert_eq!(home.ok("ls -f {{.DockerVersion}}"), "v20.10.99\nv20.10.99");
    assert_eq!(home.ok("inspect -f {{.Driver.DropletID}},{{.Driver.SSHUser}} web"), "3,core");
    std::fs::remove_dir_all(home.machine("lost")).unwrap();
    assert!(home.ok(&format!("gc {driver} -y")).starts_with("droplet lost ("));
    home.exercise("web");
    home.ok("rm -y web");
    assert_eq!(mock.resources(), [""; 0]);
    assert!(home.ok(&format!("gc {driver} -y")).starts_with("image hostos-nyc3-"));
    assert!(mock.world().service.images.is_empty());
}

#[test]
fn instances_boot_one_uploaded_image_which_gc_removes_after_the_last() {
    let mut home = Home::new();
    let mock = Mock::<Ec2Mock>::start();
    let release = boot_disk::testing::release(&home.path("image"), "1.0.0").unwrap();
    home.variables.push(("RMACHINE_IMAGE", release.dir().display().to_string()));
    let driver = format!("-d amazonec2 {}", mock.flags().join(" "));
    home.ok(&format!("create {driver} --hostos a b"));
    assert_eq!(home.ok("ls -f {{.DockerVersion}}"), "v20.10.99\nv20.10.99");
    home.ok("rm -y a");
    assert_eq!(home.ok(&format!("gc {driver} -y")), "");
    home.ok("rm -y b");
    assert_eq!(mock.resources(), ["snapshot", "image"]);
    home.ok(&format!("gc {driver} -y"));
    assert_eq!(mock.resources(), [""; 0]);
}

#[test]
fn user_data_holds_no_key_that_lasts() {
    let home = Home::new();
    let mock = Mock::<DigitalOceanMock>::start();
    let driver = format!("-d digitalocean {}", mock.flags().join(" "));
    home.ok(&format!("create {driver} --digitalocean-image https://releases.example/hostos.qcow2.gz web"));
    let config: serde_json::Value = serde_json::from_str(&mock.world().service.user_data).unwrap();
    let sent = |path: &str| {
        let file =
            config["storage"]["files"].as_array().unwrap().iter().find(|file| file["path"] == path).unwrap();
        String::from_utf8(
            hostos_config::data_url::decode(file["contents"]["source"].as_str().unwrap()).unwrap(),
        )
        .unwrap()
    };
    let stored = |name: &str| std::fs::read_to_string(home.machine("web").join(name)).unwrap();
    assert_ne!(sent("/etc/ssh/ssh_host_ed25519_key"), stored("ssh_host_ed25519_key"));
    assert_ne!(sent("/etc/docker/server-key.pem"), stored("server-key.pem"));
    let certificate =
        machine_pki::Certificate::read(&sent("/etc/docker/server.pem"), &stored("ca.pem")).unwrap();
    assert!(!certificate.signed_by_authority);
    assert_eq!(home.ok("ssh web uname -sm"), "Linux x86_64");
}

#[test]
fn a_proxmox_machine_boots_our_disk_image() {
    let home = Home::new();
    let (mock, fingerprint) = Mock::<ProxmoxMock>::start_with_tls();
    let release = boot_disk::testing::release(&home.path("image"), "1.0.0").unwrap();
    let flags = format!("{} --proxmox-fingerprint {fingerprint}", mock.flags().join(" "));
    home.ok(&format!(
        "create -d proxmox {flags} --proxmox-image {} --memory 2G web",
        release.dir().display()
    ));
    assert_eq!(home.ok("ssh web uname -sm"), "Linux x86_64");
    home.exercise("web");
    home.ok("rm -y web");
    assert_eq!(mock.resources(), [""; 0]);
}

#[test]
fn a_proxmox_machine_with_dhcp_is_found_by_its_guest_agent() {
    let home = Home::new();
    let mock = Mock::<ProxmoxMock>::start();
    let mut flags = mock.flags();
    flags.retain(|flag| !flag.starts_with("--proxmox-address"));
    let create = format!("create -d proxmox {} web --proxmox-image", flags.join(" "));
    let old = boot_disk::testing::release(&home.path("old"), "1.0.0").unwrap();
    home.fails(&format!("{create} {}", old.dir().display()), 3, "has no guest agent");

    let new = boot_disk::testing::release(&home.path("new"), "2.0.0").unwrap();
    let mut manifest = new.manifest().clone();
    manifest.features.push(boot_disk::GUEST_AGENT_FEATURE.to_owned());
    std::fs::write(new.dir().join("manifest.json"), serde_json::to_vec(&manifest).unwrap()).unwrap();
    let create = format!("{create} {}", new.dir().display());
    home.fails(&format!("{create} --proxmox-gateway 127.0.0.1"), 1, "requires --proxmox-address");
    mock.world().service.refuses_agent = true;
    home.fails(&create, 1, "VM.GuestAgent.Audit");
    assert_eq!(mock.resources(), [""; 0]);

    mock.world().service.refuses_agent = false;
    // When the program runs as `docker-machine`, it prints its progress on stdout.
    assert!(home.ok(&create).contains("the server runs at 127."));
    home.exercise("web");
    home.ok("start web");
    mock.world().service.refuses_agent = true;
    assert_eq!(home.ok("status web"), "Running");
    home.ok("kill web");
    assert_eq!(home.ok("rm -y web"), "Successfully removed web");
    assert_eq!(mock.resources(), [""; 0]);
}

#[test]
fn droplets_with_gpus_are_found_and_the_users_key_stays() {
    let home = Home::new();
    let mock = Mock::<DigitalOceanMock>::start();
    let driver = format!("-d digitalocean {} --digitalocean-size gpu-h100x1-80gb", mock.flags().join(" "));
    home.fails(
        &format!("create {driver} --digitalocean-image 4711 --digitalocean-ipv6 a"),
        1,
        "for custom images",
    );
    home.ok(&format!("create {driver} --digitalocean-userdata= lost"));
    let public = crate::read(&home.machine("lost/id_ed25519.pub"));
    std::fs::rename(home.machine("lost/id_ed25519"), home.path("key")).unwrap();
    let fingerprint = machine_driver_digitalocean::fingerprint(&public).unwrap();
    let key = "--digitalocean-ssh-key-path key --digitalocean-ssh-key-fingerprint";
    home.fails(&format!("create {driver} {key} 00:11 web"), 3, "no ssh key with the fingerprint");
    home.ok(&format!("create {driver} {key} {fingerprint} web"));
    home.ok("rm -y web");
    assert_eq!(mock.resources(), ["droplet", "key"]);
    std::fs::remove_dir_all(home.machine("lost")).unwrap();
    assert!(home.ok(&format!("gc {driver} -y")).starts_with("droplet lost ("));
    assert_eq!(mock.resources(), [""; 0]);
    assert!(mock.world().service.tags.iter().all(|tag| tag.starts_with("rmachine-store-")));
}

#[test]
fn gc_removes_only_what_this_store_has_lost() {
    let home = Home::new();
    let colleague = Home::new();
    let mock = Mock::<HetznerMock>::start();
    let driver = format!("-d hetzner {}", mock.flags().join(" "));
    home.ok(&format!("create {driver} used lost forced"));
    colleague.ok(&format!("create {driver} theirs"));
    mock.world().fault = Some((Fault::Abort, 0));
    home.fails("rm -y forced", 1, "Forbidden (403)");
    home.ok("rm -f forced");
    home.fails("gc -y", 1, "`forced` is not removed");
    mock.world().fault = None;
    home.ok("gc -y");
    assert_eq!((home.ok("gc -n").as_str(), mock.resources().len()), ("", 6));

    std::fs::write(home.machine("lost/config.json"), "{").unwrap();
    home.fails(&format!("gc {driver} -y"), 1, "cannot determine which resources are in use");
    std::fs::remove_dir_all(home.machine("lost")).unwrap();
    assert!(home.ok(&format!("gc {driver}")).starts_with("server lost ("));
    assert!(home.ok(&format!("gc {driver} --all-stores --dry-run -y")).contains("server theirs ("));
    assert_eq!(mock.resources().len(), 6, "neither was confirmed");
    home.ok(&format!("gc {driver} -y"));
    assert_eq!(mock.resources().len(), 4);
    home.ok("config used");
    colleague.ok("config theirs");
}

#[test]
fn a_machine_that_cannot_be_a_member_is_refused() {
    let home = Home::new();
    home.fails("create -d none --url tcp://127.0.0.1:1 --cluster c a", 3, "cannot be in a cluster");
    assert_eq!(home.ok("ls -q") + &home.ok("cluster ls -q"), "");
}

#[test]
fn the_generic_driver_passes_the_conformance_suite() {
    let home = Home::new();
    let key = machine_ssh::KeyPair::generate("test").unwrap();
    std::fs::write(home.path("key"), &key.private).unwrap();
    let host = Host::start("root", &key.public);
    let port = Host::SSH_PORT;
    let flags =
        format!("--generic-ip-address {} --generic-ssh-port {port} --generic-ssh-key key", host.address);
    assert_eq!(home.ok(&format!("driver check generic {flags}")), "driver generic passed");
    home.ok(&format!("create -d generic {flags} web"));
    assert!(
        host.file("/etc/docker/rmachine.json").is_some() && host.file("/etc/docker/daemon.json").is_none()
    );
}

#[test]
fn an_existing_host_may_drop_the_first_login() {
    let home = Home::new();
    let key = machine_ssh::KeyPair::generate("test").unwrap();
    std::fs::write(home.path("key"), &key.private).unwrap();
    let host = Host::start("root", &key.public);
    let address = host.address;
    let listener = TcpListener::bind((address, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        // Drop two connections: the first only checks the port, and the second is the first login.
        for client in listener.incoming().flatten().skip(2) {
            let server = TcpStream::connect((address, Host::SSH_PORT)).unwrap();
            let replies = (server.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut from, mut to) in [(client, server), replies] {
                std::thread::spawn(move || {
                    std::io::copy(&mut from, &mut to).and(to.shutdown(Shutdown::Write))
                });
            }
        }
    });
    home.ok(&format!(
        "create -d generic --generic-ip-address {address} --generic-ssh-port {port} --generic-ssh-key key web"
    ));
    assert!(host.file("/etc/docker/rmachine.json").is_some());
}

/// The ELF header of a program for arm64.
const ARM_PROGRAM: &[u8] = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\xb7\0";

#[test]
fn an_arm_server_gets_its_own_image_and_refuses_another_architecture() {
    let home = Home::new();
    let ec2 = Mock::<Ec2Mock>::start();
    let hetzner = Mock::<HetznerMock>::start();
    std::fs::write(home.path("hostbox-arm64"), ARM_PROGRAM).unwrap();
    let graviton =
        format!("create -d amazonec2 {} --amazonec2-instance-type t4g.small", ec2.flags().join(" "));
    let cax = format!("create -d hetzner {} --hetzner-server-type cax11", hetzner.flags().join(" "));
    for create in [&graviton, &cax] {
        home.fails(&format!("{create} --arch amd64 web"), 3, "are arm64, not amd64");
    }
    assert_eq!([ec2.resources(), hetzner.resources()].concat(), [""; 0]);
    home.ok(&format!("{graviton} --arch arm64 a"));
    home.ok(&format!("{cax} b"));
    ec2.world().service.hide_types();
    home.ok(&format!("{graviton} c"));
    for name in ["a", "b", "c"] {
        assert_eq!(home.ok(&format!("ssh {name} uname -sm")), "Linux aarch64");
        assert_eq!(home.read_json(&format!("{name}/config.json"))["Driver"]["Arch"], "arm64");
    }
}

#[test]
fn an_existing_host_gets_the_daemons_of_its_architecture() {
    let home = Home::new();
    let key = machine_ssh::KeyPair::generate("test").unwrap();
    std::fs::write(home.path("key"), &key.private).unwrap();
    let host = Host::start("root", &key.public).on_arm(true);
    let port = Host::SSH_PORT;
    let create = format!(
        "create -d generic --generic-ip-address {} --generic-ssh-port {port} --generic-ssh-key key",
        host.address
    );
    let installed = || host.file("/opt/rmachine/bin/hostbox");
    home.fails(&format!("{create} web"), 3, "hostbox-arm64");
    std::fs::write(home.path("hostbox-arm64"), ARM_PROGRAM).unwrap();
    home.fails(&format!("{create} --arch amd64 web"), 3, "the host is arm64, not amd64");
    assert_eq!(installed(), None);
    home.ok(&format!("{create} web"));
    assert_eq!(installed().as_deref(), Some(ARM_PROGRAM));
    home.ok("provision web");
    let newer = [ARM_PROGRAM, b"newer"].concat();
    std::fs::write(home.path("hostbox-arm64"), &newer).unwrap();
    home.ok("upgrade web");
    assert_eq!(installed(), Some(newer));
    assert_eq!(home.read_json("web/config.json")["Driver"]["Arch"], "arm64");
}
