//! Tests of logins with certificates that are signed by OpenSSH's `ssh-keygen` and presented by its `ssh`.

use std::fs;
use std::process::Command;

use crate::config::run;
use crate::server::{Server, make_key, stdout};

/// Starts a server on which the client's key is not authorized, and creates a CA key.
fn start() -> Option<Server> {
    let server = Server::start()?;
    fs::remove_file(server.path("home/.ssh/authorized_keys")).expect("it was written");
    make_key(&server.path("ca"), "ed25519");
    Some(server)
}

/// Signs the client's key by running `ssh-keygen` with `flags`, and logs in to run `echo in`. Returns the command's
/// output, or `None` if the login fails.
fn log_in(server: &Server, flags: &str, config: &str, options: &str) -> Option<String> {
    let mut sign = Command::new("ssh-keygen");
    stdout(
        sign.current_dir(server.path(""))
            .args(["-s", "ca", "-I", "ann"])
            .args(flags.split_whitespace())
            .arg("key.pub"),
    );
    run(server, &format!("{config}\nTrustedUserCAKeys DIR/ca.pub"), options, "echo in")
}

#[test]
fn only_a_valid_certificate_for_the_account_opens_it() {
    let Some(server) = start() else { return };
    assert_eq!(
        log_in(&server, "-n you,me -V -5m:+1h -O source-address=127.0.0.0/8", "", "").as_deref(),
        Some("in")
    );
    for flags in
        ["", "-n you", "-n me -h", "-n me -V -2h:-1h", "-n me -O source-address=::1", "-n me -O critical:new"]
    {
        assert_eq!(log_in(&server, flags, "", ""), None, "{flags}");
    }
}

#[test]
fn trust_can_be_withdrawn() {
    let Some(server) = start() else { return };
    for config in [
        "TrustedUserCAKeys DIR/host_key.pub",
        "RevokedKeys DIR/ca.pub",
        "RevokedKeys DIR/key.pub",
        "RevokedKeys DIR/key-cert.pub",
    ] {
        assert_eq!(log_in(&server, "-n me", config, ""), None, "{config}");
    }
    assert!(log_in(&server, "-n me", "RevokedKeys DIR/host_key.pub", "").is_some());
    server.authorize("");
    assert!(log_in(&server, "-n you", "", "").is_some(), "plain keys work beside a CA");
}

#[test]
fn access_rules_apply_to_certificates() {
    let Some(server) = start() else { return };
    for config in [
        "DenyUsers me",
        "CASignatureAlgorithms rsa-*",
        "PubkeyAcceptedAlgorithms ssh-ed25519",
        "AuthorizedPrincipalsCommand /bin/true",
    ] {
        assert_eq!(log_in(&server, "-n me", config, ""), None, "{config}");
    }
    assert!(log_in(&server, "-n me", "PubkeyAcceptedAlgorithms *-cert-v01@openssh.com", "").is_some());
}

#[test]
fn certificate_and_principal_both_limit_the_rights() {
    let Some(server) = start() else { return };
    fs::write(server.path("me.names"), "ops # all\nno-pty,command=\"echo only\" backup\n").expect("written");
    let forward = format!("-R 0:127.0.0.1:{}", server.port);
    for (flags, options, expected) in [
        ("-n me", "", None),
        ("-n ops", "-tt", Some("in")),
        ("-n ops -O no-pty", "-tt", None),
        ("-n ops", &forward, Some("in")),
        ("-n ops -O no-port-forwarding", &forward, None),
        ("-n ops -O force-command=true", "", Some("")),
        ("-n backup", "", Some("only")),
        ("-n backup", "-tt", None),
        ("-n backup -O force-command=true", "", None),
    ] {
        let output = log_in(&server, flags, "AuthorizedPrincipalsFile DIR/%u.names", options);
        assert_eq!(output.as_deref(), expected, "{flags} {options}");
    }
}

#[test]
fn rsa_and_ecdsa_keys_sign_and_are_signed() {
    let Some(server) = start() else { return };
    for kind in ["ecdsa", "rsa"] {
        make_key(&server.path(kind), kind);
        for (name, end) in [("ca", ""), ("ca", ".pub"), ("key", ""), ("key", ".pub")] {
            fs::copy(server.path(&format!("{kind}{end}")), server.path(&format!("{name}{end}")))
                .expect("copied");
        }
        assert!(log_in(&server, "-n me", "", "").is_some(), "{kind}");
    }
    assert_eq!(log_in(&server, "-n me -t ssh-rsa", "", ""), None, "SHA-1");
}
