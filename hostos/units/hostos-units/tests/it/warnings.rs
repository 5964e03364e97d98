//! Tests that settings without effect are reported with file and line, in the journal and by `systemctl status`.

use std::fs;

use crate::world::World;

#[test]
fn lines_without_effect_are_named_once() {
    let cgroup = tempfile::tempdir().expect("temp dir");
    let world = World::with_directory(&cgroup.path().join("none"), &[]);
    world.write_unit(
        "a.service",
        "[Service]\r\nExecStart=/bin/sleep 1000\r\nFoo=1\r\nNice=100\r\nDevicePolicy=closed\r\nX-Own=1\r\n",
    );
    let drop_in = world.units.join("a.service.d");
    fs::create_dir_all(&drop_in).expect("a directory");
    // As PowerShell writes it.
    let text: Vec<u8> = "\u{feff}[Service]\r\nBar=1\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(drop_in.join("10.conf"), text).expect("a file");
    assert_eq!(world.systemctl(&["start", "a"]).0, 0);
    assert_eq!(world.systemctl(&["daemon-reload"]).0, 0);
    let file = world.units.join("a.service").display().to_string();
    let expected = [
        format!("{file}:3: Unknown key name 'Foo' in section 'Service', ignoring"),
        format!("{file}:5: DevicePolicy= in section 'Service' is not supported, ignoring"),
        format!("{}/10.conf:2: Unknown key name 'Bar' in section 'Service', ignoring", drop_in.display()),
        format!("{file}:4: could not read Nice=100, ignoring"),
    ];
    let log = world.log_of("a.service");
    let (code, status) = world.systemctl(&["status", "-n0", "a"]);
    assert_eq!(code, 0);
    for warning in &expected {
        assert_eq!(log.matches(warning).count(), 1, "{warning}\n{log}");
        assert!(status.contains(&format!("Warning: {warning}")), "{warning}\n{status}");
    }
    assert!(!log.contains("X-Own"), "{log}");
}

#[test]
fn a_unit_that_cannot_work_says_why() {
    let cgroup = tempfile::tempdir().expect("temp dir");
    let world = World::with_directory(&cgroup.path().join("none"), &[]);
    world.write_unit("srv-data.automount", "[Automount]\nWhere=/srv/data\n");
    world.write_unit("srv-x.swap", "[Swap]\nWhat=/srv/y\n");
    assert_ne!(world.systemctl(&["start", "srv-data.automount"]).0, 0);
    assert_ne!(world.systemctl(&["start", "srv-x.swap"]).0, 0);
    let log = world.log_of("srv-data.automount");
    assert!(log.contains("Automount units are not supported: enable srv-data.mount instead"), "{log}");
    let log = world.log_of("srv-x.swap");
    assert!(log.contains("The unit for /srv/y is srv-y.swap"), "{log}");
}

#[test]
fn a_unit_does_not_start_without_its_isolation_and_says_why() {
    let Some(world) = World::ours("isolation") else { return };
    world.write_unit("closed.slice", "[Slice]\nIPAddressDeny=any\n");
    let service =
        |keys: &str| format!("[Service]\nType=oneshot\nExecStart=/bin/true\nStandardOutput=null\n{keys}\n");
    let cases = [
        ("IPAddressDeny=any", "IPAddressDeny= in section 'Service' is not supported"),
        ("RootImage=/a.raw", "add an empty RootImage= in a drop-in"),
        ("Slice=closed-inner.slice", "closed.slice: IPAddressDeny="),
        ("NetworkNamespacePath=vpn", "not absolute: vpn"),
        ("NetworkNamespacePath=/no/vpn", "/no/vpn: No such file"),
        ("BindPaths=/no/source:/mnt", "/no/source does not exist"),
        ("BindPaths=/etc:/proc/no-place", "could not create /proc/no-place"),
        ("SupplementaryGroups=nosuch", "no group `nosuch`"),
        (
            "User=nobody\nStateDirectory=a a/b\nExecStartPre=/bin/sh -c 'cd %S/a; mv b c; ln -s c b'",
            "`b` is a link",
        ),
    ];
    for (number, (keys, reason)) in cases.into_iter().enumerate() {
        let name = format!("a{number}.service");
        world.write_unit(&name, &service(keys));
        assert_ne!(world.systemctl(&["start", &name]).0, 0, "{keys}");
        let log = world.log_of(&name);
        assert!(log.contains(reason) && !log.contains("ignoring"), "{keys}: {log}");
    }
    world.write_unit("reset.service", &service("IPAddressDeny=any\nIPAddressDeny="));
    world.write_unit("offline.service", &service("IPAddressDeny=any\nPrivateNetwork=yes"));
    assert_eq!(world.systemctl(&["start", "reset", "offline"]).0, 0);
    world.write_unit("reset.socket", "[Socket]\nListenStream=%t/a.sock\nPrivateNetwork=yes\n");
    assert_eq!(world.property("reset.socket", "LoadState"), "bad-setting");
}
