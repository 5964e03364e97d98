//! Tests of how `sshd_config` affects a client. The file's grammar and access rules are tested in `etc-files`.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use crate::server::{Server, output};

/// Writes `config` as a drop-in of `sshd_config`, and runs `ssh OPTIONS COMMAND`. Returns the output, or `None` if
/// `ssh` fails.
pub(crate) fn run(server: &Server, config: &str, options: &str, command: &str) -> Option<String> {
    fs::create_dir_all(server.path("sshd_config.d")).expect("a directory");
    let config = config.replace("DIR", &server.path("").display().to_string());
    fs::write(server.path("sshd_config.d/10.conf"), config).expect("written");
    let options: Vec<_> = options.split_whitespace().chain(["-o", "ExitOnForwardFailure=yes"]).collect();
    let output = output(server.ssh(&options).args((!command.is_empty()).then_some(command)));
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[test]
fn access_rules_keep_clients_out() {
    let Some(server) = Server::start() else { return };
    for (config, allowed) in [
        ("AllowUsers core", false),
        ("AllowUsers core me@127.0.0.0/8\nAllowGroups staff", true),
        ("Match Group staff Address 127.0.0.1\nDenyUsers *\n", false),
        ("PermitRootLogin forced-commands-only", !nix::unistd::geteuid().is_root()),
        ("AuthorizedKeysFile DIR/keys/%u", false),
        ("AuthorizedKeysFile none DIR/key.pub", true),
        ("RevokedKeys DIR/key.pub", false),
        ("RevokedKeys DIR/missing", false),
        ("RevokedKeys DIR/host_key.pub", true),
        ("PubkeyAcceptedAlgorithms -ssh-ed*", false),
        ("MaxSessions 0", false),
    ] {
        assert_eq!(run(&server, config, "", "true").is_some(), allowed, "{config}");
    }
}

#[test]
fn keys_that_other_users_can_change_are_refused() {
    use std::os::unix::fs::PermissionsExt as _;

    let Some(server) = Server::start() else { return };
    for name in ["home", "home/.ssh", "home/.ssh/authorized_keys"] {
        let set_mode = |mode| fs::set_permissions(server.path(name), fs::Permissions::from_mode(mode));
        set_mode(0o777).expect("it exists");
        assert!(run(&server, "", "", "true").is_none(), "{name}");
        assert!(run(&server, "StrictModes no", "", "true").is_some(), "{name}");
        set_mode(0o775).expect("it exists");
    }
    assert!(run(&server, "", "", "true").is_some(), "the group has no other member");
}

#[test]
fn forwarding_and_sessions_are_limited() {
    let Some(server) = Server::start() else { return };
    let target = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = target.local_addr().expect("it is bound");
    std::thread::spawn(move || target.incoming().for_each(drop));
    let local = format!("-W {address}");
    let remote = format!("-R 0:{address}");
    let socket = format!("-R {}:{address}", server.path("home/socket").display());
    for (config, options, command, expected) in [
        ("AllowTcpForwarding no", local.as_str(), "", None),
        ("AllowTcpForwarding local", &local, "", Some("")),
        ("AllowTcpForwarding local", &remote, "true", None),
        ("AllowTcpForwarding remote\nGatewayPorts clientspecified", &remote, "true", Some("")),
        ("PermitOpen 127.0.0.1:1", &local, "", None),
        ("PermitOpen 127.0.0.1:*", &local, "", Some("")),
        ("PermitListen none", &remote, "true", None),
        ("DisableForwarding yes", &remote, "true", None),
        ("AllowStreamLocalForwarding no", &socket, "true", None),
        ("ForceCommand echo \"not $SSH_ORIGINAL_COMMAND\"", "", "id", Some("not id")),
        ("PermitTTY no", "-tt", "tty", None),
        ("", "-o SetEnv=A=1", "echo $A", Some("")),
        ("AcceptEnv A*\nSetEnv B=2", "-o SetEnv=A=1", "echo $A$B", Some("12")),
        ("Ciphers aes128-gcm@openssh.com\nKexAlgorithms ecdh-sha2-nistp256", "", "true", Some("")),
        ("Ciphers aes256-ctr", "-c aes128-ctr", "true", None),
        ("Ciphers aes256-ctr\nKexAlgorithms curve25519-sha256\nMACs hmac-sha2-512", "", "true", Some("")),
    ] {
        assert_eq!(run(&server, config, options, command).as_deref(), expected, "{config}: {options}");
    }
}

#[test]
fn a_file_that_is_not_valid_opens_nothing_and_replaces_nothing() {
    let Some(server) = Server::start_with("\nAllowUser core") else { return };
    let refused = output(server.ssh(&[]).arg("true"));
    assert!(
        !refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("sshd_config, line 2")
    );
    fs::write(server.path("sshd_config"), "").expect("written");
    assert_eq!(run(&server, "ForceCommand echo old", "", "id").as_deref(), Some("old"));
    assert_eq!(run(&server, "ForceCommnad echo new", "", "id").as_deref(), Some("old"));
}

#[test]
fn clients_that_do_not_log_in_are_limited_in_number_and_time() {
    let port = test_kit::free_port();
    let Some(server) = Server::start_with(&format!("ListenAddress 127.0.0.1\nPort {port}\nMaxStartups 1"))
    else {
        return;
    };
    assert_eq!(server.port, port);
    let connect = || {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("it listens");
        stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
        let mut stream = BufReader::new(stream);
        let mut line = String::new();
        stream.read_line(&mut line).expect("a line");
        (stream, line)
    };
    let (_first, greeting) = connect();
    assert_eq!(
        (greeting.as_str(), connect().1.as_str()),
        ("SSH-2.0-rmachine\r\n", "Exceeded MaxStartups\r\n")
    );

    fs::write(server.path("sshd_config"), "LoginGraceTime 1").expect("written");
    let (mut idle, _) = connect();
    let _ = idle.get_mut().write_all(b"SSH-2.0-idle\r\n");
    idle.read_to_end(&mut Vec::new()).expect("the server closes the connection");
}

#[test]
fn sftp_server_does_not_skip_a_restriction() {
    let args = ["sftp-server", "-l", "INFO", "-R"].map(Into::into).to_vec();
    assert_eq!(hostos_sshd::run_sftp_server(args), std::process::ExitCode::FAILURE);
}
