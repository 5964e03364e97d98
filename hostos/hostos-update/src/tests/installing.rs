//! `hostos install` on a file.

use update_core::Slot;

use super::Machine;
use crate::install::{self, Install};

#[test]
fn data_is_overwritten_only_on_request_and_only_after_all_input_is_checked() {
    let machine = Machine::new();
    machine.publish("2.0.0");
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
