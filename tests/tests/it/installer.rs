//! Tests offline installation from boot media on each kind of firmware. The client is OpenSSH, pinned to the same host
//! key throughout.

use std::fs::{self, File};
use std::io::Read as _;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use install_api::search::{self, Announcement};
use install_api::{Content, Firmware, Hardware};
use system_tests::lan::{Boot, Computer, Lan, UUID};
use system_tests::{Outcome, Release, Workstation, eventually, ran};
use test_kit::contains;

const BOOT: Duration = Duration::from_secs(600);

#[derive(Clone, Copy)]
enum Drive {
    Cd,
    Usb,
}

/// Inserts a boot medium, which stays first in the boot order.
fn insert(computer: Computer, drive: Drive, file: &Path) -> Computer {
    let (media, controller, device) = match drive {
        Drive::Cd => ("cdrom", "ich9-ahci", "ide-cd"),
        Drive::Usb => ("disk", "qemu-xhci", "usb-storage"),
    };
    let drive = format!("if=none,id=medium,format=raw,cache=unsafe,media={media},file={}", file.display());
    computer
        .disk_first()
        .with(&["-drive", &drive, "-device", &format!("{controller},id=port")])
        .with(&["-device", &format!("{device},bus=port.0,drive=medium,bootindex=0")])
}

/// A computer that has started the installer, and the workstation that found it.
struct Site {
    computer: Computer,
    here: Workstation,
    _lan: Lan,
}

impl Site {
    fn start(boot: Boot, drive: Drive) -> Result<Self> {
        let lan = Lan::new()?;
        let here = Workstation::new()?;
        let iso = here.store().join("installer.iso");
        here.rmachine(&[
            "image",
            "installer",
            "--delete-karg=noreplace-smp",
            "--image",
            &Release::metal()?.dir().to_string_lossy(),
            &iso.to_string_lossy(),
        ])?;
        let mut computer =
            insert(lan.computer(boot)?.disks(&[2, 2])?, drive, &iso).with(&["-device", "i6300esb"]);
        // A normal boot would mount a disk with this label, but the installer must not.
        ran(Command::new("mkfs.ext4").args(["-qL", "rmachine-state"]).arg(computer.disk(1)))?
            .stdout_if_ok("mkfs")?;
        computer.power_on()?;
        computer.wait_for(&format!("eth0: MAC {}", computer.mac()), BOOT)?;

        let socket = UdpSocket::bind(std::net::SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)))?;
        socket.set_broadcast(true)?;
        socket.set_read_timeout(Some(Duration::from_secs(20)))?;
        socket.send_to(&search::request(), (Ipv4Addr::BROADCAST, search::PORT))?;
        let mut answer = [0; search::DATAGRAM_SIZE];
        let (length, sender) = socket.recv_from(&mut answer).context("no installer answers")?;
        let found = Announcement::parse(&answer[..length]).context("the answer is not valid")?;
        fs::write(here.store().join("known_hosts"), format!("{} {}\n", sender.ip(), found.host_key))?;
        let site = Self { computer, here, _lan: lan };
        ensure!(found.macs == [site.computer.mac()] && found.accepts(&site.public_key()?), "{found:?}");
        Ok(site)
    }

    fn public_key(&self) -> Result<String> {
        Ok(fs::read_to_string(self.here.store().join("installer/id_ed25519.pub"))?)
    }

    fn try_run(&self, command: &str) -> Result<Outcome> {
        let mut ssh = Command::new("ssh");
        ssh.current_dir(self.here.store()).args(["-F", "none", "-i", "installer/id_ed25519", "-l", "root"]);
        ssh.args(["-oBatchMode=yes", "-oConnectTimeout=20", "-oServerAliveInterval=20"]);
        ssh.args(["-oUserKnownHostsFile=known_hosts", "-oStrictHostKeyChecking=yes"]);
        ran(ssh.arg(self.computer.address().to_string()).arg(command))
    }

    fn run(&self, command: &str) -> Result<String> {
        Ok(self.try_run(command)?.stdout_if_ok(command)?.trim().to_owned())
    }

    fn refuses(&self, command: &str, reason: &str) -> Result<()> {
        let output = self.run(&format!("! {command} 2>&1"))?;
        ensure!(output.contains(reason), "{command}: {output}");
        Ok(())
    }

    fn hardware(&self) -> Result<Hardware> {
        let hardware = serde_json::from_str(&self.run("hostos hardware --json")?)?;
        eprintln!("{hardware}");
        Ok(hardware)
    }

    /// Runs `hostos COMMAND` on the computer, with an Ignition config that sets the host name to `name`.
    fn configure(&self, command: &str, name: &str) -> Result<()> {
        let mut config: serde_json::Value = serde_json::from_str(&install_api::config(&self.public_key()?))?;
        config["storage"]["files"] = serde_json::json!([{ "path": "/etc/hostname", "contents": { "source": format!("data:,{name}") } }]);
        let output = self.run(&format!("echo '{config}' | hostos {command} --ignition - 2>&1"))?;
        ensure!(!output.contains("warning"), "{output}");
        Ok(())
    }

    /// Waits until the computer has booted with this host name, and returns its machine id.
    fn becomes(&self, name: &str) -> Result<String> {
        self.computer.wait_for(&format!("{name}: rmachine"), BOOT)?;
        let id = self.run("cat /etc/machine-id")?;
        ensure!(!id.ends_with(&UUID[24..]), "its id {id} is the firmware's");
        Ok(id)
    }

    /// The number of our entries in the firmware's boot menu.
    fn boot_entries(&self) -> Result<usize> {
        let entries = self.run("cat /sys/firmware/efi/efivars/Boot0* | tr -cd a-z")?;
        Ok(entries.matches("rmachine").count())
    }
}

