//! Tests of running commands and allocating terminals.

use std::io::Read as _;
use std::process::Stdio;
use std::time::{Duration, Instant};

use crate::server::{Server, output, stdout};

#[test]
fn a_slow_reader_gets_every_byte_of_a_program_that_has_ended() {
    let Some(server) = Server::start() else { return };
    // The client does not read, so all buffers fill up and dd blocks. `timeout` then interrupts dd, which reports how
    // many bytes it wrote.
    let text = "timeout -s INT 1 dd if=/dev/zero bs=4096 2>written; exit 7";
    let mut client = server.ssh(&[]).arg(text).stdout(Stdio::piped()).spawn().expect("ssh starts");
    let written = || {
        let text = std::fs::read_to_string(server.path("home/written")).unwrap_or_default();
        let line = text.lines().find(|line| line.contains(" bytes "))?.to_owned();
        line.split(' ').next()?.parse::<usize>().ok()
    };
    let end = Instant::now() + Duration::from_secs(60);
    while written().is_none() {
        assert!(Instant::now() < end, "dd does not end");
        std::thread::sleep(Duration::from_millis(20));
    }
    // Give a faulty server time to discard the remaining output.
    std::thread::sleep(Duration::from_secs(1));
    let mut got = Vec::new();
    client.stdout.take().expect("it is piped").read_to_end(&mut got).expect("it goes on");
    assert_eq!(Some(got.len()), written());
    assert_eq!(client.wait().expect("it ends").code(), Some(7));
}

#[test]
fn what_a_child_writes_after_its_parent_arrives_and_a_daemon_holds_nothing_up() {
    let Some(server) = Server::start() else { return };
    let late = stdout(server.ssh(&[]).arg("(sleep 1; echo late; echo error >&2) & echo early"));
    assert_eq!(late, "early\nlate\n");
    let began = Instant::now();
    // The background `sleep` keeps the output open for longer than the test may take.
    let text = "sleep 300 & echo $!";
    let pid = stdout(server.ssh(&[]).arg(text));
    assert!(began.elapsed() < Duration::from_secs(50));
    let pid = nix::unistd::Pid::from_raw(pid.trim().parse().expect("a number"));
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL).expect("it still runs");
}

#[test]
fn a_program_knows_its_connection_and_its_terminal() {
    let Some(server) = Server::start() else { return };
    let text = "echo $OF_THE_MACHINE; echo $SSH_CONNECTION; echo $SSH_CLIENT; echo ${SSH_TTY-none}";
    let plain = stdout(server.ssh(&[]).arg(text));
    let lines: Vec<&str> = plain.lines().collect();
    let connection: Vec<&str> = lines[1].split(' ').collect();
    assert_eq!((lines[0], connection[0], connection[2]), ("yes", "127.0.0.1", "127.0.0.1"));
    assert_eq!(lines[2], format!("127.0.0.1 {} {}", connection[1], connection[3]));
    assert_eq!(lines[3], "none");
    let terminal = stdout(server.ssh(&["-tt"]).arg("test \"$SSH_TTY\" = \"$(tty)\" && echo same"));
    assert_eq!(terminal, "same\r\n");
}

#[test]
fn a_terminal_has_the_settings_of_the_clients_own() {
    let Some(server) = Server::start() else { return };
    // `script` gives ssh a terminal, whose settings ssh sends.
    let mut ssh = server.ssh(&["-t"]);
    ssh.arg("stty -a");
    let words: Vec<String> = std::iter::once(ssh.get_program())
        .chain(ssh.get_args())
        .map(|word| format!("'{}'", word.to_string_lossy()))
        .collect();
    let text = format!("stty erase ^H -ixon intr ^X; {}", words.join(" "));
    let output = output(std::process::Command::new("script").args(["-qec", &text, "/dev/null"]));
    let settings = String::from_utf8_lossy(&output.stdout).into_owned();
    for wanted in ["erase = ^H;", "intr = ^X;", "-ixon"] {
        assert!(settings.contains(wanted), "{wanted}: {settings}");
    }
}

#[test]
fn ended_sessions_do_not_count_against_the_limit_of_a_shared_connection() {
    let Some(server) = Server::start_with("MaxSessions 4\n") else { return };
    let socket = format!("ControlPath={}", server.path("shared").display());
    let mut master = server.ssh(&["-M", "-o", &socket]);
    master.arg("echo; cat").stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut master = master.spawn().expect("ssh starts");
    master.stdout.as_mut().expect("it is piped").read_exact(&mut [0]).expect("it logs in");
    for _ in 0..12 {
        // `ProxyCommand=false` keeps ssh from opening its own connection if the shared connection refuses the session.
        assert_eq!(stdout(server.ssh(&["-o", &socket, "-o", "ProxyCommand=false"]).arg("echo ok")), "ok\n");
    }
    master.kill().expect("it runs");
    master.wait().expect("it ends");
}
