//! Tests fleet's units on a machine with the real supervisor and its journal.

use swarm_tests::{Lab, built, machines};

#[test]
fn a_unit_is_refused_while_the_machine_has_its_own_of_that_name() {
    let Some(lab) = Lab::new() else { return };
    let [node] = machines::cluster(&lab);
    node.must(r"printf '[Service]\nExecStart=/bin/sleep 999\n' >own.service");
    node.must("mkdir -p /etc/systemd/system; cp own.service /etc/systemd/system");
    node.refuses("fleetctl start own.service", "has its own /etc/systemd/system/own.service");
    node.must("! systemctl is-active own; rm /etc/systemd/system/own.service");
    node.wait_for("systemctl is-active own", "active");
}

#[test]
fn a_followed_journal_loses_no_line_when_it_reconnects() {
    let Some(lab) = Lab::new() else { return };
    let [node] = machines::cluster(&lab);
    let dir = node.dir().display();
    let journalctl = format!(
        "#!/bin/bash\nUNITS_JOURNAL={dir}/host/log/journal exec -a journalctl {:?} \"$@\"",
        built("hostos-units")
    );
    node.must(&format!("cat >bin/journalctl <<'END'\n{journalctl}\nEND\nchmod +x bin/journalctl; mkfifo go"));
    let script = format!("echo line 0; read x <{dir}/go; seq -f \"line %%g\" 1500; sleep 999");
    node.must(&format!("cat >burst@.service <<'END'\n[Service]\nExecStart=/bin/sh -c '{script}'\nEND"));
    node.must(
        "fleetctl start burst@1.service; setsid -f fleetctl journal -f --output cat burst@ >followed 2>>log",
    );
    node.wait_for("grep -c ^line followed", "1");
    node.must("systemctl stop fleet; echo >go");
    node.wait_for("bin/journalctl -u burst@1 -o cat | grep -c 'line 1500'", "1");
    node.must("systemctl start fleet");
    node.wait_for("grep ^line followed >lines; seq -f 'line %g' 0 1500 | cmp - lines", "");
}

#[test]
fn a_slow_fleetd_hides_no_network_of_the_swarm() {
    let Some(lab) = Lab::new() else { return };
    let [node] = machines::cluster(&lab);
    node.must("docker network create -d overlay shop");
    let pause =
        "pid=$(systemctl show -p MainPID --value fleet); kill -STOP $pid; (sleep 7; kill -CONT $pid) &";
    assert_eq!(
        node.must(&format!("{pause} docker network ls -f name=shop --format '{{{{.Name}}}}'; wait")),
        "shop"
    );
}
