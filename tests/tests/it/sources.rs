//! Tests that a machine started without our tools finds its config on a config drive or at a cloud's metadata service.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use system_tests::{Plain, Web, iso};

/// Starts the machine, and checks that it took its config from `source`. Returns its name, addresses and IPv6 routes.
fn took_its_config_from(machine: &Plain, source: &str) -> Result<String> {
    let mut running = machine.start()?;
    running.reached("ready")?;
    let report = running.report("ignition").unwrap_or_default();
    ensure!(report["detail"].as_str().is_some_and(|detail| detail.starts_with(source)), "{report}");
    let seen = running.ssh("cat /etc/from; hostname; ip -o address; ip -6 route")?;
    ensure!(seen.starts_with("here\n"), "{seen}");
    Ok(seen)
}

fn config(machine: &Plain) -> Result<String> {
    Ok(machine.open_config()?.file("/etc/from", 0o644, "here\n").text())
}

#[test]
fn a_config_drive_is_read_whether_vfat_or_iso9660() -> Result<()> {
    // The drive is laid out as Proxmox writes it. Its static address has a different prefix length than DHCP would
    // give.
    let machine = Plain::new()?;
    let dir = machine.path("drive");
    fs::create_dir_all(&dir)?;
    let user_data = "#cloud-config\nwrite_files:\n  - {path: /etc/from, content: \"here\\n\"}\n";
    fs::write(dir.join("user-data"), user_data)?;
    fs::write(dir.join("meta-data"), format!("local-hostname: vm100\npublic-keys:\n  - {}", machine.key()?))?;
    let subnet = "{type: static, address: 10.0.2.15, netmask: 255.255.0.0, gateway: 10.0.2.2}";
    let network = format!("version: 1\nconfig:\n  - {{type: physical, name: eth0, subnets: [{subnet}]}}\n");
    fs::write(dir.join("network-config"), network)?;
    let vfat = format!("if=none,id=config,driver=vvfat,label=cidata,read-only=on,dir={}", dir.display());
    let machine = machine.with(&["-drive", &vfat, "-device", "virtio-blk-pci,drive=config"]);
    let seen = took_its_config_from(&machine, "user-data on /dev/vd")?;
    ensure!(seen.contains("vm100") && seen.contains("10.0.2.15/16"), "{seen}");

    let machine = Plain::new()?;
    let image = machine.path("drive.iso");
    fs::write(&image, iso("config-2", &["openstack", "latest"], "user_data", config(&machine)?.as_bytes()))?;
    let cd = format!("if=none,id=config,format=raw,read-only=on,file={}", image.display());
    let machine = machine.with(&["-drive", &cd, "-device", "virtio-blk-pci,drive=config"]);
    took_its_config_from(&machine, "openstack/latest/user_data on /dev/vd").map(drop)
}

#[test]
fn a_cloud_hands_its_user_data_to_the_machine() -> Result<()> {
    let machine = Plain::new()?;
    let droplet = [("/metadata/v1/user-data".to_owned(), config(&machine)?)].into();
    let web = Web::serve(droplet)?;
    let machine = machine.in_cloud("DigitalOcean", &web)?;
    took_its_config_from(&machine, "user data of digitalocean")?;

    let machine = Plain::new()?;
    let instance = [
        ("/latest/api/token".to_owned(), "a-token".to_owned()),
        ("/latest/user-data".to_owned(), config(&machine)?),
    ];
    let web = Web::serve(instance.into())?;
    let machine = machine.in_cloud("Amazon EC2", &web)?;
    took_its_config_from(&machine, "user data of aws").map(drop)
}

#[test]
fn a_hetzner_server_takes_its_ipv6_address_from_the_metadata() -> Result<()> {
    let machine = Plain::new()?;
    let network = "version: 1\nconfig:\n- type: physical\n  mac_address: 52:54:00:12:34:56\n  subnets:\n  \
                   - {type: static, ipv6: true, address: 2001:db8::1/64, gateway: fe80::1}\n";
    let server = [
        ("/hetzner/v1/userdata".to_owned(), config(&machine)?),
        ("/hetzner/v1/metadata/network-config".to_owned(), network.to_owned()),
    ];
    let web = Web::serve(server.into())?;
    let seen = took_its_config_from(&machine.in_cloud("Hetzner", &web)?, "user data of hetzner")?;
    ensure!(seen.contains("2001:db8::1/64") && seen.contains("via fe80::1"), "{seen}");
    Ok(())
}

#[test]
fn an_openstack_instance_of_any_vendor_reads_its_network_data() -> Result<()> {
    let machine = Plain::new()?;
    let network = r#"{"links": [{"id": "a", "type": "ovs", "ethernet_mac_address": "52:54:00:12:34:56"}], "networks": [
        {"link": "a", "type": "ipv4_dhcp"},
        {"link": "a", "type": "ipv6", "ip_address": "2001:db8::1", "netmask": "ffff:ffff:ffff:ffff::"}]}"#;
    let instance = [
        ("/openstack/latest/user_data".to_owned(), config(&machine)?),
        ("/openstack/latest/meta_data.json".to_owned(), r#"{"hostname": "nova"}"#.to_owned()),
        ("/openstack/latest/network_data.json".to_owned(), network.to_owned()),
    ];
    let web = Web::serve(instance.into())?;
    let machine = machine.in_cloud("Red Hat,product=OpenStack Compute", &web)?;
    let seen = took_its_config_from(&machine, "user data of openstack")?;
    ensure!(seen.contains("nova") && seen.contains("2001:db8::1/64"), "{seen}");
    Ok(())
}

#[test]
fn a_silent_metadata_service_restarts_the_machine() -> Result<()> {
    let web = Web::serve([].into())?;
    let machine = Plain::new()?.in_cloud("Hetzner", &web)?;
    drop(web);
    let mut running = machine.start()?;
    running.ended(Duration::from_secs(300))?;
    let console = running.console();
    ensure!(console.contains("did not answer") && console.contains("Restarting system"), "{console}");
    Ok(())
}
