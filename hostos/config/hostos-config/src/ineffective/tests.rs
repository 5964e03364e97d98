//! Tests which parts of a config are reported as having no effect.

use std::io::Write as _;

use base64::Engine as _;
use serde_json::{Value, json};

use super::*;

fn warnings(mut config: Value) -> Vec<String> {
    config["ignition"] = json!({ "version": "3.4.0" });
    let (config, _) = crate::parse(config.to_string().as_bytes(), "c").expect("it is valid");
    ineffective(&config, "c").iter().map(ToString::to_string).collect()
}

fn of_file(path: &str) -> Vec<String> {
    warnings(json!({ "storage": { "files": [{ "path": path }] } }))
}

#[test]
fn well_known_files_without_effect_are_named() {
    for path in [
        "/var/lib/iptables/rules-save",
        "/etc/sysconfig/iptables",
        "/etc/NetworkManager/system-connections/a.nmconnection",
        "/etc/containers/systemd/web.container",
        "/etc/systemd/zram-generator.conf",
        "/etc/vconsole.conf",
        "/etc/ssh/sshd_config.d/10-access",
        "/etc/sudoers.d/ops.conf",
    ] {
        assert!(
            matches!(&of_file(path)[..], [only] if only.contains(path) && only.contains("no effect")),
            "{path}"
        );
    }
    for path in [
        "/etc/ssh/sshd_config.d/10.conf",
        "/etc/ssh/ssh_host_ed25519_key",
        "/etc/sudoers.d/ops",
        "/etc/tmpfiles.d/a.conf",
        "/etc/systemd/network/a.network",
        "/etc/systemd/network/10-bond.netdev",
        "/etc/systemd/system/docker.service.d/a.conf",
        "/etc/systemd/system/service.d/a.conf",
        "/opt/app/config",
    ] {
        assert_eq!(of_file(path), [""; 0]);
    }
}

#[test]
fn a_file_that_a_unit_of_the_config_reads_is_in_effect() {
    let unit =
        json!({ "name": "a.service", "contents": "[Service]\nExecStart=/opt/bin/nft -f /etc/nftables.conf" });
    let config =
        json!({ "storage": { "files": [{ "path": "/etc/nftables.conf" }] }, "systemd": { "units": [unit] } });
    assert_eq!(warnings(config), [""; 0]);
}

#[test]
fn units_that_do_not_exist_and_passwords_are_named() {
    let found = warnings(json!({
        "systemd": { "units": [
            { "name": "nftables.service", "enabled": true },
            { "name": "docker.service", "enabled": true },
            { "name": "web@.service", "contents": "[Service]\nExecStart=/bin/true" },
            { "name": "web@1.service", "enabled": true },
            { "name": "locksmithd.service", "mask": true },
            { "name": "wbe.service", "dropins": [{ "name": "a.conf" }] },
        ] },
        "passwd": { "users": [{ "name": "a", "passwordHash": "*" }, { "name": "b", "passwordHash": "$1$secret" },
            { "name": "c", "passwordHash": "$6$salt$hash" }] },
    }));
    let places: Vec<_> = found.iter().filter_map(|warning| warning.split("(at $.").nth(1)).collect();
    assert_eq!(places, ["systemd.units.0)", "systemd.units.5)", "passwd.users.1.passwordHash)"]);
    assert!(!found.concat().contains("secret"));
}

#[test]
fn lines_are_checked_also_in_what_butane_has_compressed() {
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(b"AllowUsers core\nX11Forwarding yes\n").unwrap();
    let data = base64::engine::general_purpose::STANDARD.encode(packed.finish().unwrap());
    let contents = json!({ "compression": "gzip", "source": format!("data:;base64,{data}") });
    assert_eq!(
        warnings(
            json!({ "storage": { "files": [{ "path": "/etc/ssh/sshd_config", "contents": contents }] } })
        ),
        ["c: /etc/ssh/sshd_config:2: `X11Forwarding yes` has no effect (at $.storage.files.0)"]
    );
}

