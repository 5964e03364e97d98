//! `hostos install` on a file.

use update_core::Slot;

use super::Machine;
use crate::install::{self, Install};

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
        let (device, release) = (path("disk"), path("source/2.0.0/vm"));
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