#[test]
fn bios_installs_from_a_stick_and_is_reset_and_erased() -> Result<()> {
    let mut site = Site::start(Boot::Bios, Drive::Usb)?;
    let hardware = site.hardware()?;
    let disks: Vec<_> = hardware.disks.iter().map(|disk| (disk.content, disk.boot_medium)).collect();
    ensure!(disks == [(Content::Unusable, true), (Content::Empty, false), (Content::Data, false)]);
    ensure!(
        hardware.installer
            && hardware.firmware == Firmware::Bios
            && hardware.disks[1].is_named("virtio-disk0")
    );
    ensure!(!site.run("cat /proc/cmdline")?.contains(" noreplace-smp"));
    site.run("test -c /dev/watchdog0 && ! grep /dev/vd /proc/mounts")?;
    site.refuses("hostos install /dev/sda --wipe", "holds the installer")?;
    site.refuses("hostos install /dev/vdb", "holds data")?;
    site.refuses("hostos erase --yes", "did not boot from its own disk")?;
    site.configure("install /dev/disk/by-id/virtio-disk0 --reboot", "first")?;
    let first = site.becomes("first")?;
    let arguments = site.run("cat /proc/cmdline")?;
    ensure!(arguments.contains("no_timer_check") && !arguments.contains("noreplace-smp"), "{arguments}");

    site.run("echo secret > /var/note")?;
    site.configure("reset --yes", "second")?;
    ensure!(site.becomes("second")? != first);
    site.run("test ! -e /var/note && docker info")?;

    site.run("hostos erase --yes")?;
    eventually("it turns off", BOOT, || !site.computer.is_on())?;
    ensure!(site.computer.console().contains("the boot disk is erased"));
    ensure!(is_zero(&site.computer.disk(0))? && !is_zero(&site.computer.disk(1))?);
    Ok(())
}

#[test]
fn secure_boot_installs_from_a_cd_with_one_boot_entry() -> Result<()> {
    let mut site = Site::start(Boot::SecureBoot, Drive::Cd)?;
    site.configure("install /dev/vda", "never")?;
    let hardware = site.hardware()?;
    ensure!(hardware.firmware == Firmware::SecureBoot && hardware.disks[0].content == Content::Installation);
    site.configure("install /dev/vda --wipe", "first")?;
    ensure!(site.boot_entries()? == 1);
    site.try_run("systemctl reboot")?;
    let id = site.becomes("first")?;
    ensure!(
        site.computer.console().contains(r#""rmachine" from HD(2,GPT"#),
        "the firmware did not use the entry"
    );

    // QEMU puts the CD first again.
    site.computer.cut_power();
    site.computer.power_on()?;
    ensure!(site.becomes("first")? == id && site.computer.console().contains("Boot the installed system"));
    site.run("hostos erase --yes")?;
    eventually("it turns off", BOOT, || !site.computer.is_on())?;
    ensure!(is_zero(&site.computer.disk(0))? && !site.computer.console().contains("boot entry stays"));
    Ok(())
}

#[test]
fn bios_starts_from_a_cd() -> Result<()> {
    ensure!(Site::start(Boot::Bios, Drive::Cd)?.hardware()?.disks.len() == 2);
    Ok(())
}

#[test]
fn uefi_starts_from_a_stick() -> Result<()> {
    ensure!(Site::start(Boot::Uefi, Drive::Usb)?.hardware()?.firmware == Firmware::Uefi);
    Ok(())
}

#[test]
fn a_disk_image_on_a_stick_installs_itself_without_its_host_key() -> Result<()> {
    let lan = Lan::new()?;
    let here = Workstation::new()?;
    let [config, stick] = ["pc.yaml", "stick.raw"].map(|name| here.store().join(name));
    fs::write(&config, "#cloud-config\nhostname: pc\n")?;
    let mut write =
        here.command(&["image", "disk", "--append-karg", "rmachine.install=/dev/vda", "--ignition"]);
    ran(write.arg(config).arg("--image").arg(Release::metal()?.dir()).arg(&stick))?
        .stdout_if_ok("image disk")?;
    let mut computer = insert(lan.computer(Boot::Bios)?, Drive::Usb, &stick);
    let host_key = |computer: &Computer| {
        eventually("it shows its key", BOOT, || contains(&computer.console(), "(ED25519)"))?;
        computer
            .console()
            .split_whitespace()
            .find(|word| word.starts_with("SHA256:"))
            .map(str::to_owned)
            .context("no key")
    };
    computer.power_on()?;
    let of_stick = host_key(&computer)?;
    computer.wait_for("is installed on /dev/vda", BOOT)?;
    computer.cut_power();
    // SeaBIOS tries only one hard disk, so the stick must be gone.
    let with_stick = computer;
    let mut computer = lan.computer(Boot::Bios)?.disk_first();
    fs::rename(with_stick.disk(0), computer.disk(0))?;
    computer.power_on()?;
    ensure!(host_key(&computer)? != of_stick && computer.console().contains("pc: rmachine"));
    Ok(())
}

fn is_zero(disk: &Path) -> Result<bool> {
    let mut file = File::open(disk)?;
    let zeros = vec![0; 1 << 20];
    let mut chunk = zeros.clone();
    for _ in 0..file.metadata()?.len() >> 20 {
        file.read_exact(&mut chunk)?;
        if chunk != zeros {
            return Ok(false);
        }
    }
    Ok(true)
}
