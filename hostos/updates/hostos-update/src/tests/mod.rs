//! Tests the updater with a directory as the machine, a file as its disk, and a real release source.

mod installing;
mod sources;
mod trials;

use std::fs;
use std::path::PathBuf;

use boot_disk::device::Device;
use boot_disk::{BootDisk, ImageOptions, Release};
use hostos_api::update::Status;
use machine_release::SigningKey;
use machine_release::publish::Publisher;
use update_core::{Slot, paths};

use crate::daemon::Daemon;
use crate::host::{Host, IMAGE_KEYS, SETTINGS, now, replace};

struct Machine {
    host: Host,
    /// The private halves of the image's two trusted release keys: the main key and the spare key.
    keys: [SigningKey; 2],
    _root: tempfile::TempDir,
}

fn new_key() -> SigningKey {
    SigningKey::parse(&SigningKey::generate_pem().unwrap()).unwrap()
}

impl Machine {
    /// Creates a machine that runs 1.0.0 and has a directory as its release source.
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let machine =
            Self { host: Host::at(root.path()).unwrap(), keys: [new_key(), new_key()], _root: root };
        boot_disk::write_image(&machine.build("1.0.0"), &machine.host.path("disk"), &ImageOptions::default())
            .unwrap();
        for (path, key) in IMAGE_KEYS.iter().zip(&machine.keys) {
            machine.write(path, &key.public_pem());
        }
        machine.write("/proc/sys/kernel/hostname", "m1");
        machine.write("/dev/watchdog0", "");
        machine.configure("");
        machine.boot();
        machine
    }

    fn write(&self, path: &str, text: &str) {
        replace(&self.host.path(path), text.as_bytes()).unwrap();
    }

    fn source(&self) -> PathBuf {
        self.host.path("source")
    }

    fn configure(&self, more: &str) {
        self.write(SETTINGS, &format!("SOURCE={}\n{more}", self.source().display()));
    }

    fn build(&self, version: &str) -> Release {
        boot_disk::testing::release(&self.host.path(version), version).unwrap()
    }

    fn publisher(&self) -> Publisher {
        Publisher::open(&self.source(), "stable", now()).unwrap()
    }

    fn publish(&self, version: &str) {
        let mut publisher = self.publisher();
        publisher.add(&self.build(version), &self.keys[0]).unwrap();
        publisher.commit(&self.keys[..1], None).unwrap();
    }

    fn publish_for_another_architecture(&self, version: &str) {
        let built = self.build(version);
        let mut manifest = built.manifest().clone();
        manifest.features.push("arch=riscv64".into());
        let foreign = Release::new(built.dir(), serde_json::to_vec(&manifest).unwrap()).unwrap();
        let mut publisher = self.publisher();
        publisher.add(&foreign, &self.keys[0]).unwrap();
        publisher.commit(&self.keys[..1], None).unwrap();
    }

    fn disk(&self) -> BootDisk<Device> {
        BootDisk::open(Device::open(&self.host.path("disk")).unwrap()).unwrap()
    }

    fn next_slot(&self) -> Slot {
        self.disk().state().unwrap().next_slot()
    }

    /// Simulates the boot loader and PID 1, and returns the booted slot.
    fn boot(&self) -> Slot {
        let slot = self.next_slot();
        let mut disk = self.disk();
        let trial = if slot == disk.state().unwrap().good { "" } else { "rmachine.trial=60" };
        disk.change_state(|state| {
            state.trial.iter_mut().for_each(|trial| trial.tries = trial.tries.saturating_sub(1))
        })
        .unwrap();
        self.write("/proc/cmdline", &format!("rmachine.disk= rmachine.slot={slot} {trial}"));
        let built = self.host.path(&disk.release(slot).unwrap().id().version);
        for name in boot_disk::loader::FILES {
            let copy = self.host.path(boot_disk::loader::DIRECTORY).join(name);
            replace(&copy, &fs::read(built.join(name)).unwrap()).unwrap();
        }
        let _ = fs::remove_dir_all(self.host.path("/run"));
        fs::create_dir_all(self.host.path("/run/hostos")).unwrap();
        std::os::unix::fs::symlink(self.host.path("disk"), self.host.path(paths::BOOT_DISK)).unwrap();
        slot
    }

    /// Runs one round of a new daemon. There is no supervisor, so the round ends at the point where the machine would
    /// restart.
    fn round(&self) -> Status {
        Daemon::new(&self.host).round().unwrap();
        self.host.status().unwrap()
    }

    #[track_caller]
    fn assert_stays(&self, message: &str) {
        let status = self.round().to_string();
        assert!(status.starts_with("release 1.0.0-") && status.contains(message), "{status}");
        assert_eq!(self.next_slot(), Slot::A);
    }
}
