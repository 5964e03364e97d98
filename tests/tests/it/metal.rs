//! The `metal` image finds the drivers of a server's disk controllers and network cards by itself.

use anyhow::{Result, ensure};
use install_api::Hardware;
use system_tests::{Plain, Release};

/// The disk controllers. Each entry has the controller's kernel driver, and the QEMU devices that attach a disk through
/// that controller. Each drive is named after its driver.
const CONTROLLERS: [(&str, &str); 7] = [
    ("nvme", "nvme,serial=1"),
    ("ahci", "ich9-ahci,id=sata ide-hd,bus=sata.0"),
    ("megaraid_sas", "megasas-gen2,id=raid scsi-hd,bus=raid.0"),
    // Linux ignores a SAS disk without an address.
    ("mptsas", "mptsas1068,id=sas scsi-hd,bus=sas.0,wwn=0x5000000000000001"),
    ("vmw_pvscsi", "pvscsi,id=vmware scsi-hd,bus=vmware.0"),
    ("usb-storage", "qemu-xhci,id=usb usb-storage,bus=usb.0"),
    (NOT_FOR_BOOTING, "dc390,id=old scsi-hd,bus=old.0"),
];
/// The only one of these drivers that the initramfs of a boot disk lacks.
const NOT_FOR_BOOTING: &str = "am53c974";
/// The network cards, each as its kernel driver and its QEMU device.
const CARDS: [(&str, &str); 5] = [
    ("e1000", "e1000"),
    ("e1000e", "e1000e"),
    ("8139cp", "rtl8139"),
    ("pcnet32", "pcnet"),
    ("vmxnet3", "vmxnet3"),
];

/// The script that lists the hardware. For each disk, it prints the chain of drivers and the first line of the disk's
/// content. For each network card, it prints the driver and the addresses.
const SURVEY: &str = r#"
    for disk in /sys/block/sd* /sys/block/nvme*; do
        path=$(readlink -f $disk)
        while [ -n "$path" ]; do
            [ -L $path/driver ] && printf '%s ' $(basename $(readlink $path/driver))
            path=${path%/*}
        done
        head -n 1 /dev/${disk##*/}
    done
    for card in /sys/class/net/*/device; do
        echo $(basename $(readlink $card/driver)) $(ip addr show $(basename ${card%/*}))
    done"#;

#[test]
fn metal_reads_seven_kinds_of_disk_and_gets_a_lease_on_five_kinds_of_card() -> Result<()> {
    let mut machine = Plain::of(Release::metal()?)?.memory(1024);
    for (driver, devices) in CONTROLLERS {
        let mut content = format!("disk-of-{driver}\n").into_bytes();
        content.resize(1 << 20, 0);
        std::fs::write(machine.path(driver), content)?;
        let drive = format!("if=none,id={driver},format=raw,file={}", machine.path(driver).display());
        machine = machine.with(&["-drive", &drive]);
        for device in format!("{devices},drive={driver}").split(' ') {
            machine = machine.with(&["-device", device]);
        }
    }
    for (index, (_, card)) in CARDS.iter().enumerate() {
        let network = format!("user,id=card{index},restrict=on,ipv6=off,net=10.9.{index}.0/24");
        machine =
            machine.with(&["-netdev", &network, "-device", &format!("{card},netdev=card{index},romfile=")]);
    }
    let config = machine.open_config()?.text();
    let machine = machine.config(&config)?;
    let mut running = machine.start()?;
    running.reached("ready")?;

    let disks = CONTROLLERS.map(|(driver, _)| (driver, format!("disk-of-{driver}")));
    let cards = CARDS.iter().enumerate().map(|(index, (driver, _))| (*driver, format!("10.9.{index}.15/24")));
    let expected: Vec<_> = disks.into_iter().chain(cards).collect();
    let start = std::time::Instant::now();
    loop {
        let survey = running.as_root(SURVEY)?.stdout;
        let is_found = |(driver, word): &&(&str, String)| {
            survey
                .lines()
                .any(|line| [*driver, word].iter().all(|word| line.split(' ').any(|it| it == *word)))
        };
        let missing: Vec<_> = expected.iter().filter(|device| !is_found(device)).collect();
        if missing.is_empty() {
            break;
        }
        ensure!(start.elapsed().as_secs() < 60, "{missing:?} are not in:\n{survey}\n{}", running.console());
        std::thread::sleep(std::time::Duration::from_secs(1));
    }
    let hardware: Hardware = serde_json::from_str(&running.as_root("hostos hardware --json")?.stdout)?;
    let lacking: Vec<_> = hardware.disks.iter().flat_map(|disk| &disk.missing_drivers).collect();
    ensure!(lacking == [NOT_FOR_BOOTING], "{hardware}");
    Ok(())
}
