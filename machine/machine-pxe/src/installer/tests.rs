//! Tests the responses of the installer's boot server without a network.

use serde_json::json;

use super::*;
use crate::dhcp::BIOS_LOADER;
use crate::dhcp::tests::ask;
use crate::sockets::Service as _;

const MAC: Mac = Mac([2, 0, 0, 0, 0, 1]);
const FIRMWARE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 20);
const SYSTEM: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 21);
const PXE: (u8, &[u8]) = (60, b"PXEClient");

fn installer(dir: &Path) -> Installer {
    let manifest = json!({
        "format": 1, "version": "1", "flavor": "vm", "kernel_version": "6", "cmdline": "quiet",
        "kernel": "vmlinuz", "initramfs": "initrd", "files": { "vmlinuz": { "sha256": "", "size": 0 } },
    });
    std::fs::write(dir.join("manifest.json"), manifest.to_string()).unwrap();
    let options = Options { loaders: Vec::new(), ..Options::new("eth0", dir.to_owned(), "{}".into(), dir) };
    Installer::new(options, Ipv4Addr::new(10, 0, 0, 2)).unwrap()
}

#[test]
fn a_computer_is_answered_only_between_its_pick_and_its_installation() {
    let dir = tempfile::tempdir().unwrap();
    let installer = installer(dir.path());
    let computer = || installer.computers().heard[0].clone();
    let is_answered = |mac| installer.dhcp(67, &ask(mac, 1, &[PXE])).is_some();
    let get = |path: &str, peer| installer.http(&format!("{path}?mac={MAC}"), peer).status;
    assert!(!is_answered(MAC));
    assert_eq!((get("/ipxe", FIRMWARE), computer().stage), (403, Stage::Asking));

    installer.computers().pick(MAC);
    assert!(is_answered(MAC) && !is_answered(Mac([2; 6])));
    assert_eq!((get("/ipxe", FIRMWARE), computer().stage), (200, Stage::Kernel));
    assert_eq!((get("/config", SYSTEM), computer().stage), (200, Stage::Started));
    assert_eq!(computer().address, Some(SYSTEM));
    assert!(is_answered(MAC));
    assert_eq!(computer().stage, Stage::Offered, "it was restarted");

    installer.computers().installed(MAC);
    assert!(!is_answered(MAC));
    assert_eq!((get("/grub", FIRMWARE), computer().stage), (403, Stage::Installed));
}

#[test]
fn the_server_reports_its_own_reason_for_a_failure() {
    let dir = tempfile::tempdir().unwrap();
    let installer = installer(dir.path());
    let failure = || installer.computers().heard[0].failure.clone().unwrap_or_default();
    installer.computers().pick(MAC);
    assert!(installer.dhcp(67, &ask(MAC, 1, &[PXE, (93, &[0, 11])])).is_none());
    assert_eq!(failure(), "it has 64-bit ARM, which cannot start an image for amd64");

    let to_router = ask(MAC, 3, &[PXE, (50, &FIRMWARE.octets())]);
    assert!(installer.dhcp(67, &to_router).is_none());
    assert!(installer.loader("revocations.efi", FIRMWARE).is_err());
    assert_eq!(failure(), "");
    assert!(installer.loader(BIOS_LOADER, FIRMWARE).is_err());
    assert!(failure().contains("the Debian package `ipxe`"));
    assert_eq!(installer.http("/assets/release/vmlinuz", FIRMWARE).status, 404);
    assert!(failure().contains("vmlinuz"));
    installer.http(&format!("/grub?mac={MAC}&secure_boot=y"), FIRMWARE);
    assert!(failure().contains("Secure Boot"));
}

#[test]
fn only_the_files_of_the_release_are_served() {
    let dir = tempfile::tempdir().unwrap();
    let installer = installer(dir.path());
    std::fs::write(dir.path().join("notes"), "private").unwrap();
    for (file, status) in [("manifest.json", 200), ("notes", 404), ("./notes", 404), ("..", 404)] {
        assert_eq!(installer.http(&format!("/assets/release/{file}"), SYSTEM).status, status, "{file}");
    }
}

#[test]
fn each_computer_has_its_own_kernel_arguments() {
    let dir = tempfile::tempdir().unwrap();
    let installer = installer(dir.path());
    installer.set_kernel_arguments(MAC, &["console=ttyS1".into()], &["quiet".into()]);
    for (mac, expected) in [(MAC, "console=ttyS1"), (Mac([2; 6]), "quiet")] {
        installer.computers().pick(mac);
        installer.dhcp(67, &ask(mac, 1, &[PXE])).unwrap();
        let script =
            String::from_utf8(installer.http(&format!("/ipxe?mac={mac}"), FIRMWARE).body.to_vec()).unwrap();
        assert!(script.contains(&format!("initrd=initrd {expected} rmachine.installer=1")), "{script}");
    }
}
