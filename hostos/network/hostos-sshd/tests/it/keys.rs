//! Tests of the key options in `authorized_keys`.

use std::fs;

use crate::server::{Server, make_key, output, stdout};

#[test]
fn a_key_does_what_its_options_allow() {
    let Some(server) = Server::start() else { return };
    server.authorize("restrict,command=\"echo only this; echo $SSH_ORIGINAL_COMMAND\"");
    assert_eq!(stdout(server.ssh(&[]).arg("rm -r x")), "only this\nrm -r x\n");
    let refused = output(server.ssh(&["-tt"]).arg("true"));
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("PTY allocation request failed"),
        "{refused:?}"
    );
    server.authorize("from=\"127.0.0.0/8\"");
    assert_eq!(stdout(server.ssh(&[]).arg("echo in")), "in\n");
    server.authorize("from=\"!127.0.0.1,*\"");
    assert_eq!(output(server.ssh(&[]).arg("echo in")).status.code(), Some(255));
}

#[test]
fn every_kind_of_key_opens_the_account() {
    let Some(server) = Server::start() else { return };
    for kind in ["rsa", "ecdsa"] {
        for name in ["key", "key.pub"] {
            fs::remove_file(server.path(name)).expect("it was made");
        }
        make_key(&server.path("key"), kind);
        server.authorize("");
        assert_eq!(stdout(server.ssh(&[]).arg(format!("echo {kind}"))), format!("{kind}\n"));
    }
}
