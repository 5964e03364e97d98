//! `image disk`, `image publish` and `image keys`.

use std::fs;

use boot_disk::BootDisk;
use boot_disk::device::Device;
use machine_release::PublicKey;

use crate::Workstation;

/// A workstation with the image 1.0.0, and the path of a file in its store.
fn with_image(file: &str) -> (Workstation, String) {
    let here = Workstation::new();
    let release = boot_disk::testing::release(&here.store().join("build"), "1.0.0").unwrap();
    here.ok(&["image", "add", &release.dir().to_string_lossy()]);
    let path = here.store().join(file).display().to_string();
    (here, path)
}

#[test]
fn a_disk_image_has_its_arguments_and_replaces_no_file_unasked() {
    let (here, path) = with_image("host.raw");
    let disk = |more: &[&str]| here.run(&[&["image", "disk", &path, "--image", "1.0.0"], more].concat());
    assert_eq!(disk(&["--platform", "aws", "--append-karg", "a=1"]).code, 0);
    assert!(disk(&[]).err.contains("--force"));
    assert!(disk(&["-f", "--size", "500"]).err.contains("at least 1024 MiB"));
    let state = BootDisk::open(Device::open(path.as_ref()).unwrap()).unwrap().state().unwrap();
    assert_eq!(state.append, ["ignition.platform.id=aws", "a=1"]);
}

#[test]
fn an_image_for_another_architecture_is_refused() {
    let (here, path) = with_image("host.raw");
    let release = boot_disk::testing::release(&here.store().join("arm"), "2.0.0").unwrap();
    let mut manifest = release.manifest().clone();
    manifest.set_arch(hostos_api::Arch::Arm64);
    fs::write(release.dir().join("manifest.json"), serde_json::to_vec(&manifest).unwrap()).unwrap();
    let refused =
        here.run(&["image", "disk", &path, "--arch", "amd64", "--image", &release.dir().to_string_lossy()]);
    let message = "image 2.0.0 is built for arm64 and cannot run on an amd64 machine";
    assert!(refused.code == 1 && refused.err.contains(message), "{}", refused.err);
    assert!(!fs::exists(&path).unwrap());
}

#[test]
fn a_channel_is_signed_by_either_key_of_the_store() {
    let (here, www) = with_image("www");
    let keys = PublicKey::parse_all(&here.ok(&["image", "keys"])).unwrap();
    let publish = |key: &str, more: &[&str]| {
        let key = here.store().join("release-keys").join(key).display().to_string();
        here.ok(&[&["image", "publish", &www, "--key", &key], more].concat())
    };
    let read = |name: &str| fs::read(format!("{www}/{name}")).unwrap();
    let is_signed_by = |keys| PublicKey::any_signed(keys, &read("stable.json"), &read("stable.json.sig"));

    assert!(
        publish("signing.pem", &["--image", "1.0.0", "--version", "1.1.0", "--disk"])
            .starts_with("stable vm 1.1.0-")
    );
    assert!(is_signed_by(&keys[..1]) && read("1.1.0/vm/disk.qcow2.gz").starts_with(&[0x1f, 0x8b]));
    assert_eq!(publish("spare.pem", &["--withdraw", "1.1.0"]), "");
    assert!(is_signed_by(&keys[1..]) && !is_signed_by(&keys[..1]));
}
