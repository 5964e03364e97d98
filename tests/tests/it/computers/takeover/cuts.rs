//! Cuts the connection or the power at each step of a takeover. The final message must be accurate, and repeating the
//! command must resume the takeover.

use anyhow::{Result, ensure};
use system_tests::Console;
use system_tests::lan::Boot;

use super::{DHCP, Server, TIMEOUT, begin, begin_on_terminal, head, refused, run, step};

#[test]
fn without_the_workstation_the_old_system_returns_by_itself() -> Result<()> {
    let server = start()?;
    let before = head(&server.computer)?;
    let create = server.create("--yes --timeout 40");
    // Pretend that systemd is old, so that our own program performs the kexec instead of `systemctl`.
    server.ssh("cd /usr/local/bin; echo 'echo systemd 239' >systemctl; chmod +x systemctl")?;
    step("connection, after the jump", || {
        let command = begin_until(&server, &create, "starting our system")?;
        server.lan.connect_workstation(false)?;
        give_up(command, "returns to its old system after 80 s")?;
        server.computer.wait_for("This is the installer", TIMEOUT)?;
        server.lan.connect_workstation(true)?;
        server.wait_for_debian()
    })?;
    step("forbidden", || {
        server.ssh("test ! -e /opt/rmachine-takeover && echo 1 >/proc/sys/kernel/kexec_load_disabled")?;
        refused(&server.here, &create.replace("--hostos", "").replace("--yes", ""), "had `--hostos`")?;
        refused(&server.here, &create, "rescue system")
    })?;
    ensure!(head(&server.computer)? == before && run(&server.here, "ls -q")?.is_empty());
    Ok(())
}

#[test]
fn only_a_power_cut_while_the_disk_is_written_leaves_no_system() -> Result<()> {
    let server = &mut start()?;
    let create = server.create("--yes");
    for line in ["copying the image", "starting our system"] {
        step(line, || {
            let mut command = begin_until(server, &create, line)?;
            server.computer.cut_power();
            server.computer.power_on()?;
            command.expect("has its old system, and nothing is erased")?;
            server.wait_for_debian()
        })?;
    }
    let command = begin_until(server, &create, "installing on")?;
    server.wait_until_unbootable(true)?;
    server.computer.cut_power();
    give_up(command, "after a power cut it may boot nothing")
}

#[test]
fn an_interrupted_takeover_is_finished_by_the_same_command() -> Result<()> {
    let server = &mut start()?;
    let create = server.create("--yes");
    step("kill -9", || {
        for line in ["copying the image", "starting our system"] {
            begin(&server.here, &create)?.expect(line)?;
        }
        Ok(())
    })?;
    step("connection, while the disk is written", || {
        let command = begin_until(server, &create, "installing on")?;
        server.wait_until_unbootable(true)?;
        server.lan.connect_workstation(false)?;
        server.wait_until_unbootable(false)?;
        // The power fails too, before the first boot.
        server.computer.cut_power();
        server.computer.power_on()?;
        give_up(command, "it finishes the disk by itself")?;
        server.lan.connect_workstation(true)
    })?;
    step("the same command", || run(&server.here, &create).map(drop))?;
    ensure!(server.here.docker("web", &["info", "--format", "{{.Name}}"])? == "web\n");
    Ok(())
}

fn start() -> Result<Server> {
    Server::start(Boot::Bios, "plain", |_| DHCP.to_owned())
}

fn begin_until(server: &Server, create: &str, line: &str) -> Result<Console> {
    let mut command = begin_on_terminal(&server.here, create)?;
    command.expect(line)?;
    Ok(command)
}

/// Interrupts the command, which would otherwise wait for minutes, and checks its closing note.
fn give_up(mut command: Console, note: &str) -> Result<()> {
    command.answer("\x03", note)?;
    command.expect("the same command continues")
}
