//! The built-in clouds: machines of ours and of docker-machine, credentials, and `gc`.

use machine_testbed::{DigitalOceanMock, Ec2Mock, Fault, HetznerMock, Host, Mock, ProxmoxMock, SECRET};
use serde_json::json;

use super::Home;

#[test]
fn an_instance_is_used_and_removed_also_from_docker_machines_record() {
    let (home, mock) = (Home::new(), Mock::<Ec2Mock>::start());
    home.ok(&format!(
        "create -d amazonec2 {} --amazonec2-security-group docker-machine web",
        mock.flags().join(" ")
    ));
    let first_address = home.ok("ip web");
    home.exercise("web");
    let (record, key) =
        (home.read_json("web/config.json"), mock.world().service.last_launch["KeyName"].clone());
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
    let (mut home, mock) = (Home::new(), Mock::<HetznerMock>::start());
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
    let (home, mock) = (Home::new(), Mock::<DigitalOceanMock>::start());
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
}

#[test]
fn a_proxmox_machine_boots_our_disk_image() {
    let (home, (mock, fingerprint)) = (Home::new(), Mock::<ProxmoxMock>::start_with_tls());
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
fn aws_credentials_come_from_a_profile_or_a_role() {
    let (mut home, mock) = (Home::new(), Mock::<Ec2Mock>::start());
    let list = format!("gc -d amazonec2 --amazonec2-endpoint {}", mock.url);
    home.fails(&list, 3, "there are no credentials for AWS");
    std::fs::create_dir(home.path(".aws")).unwrap();
    let file = format!("\u{feff}[ci]\r\naws_access_key_id = AKID\r\naws_secret_access_key = {SECRET}\r\n");
    std::fs::write(home.path(".aws/credentials"), file).unwrap();
    home.ok(&format!("{list} --amazonec2-profile ci"));
    home.variables = vec![
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", mock.url.clone()),
        ("AWS_EC2_METADATA_DISABLED", "false".into()),
    ];
    home.ok(&list);
    home.fails(&format!("{list} --amazonec2-profile other"), 3, "no keys for the profile `other`");
}

#[test]
fn gc_removes_only_what_this_store_has_lost() {
    let (home, colleague, mock) = (Home::new(), Home::new(), Mock::<HetznerMock>::start());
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
    let (home, key) = (Home::new(), machine_ssh::KeyPair::generate("test").unwrap());
    std::fs::write(home.path("key"), &key.private).unwrap();
    let (host, port) = (Host::start("root", &key.public), Host::SSH_PORT);
    let flags =
        format!("--generic-ip-address {} --generic-ssh-port {port} --generic-ssh-key key", host.address);
    assert_eq!(home.ok(&format!("driver check generic {flags}")), "driver generic passed");
    home.ok(&format!("create -d generic {flags} web"));
}