#[test]
fn firewall_rules_and_netdevs_are_read() {
    let file = |path: &str, text: &str| File::inline(path, 0o644, text);
    let mut config = Config::default();
    config.storage.files.push(file("/var/lib/iptables/rules-save", "*filter\n-A INPUT -j TARPIT\nCOMMIT\n"));
    config.storage.files.push(file("/etc/systemd/network/wg0.netdev", "[NetDev]\nKind=wireguard\n"));
    let found = format!("{:?}", ineffective(&config, "c"));
    assert!(
        found.contains("enables iptables-restore.service") && found.contains("Kind=wireguard"),
        "{found}"
    );
    assert_eq!(crate::validate(&config), []);
    let unit = Unit { name: "iptables-restore.service".into(), enabled: Some(true), ..Unit::default() };
    config.systemd.units.push(unit);
    let found = ineffective(&config, "c");
    assert!(found.len() == 2 && found[1].message.contains("open to IPv6"), "{found:?}");
    let mut both = config.clone();
    both.storage.files.push(file("/var/lib/ip6tables/rules-save", "*filter\nCOMMIT\n"));
    assert!(!format!("{:?}", ineffective(&both, "c")).contains("open to"));
    let found = crate::validate(&config);
    assert!(found[0].is_error() && found[0].message.contains("rules-save:2: `TARPIT`"), "{found:?}");
}

#[test]
fn merged_configs_count() {
    let mut child = Config::default();
    child.storage.files.push(File::inline("/etc/crontab", 0o644, ""));
    child.storage.files.push(File::inline("/etc/systemd/system/a.service", 0o644, "[Service]"));
    for (resource, count) in
        [(Resource::inline(child.to_json()), 1), (Resource::url("https://example.com/a"), 0)]
    {
        let mut parent = Config::default();
        parent.systemd.units.push(Unit { name: "a.service".into(), enabled: Some(true), ..Unit::default() });
        parent.ignition.config.merge.push(resource);
        let found = ineffective(&parent, "c");
        assert!(found.len() == count && found.iter().all(|it| it.message.contains("crontab")), "{found:?}");
    }
}

#[test]
fn what_cannot_run_is_named() {
    let of_unit = |line: &str| {
        let section = if line.starts_with("Exec") { "Service" } else { "Unit" };
        let contents = format!("[Service]\nType=oneshot\nExecStart=/bin/true\n[{section}]\n{line}");
        warnings(json!({ "systemd": { "units": [{ "name": "a.service", "contents": contents }] } })).concat()
    };
    for (line, message) in [
        ("ExecStart=/bin/podman run a", "cannot run /bin/podman: the machine has no Podman"),
        ("ExecStartPre=rpm-ostree install a", "cannot run rpm-ostree"),
        ("ExecStop=/bin/sh -ec 'exec /usr/bin/rsync a b'", "cannot run /usr/bin/rsync"),
        ("Requires=docker.service containerd.service", "requires containerd.service"),
    ] {
        assert!(of_unit(line).contains(message), "{line}: {}", of_unit(line));
    }
    for line in
        ["ExecStart=-/bin/podman", "ExecStart=/opt/bin/podman", "ExecStart=app", "Wants=containerd.service"]
    {
        assert_eq!(of_unit(line), "");
    }
    let oem = json!({ "device": "/dev/disk/by-label/OEM", "format": "ext4", "label": "OEM" });
    assert!(warnings(json!({ "storage": { "filesystems": [oem] } }))[0].contains("no machine has"));
}

#[test]
fn the_table_has_every_unit_of_the_image() {
    let directory = "../../../images/rootfs/usr/lib/systemd/system";
    let entries = std::fs::read_dir(directory).unwrap().flatten().filter(|entry| entry.path().is_file());
    for name in entries.map(|entry| entry.file_name().into_string().unwrap()) {
        assert!(is_listed(table::UNITS, &name), "{name}");
    }
}
