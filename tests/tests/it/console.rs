//! Tests access to a machine through its consoles and `toolbox`.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use system_tests::{Console, Plain, Workstation, busybox, eventually, ran};

const INVITATION: &str = "Press Enter to log in.";

#[test]
fn a_password_opens_the_serial_console() -> Result<()> {
    let here = Workstation::unprivileged()?;
    let config = here.home().join("login.bu");
    let image = here.home().join("root.tar");
    fs::write(&config, include_str!("../../configs/servers/console-login.bu"))?;
    fs::copy(busybox(tempfile::tempdir()?.path())?, &image)?;
    here.rmachine(&["create", "--ignition", &config.to_string_lossy(), "m"])?;
    here.docker("m", &["import", &image.to_string_lossy(), "busybox"])?;
    // This image has no /etc/passwd.
    here.rmachine(&["ssh", "m", "echo TOOLBOX_USER=0 > .toolboxrc"])?;
    let log = || here.rmachine(&["logs", "m"]).unwrap_or_default();
    eventually("the invitation", Duration::from_secs(60), || log().contains(INVITATION))?;
    let known = ran(Command::new("ssh-keygen").arg("-lf").arg(here.machine_dir("m").join("known_hosts")))?;
    let key = known.stdout.split(' ').find(|word| word.starts_with("SHA256:")).context("no fingerprint")?;
    for line in ["] ready", "eth0: 10.0.2.15", &format!("ssh host key: {key} (ED25519)")] {
        ensure!(log().contains(line), "no {line:?} in {}", log());
    }
    ensure!(!here.rmachine(&["ssh", "m", "ps ax"])?.contains("agetty"), "a login runs on an idle machine");

    let mut console = Console::attach(&here, "m")?;
    let second = here.try_rmachine(&["console", "m"])?;
    ensure!(second.code == Some(1) && second.stderr.contains("is in use"), "{}", second.stderr);
    console.answer("\r", "m login: ")?;
    // Root has no password; Ctrl-C does not shorten the delay.
    for (name, password) in [("root\r", "\r"), ("core\r", "wrong horse\r\x03")] {
        console.answer(name, "Password: ")?;
        let start = Instant::now();
        console.answer(password, "Login incorrect")?;
        ensure!(start.elapsed() >= Duration::from_secs(3));
        console.expect("login: ")?;
    }
    console.answer("core\r", "Password: ")?;
    console.answer("correct horse\r", "$ ")?;
    console.answer("echo $(id -un) $(tty) $(sudo id -u)\r", "core /dev/ttyS0 0")?;
    console.expect("$ ")?;
    console.answer("toolbox\r", "# ")?;
    console.answer("touch /kept; grep ^ID= /media/root/etc/os-release; exit\r", "ID=rmachine")?;
    console.expect("$ ")?;
    console.answer("exit\r", INVITATION)?;
    console.answer("\r", "login: ")?;
    console.leave()?;
    ensure!(log().contains("core /dev/ttyS0 0") && !log().contains("horse"), "{}", log());

    let inside = "toolbox sh -c 'ls /kept; cat /proc/1/comm; ls /sys/class/net/eth0/mtu; exit 7'; echo $?; docker ps -q";
    let pid_1 = here.rmachine(&["ssh", "m", "cat /proc/1/comm"])?;
    let seen = here.rmachine(&["ssh", "m", inside])?;
    ensure!(seen == format!("/kept\n{pid_1}/sys/class/net/eth0/mtu\n7\n"), "{seen}");
    Ok(())
}

#[test]
fn the_screen_shows_the_boot_and_autologin_needs_no_password() -> Result<()> {
    let machine = Plain::new()?.with(&["-device", "VGA"]).argument("flatcar.autologin=ttyS0");
    let config = machine.open_config()?.text();
    let machine = machine.config(&config)?;
    let mut running = machine.start()?;
    running.reached("ready")?;
    let limit = Duration::from_secs(60);
    let screen = || running.ssh("sudo cat /dev/vcs1").unwrap_or_default();
    eventually("the invitation on the screen", limit, || screen().contains(INVITATION))?;
    let shown = screen();
    ensure!(
        ["] ready", "eth0: 10.0.2.15", "ssh host key: SHA256:"].iter().all(|it| shown.contains(it)),
        "{shown}"
    );
    running.ssh("sudo systemctl start getty@tty1")?;
    eventually("no login on the screen", limit, || screen().contains("No account has a password"))?;

    running.type_in("\r")?;
    eventually("a prompt", limit, || running.console().contains("$ "))?;
    running.type_in("echo $USER-$((40+2))\r")?;
    eventually("the shell's answer", limit, || running.console().contains("core-42"))
}
