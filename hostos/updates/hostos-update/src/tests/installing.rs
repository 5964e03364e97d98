//! Tests of `hostos install`, `reset` and `erase`, with a file as the disk.

use boot_disk::device::Device;
use boot_disk::{BootDisk, MINIMUM_SIZE, Medium as _, Wipe};
use update_core::Slot;

use super::Machine;
use crate::install::{self, Install};
use crate::wipe::{self, Reset};

#[test]
fn data_is_overwritten_only_on_request_and_only_after_all_input_is_checked() {
    let machine = Machine::new();
    machine.publish("2.0.0");
    machine.publish_for_another_architecture("3.0.0");
    machine.write("/proc/cmdline", "initrd=x console=ttyS0 console=tty0 ignition.config.url=http://secret");
    machine.write("good.ign", r#"{"ignition":{"version":"3.3.0"}}"#);
    machine.write("bad.ign", "{");
    let path = |name: &str| Some(machine.host.path(name).display().to_string());
    let run = |release, config, wipe| {
        let ignition = Some(machine.host.path(config));
        install::run(
            &machine.host,
            Install { device: path("disk"), release: path(release), ignition, wipe, ..Install::default() },
        )
    };
    let installed = || machine.disk().verify(Slot::A).unwrap().id().version;
    for (release, config, wipe, message) in [
        ("source/2.0.0/vm", "good.ign", false, "holds data"),
        ("source/2.0.0/vm", "bad.ign", true, "bad.ign"),
        ("source/3.0.0/vm", "good.ign", true, "is built for riscv64"),
        ("2.0.0", "good.ign", true, "manifest.json.sig"),
    ] {
        let error = run(release, config, wipe).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
        assert_eq!(installed(), "1.0.0");
    }
    run("source/2.0.0/vm", "good.ign", true).unwrap();
    assert_eq!(installed(), "2.0.0");
    assert_eq!(machine.disk().state().unwrap().append, ["console=tty0"]);
}

#[test]
fn an_installed_disk_is_installed_again_once_for_each_request() {
    let machine = Machine::new();
    machine.publish("2.0.0");
    machine.write("good.ign", r#"{"ignition":{"version":"3.3.0"}}"#);
    let path = |name: &str| Some(machine.host.path(name).display().to_string());
    let installs = |unattended, line: &str| {
        let device = path("disk");
        let release = path("source/2.0.0/vm");
        let ignition = Some(machine.host.path("good.ign"));
        let args = Install { device, release, ignition, wipe: true, unattended, ..Install::default() };
        !install::install(&machine.host, &args, line).unwrap().contains("installed already")
    };
    for (unattended, line, expected) in [
        (true, "rmachine.install.wipe=1", false),
        (true, "rmachine.install.again=", false),
        (true, "rmachine.install.again=1", true),
        (true, "rmachine.install.again=1", false),
        (true, "", false),
        (true, "rmachine.install.again=june", true),
        // An installation by hand does not revive the last request.
        (false, "", true),
        (true, "rmachine.install.again=june", false),
    ] {
        assert_eq!(installs(unattended, line), expected, "{line}");
    }
    assert_eq!(machine.disk().verify(Slot::A).unwrap().id().version, "2.0.0");
    assert_eq!(machine.disk().state().unwrap().append, [""; 0]);
}

#[test]
fn kernel_arguments_are_added_once_and_deleted_only_if_they_exist() {
    let machine = with_host_key_and_config();
    machine.publish("2.0.0");
    let path = |name: &str| Some(machine.host.path(name).display().to_string());
    let run = |deleted: &[&str]| {
        let args = Install {
            device: path("disk"),
            release: path("source/2.0.0/vm"),
            ignition: Some(machine.host.path("good.ign")),
            wipe: true,
            append_karg: vec!["console=ttyS1".into()],
            delete_karg: deleted.iter().map(|it| (*it).to_owned()).collect(),
            ..Install::default()
        };
        install::install(&machine.host, &args, "console=ttyS1 kept dropped")
    };
    assert!(run(&["typo"]).unwrap_err().to_string().contains("no kernel argument `typo`"));
    assert_eq!(machine.disk().verify(Slot::A).unwrap().id().version, "1.0.0");
    run(&["console=ttyS0", "dropped"]).unwrap();
    let state = machine.disk().state().unwrap();
    assert_eq!(state.append, ["kept", "console=ttyS1"]);
    assert_eq!(state.remove, ["console=ttyS0"]);
}

#[test]
fn the_installed_system_has_the_network_and_the_deletions_of_its_medium() {
    let machine = with_host_key_and_config();
    machine.publish("2.0.0");
    let path = |name: &str| Some(machine.host.path(name).display().to_string());
    let network = ["bond=bond0:eth0,eth1:mode=802.3ad,lacp_rate=fast", "vlan=bond0.20:bond0"];
    let line = format!("{} rmachine.install.without=console=ttyS0 rmachine.installer=1", network.join(" "));
    for repeated in [vec![], vec!["console=ttyS0".to_owned()]] {
        let args = Install {
            device: path("disk"),
            release: path("source/2.0.0/vm"),
            ignition: Some(machine.host.path("good.ign")),
            wipe: true,
            delete_karg: repeated,
            ..Install::default()
        };
        install::install(&machine.host, &args, &line).unwrap();
        let state = machine.disk().state().unwrap();
        assert_eq!(state.append, network);
        assert_eq!(state.remove, ["console=ttyS0"]);
    }
}

fn with_host_key_and_config() -> Machine {
    let machine = Machine::new();
    machine.write("/etc/ssh/ssh_host_ed25519_key", "HOSTKEY");
    machine.write("good.ign", r#"{"ignition":{"version":"3.3.0"}}"#);
    machine
}

fn config_of(disk: &BootDisk<Device>) -> String {
    let config = disk.config().unwrap().unwrap();
    config_file::parse(&config, "config".as_ref(), None).unwrap();
    String::from_utf8(config).unwrap()
}

#[test]
fn only_the_installer_passes_its_host_key_on() {
    let machine = with_host_key_and_config();
    machine.publish("2.0.0");
    let path = |name: &str| Some(machine.host.path(name).display().to_string());
    let ignition = Some(machine.host.path("good.ign"));
    let args = Install {
        device: path("disk"),
        release: path("source/2.0.0/vm"),
        ignition,
        wipe: true,
        ..Install::default()
    };
    for (line, expected) in [("", false), ("rmachine.installer=1 rmachine.install.medium=X", true)] {
        install::install(&machine.host, &args, line).unwrap();
        assert_eq!(config_of(&machine.disk()).contains("HOSTKEY"), expected);
        assert_eq!(machine.disk().state().unwrap().append, [""; 0]);
    }
}

#[test]
fn a_boot_disk_is_the_source_of_another() {
    let machine = with_host_key_and_config();
    let target = machine.host.path("target");
    std::fs::File::create(&target).unwrap().set_len(MINIMUM_SIZE).unwrap();
    let ignition = Some(machine.host.path("good.ign"));
    install::run(
        &machine.host,
        Install { device: Some(target.display().to_string()), ignition, ..Install::default() },
    )
    .unwrap();
    let copy = BootDisk::open(Device::open(&target).unwrap()).unwrap();
    assert_eq!(copy.verify(Slot::A).unwrap().id().version, "1.0.0");
    let [original, copy] = [machine.disk(), copy].map(BootDisk::into_medium);
    for (length, offset) in [(512, 0), (1 << 20, 1 << 20)] {
        assert!(copy.read_at(length, offset).unwrap() == original.read_at(length, offset).unwrap());
    }
}

#[test]
fn a_wipe_is_requested_only_with_consent_and_a_valid_config() {
    let machine = with_host_key_and_config();
    machine.write("bad.ign", "{");
    machine.write("key.ign", "#cloud-config\nssh_authorized_keys: [ssh-ed25519 AAAA]");
    let request = |config, yes, without_login| {
        wipe::reset(&machine.host, &Reset { ignition: machine.host.path(config), yes, without_login })
    };
    let reset = |config, yes| request(config, yes, true);
    assert!(request("good.ign", true, false).unwrap_err().to_string().contains("lock you out"));
    assert!(reset("good.ign", false).is_err() && reset("bad.ign", true).is_err());
    assert!(wipe::erase(&machine.host, false).is_err());
    assert_eq!(machine.disk().requested_wipe().unwrap(), None);
    reset("good.ign", true).unwrap();
    request("key.ign", true, false).unwrap();
    assert_eq!(machine.disk().requested_wipe().unwrap(), Some(Wipe::Reset));
    assert!(config_of(&machine.disk()).contains("HOSTKEY"));

    // After a power cut in the middle of an erasure, the disk boots and resumes the erasure.
    wipe::erase(&machine.host, true).unwrap();
    machine.disk().erase_data(|_| {}).unwrap();
    machine.disk().verify(Slot::A).unwrap();
    assert_eq!(machine.disk().requested_wipe().unwrap(), Some(Wipe::Erase));
    assert_eq!(machine.disk().config().unwrap(), None);
}
