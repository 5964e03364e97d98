//! Tests the boot menu on the serial console of an updated machine.

use anyhow::{Result, ensure};
use system_tests::{Console, Workstation};

use super::variant;

const ESCAPE: &str = "\x1b";
/// The key that the test sends to move down in GRUB's menu. The real arrow key is avoided because GRUB would misread it
/// right after Esc.
const DOWN: &str = "v";

#[test]
fn the_menu_starts_a_rescue_shell_and_the_previous_release() -> Result<()> {
    let here = Workstation::new()?;
    let ssh = |command: &str| here.rmachine(&["ssh", "m", command]);
    here.rmachine(&["create", "--qemu-boot", "bios", "--timeout", "300", "m"])?;
    ssh("sudo mkdir -p /etc/rmachine; echo HEALTH_SETTLE=1s | sudo tee /etc/rmachine/update.conf")?;
    here.rmachine(&["upgrade", "--image", &variant(&here, "90.0.0", "story.new")?, "m"])?;

    let mut console = Console::attach(&here, "m")?;
    // The connection may end before the command does.
    drop(ssh("sudo reboot"));
    choose(&mut console, 2, "rescue# ")?;
    console.answer("echo $((40+2)) > /etc/repaired; exit\r", "exit")?;

    choose(&mut console, 1, "chosen in the boot menu")?;
    ensure!(ssh("cat /etc/repaired")? == "42\n" && !ssh("cat /proc/cmdline")?.contains("story.new"));
    drop(ssh("sudo reboot"));
    console.expect("rmachine: release 90.0.0")?;

    drop(ssh("sudo reboot"));
    choose(&mut console, 1, "chosen in the boot menu")?;
    ssh("sudo hostos update rollback")?;
    drop(ssh("sudo reboot"));
    console.expect("hold Esc")?;
    console.expect("in slot A")
}

/// Waits for the machine to restart, opens the boot menu, and starts the entry with this index. Then waits for `result`
/// to appear on the console.
fn choose(console: &mut Console, entry: usize, result: &str) -> Result<()> {
    console.expect("Restarting system")?;
    console.hold(ESCAPE, "Rescue shell, slot A")?;
    console.answer(&format!("{}\r", DOWN.repeat(entry)), result)
}
