//! Changes the memory, CPUs and disk size of an existing machine. A change is stored, and takes effect at the next
//! start.

use machine_core::driver::DriverError;
use machine_core::resources::{Change, Resources};
use machine_store::Image;
use machine_types::MachineName;
use uuid::Uuid;

use crate::check::check_shape;
use crate::config::{Next, QemuConfig, QemuOptions, mac};

/// The memory in bytes that a machine needs in addition to the size of its compressed release. The release stays in
/// memory until it is copied to the disk.
const BESIDE_RELEASE: u64 = 96 << 20;

/// Returns a machine's current resources, and the resources that it will have after its next start.
pub(crate) fn of(config: &QemuConfig, options: &QemuOptions) -> (Resources, Resources) {
    let now = Resources { memory: config.memory, cpus: config.cpu, disk: config.disk_size };
    let next = |next: Next| Resources { memory: next.memory, cpus: next.cpu, disk: next.disk_size };
    (now, options.next.map_or(now, next))
}

/// Records a change for the next start, and returns the resulting resources.
pub(crate) fn change(
    config: &QemuConfig,
    options: &mut QemuOptions,
    change: &Change,
    image: &Image,
) -> Result<Resources, DriverError> {
    let (now, next) = of(config, options);
    // Validate against the disk's current size: a pending increase may be withdrawn, but the disk itself cannot shrink.
    let new = change.apply(Resources { disk: now.disk, ..next })?;
    let new = Resources { disk: change.disk.unwrap_or(next.disk), ..new };
    let shape = QemuConfig { memory: new.memory, cpu: new.cpus, disk_size: new.disk, ..config.clone() };
    check_shape(&shape)?;
    let least = (image.size() + BESIDE_RELEASE) >> 20;
    if u64::from(new.memory) < least {
        return Err(DriverError::check(format!(
            "{} MiB of memory are too few for the image {}",
            new.memory, image.id
        ))
        .hint(format!("it needs at least {least}, and 256 to run something")));
    }
    options.next = (new != now).then_some(Next { memory: new.memory, cpu: new.cpus, disk_size: new.disk });
    Ok(new)
}

/// Applies the pending change when the machine starts.
pub(crate) fn begin(config: &mut QemuConfig, options: &mut QemuOptions) {
    if let Some(Next { memory, cpu, disk_size }) = options.next.take() {
        config.memory = memory;
        config.cpu = cpu;
        config.disk_size = disk_size;
    }
}

/// Returns the machine's config under another name.
pub(crate) fn renamed(config: &QemuConfig, name: &MachineName) -> QemuConfig {
    let QemuConfig { machine_name, ssh_key_path, .. } = QemuConfig::new(name.as_str(), Uuid::nil(), "");
    QemuConfig { machine_name, ssh_key_path, ..config.clone() }
}

/// Returns the config of a clone, which gets its own MAC address and its own host ports.
pub(crate) fn copied(config: &QemuConfig, name: &MachineName, id: Uuid) -> QemuConfig {
    let mut copy = QemuConfig { mac: mac(id, 0), pinned: Vec::new(), ..renamed(config, name) };
    for forward in &mut copy.forwards {
        forward.host_port = 0;
    }
    copy.note_ports();
    copy
}

#[cfg(test)]
mod tests {
    use machine_core::driver::ErrorKind;

    use super::*;

    fn image(size: u64) -> Image {
        let manifest = serde_json::from_value(serde_json::json!({
            "format": 1, "version": "1.0.0", "flavor": "vm", "kernel_version": "6.1", "cmdline": "",
            "kernel": "k", "initramfs": "i", "files": {"k": {"sha256": "", "size": size}},
        }));
        Image { id: "1.0.0-x".into(), dir: "/x".into(), manifest: manifest.expect("a manifest") }
    }

    #[test]
    fn a_change_waits_for_the_next_start_and_can_be_taken_back() {
        let mut config = QemuConfig::new("w1", Uuid::nil(), "x");
        let mut options = QemuOptions::default();
        let larger = Change { memory: Some(2048), disk: Some(40_000), ..Change::default() };
        change(&config, &mut options, &larger, &image(0)).expect("fine");
        assert_eq!((config.memory, config.disk_size), (1024, 20_000), "it runs with what it has");
        let cpus = Change { cpus: Some(2), ..Change::default() };
        let next = change(&config, &mut options, &cpus, &image(0)).expect("fine");
        assert_eq!(next, Resources { memory: 2048, cpus: 2, disk: 40_000 });
        let back = Change { memory: Some(1024), cpus: Some(1), disk: Some(20_000) };
        change(&config, &mut options, &back, &image(0)).expect("nothing has grown yet");
        assert_eq!(options, QemuOptions::default());
        change(&config, &mut options, &larger, &image(0)).expect("fine");
        begin(&mut config, &mut options);
        assert_eq!((config.memory, config.disk_size, options.next), (2048, 40_000, None));
        assert_eq!(
            change(&config, &mut options, &back, &image(0)).expect_err("it has grown").kind,
            ErrorKind::Check
        );
    }

    #[test]
    fn what_cannot_work_changes_nothing() {
        let config = QemuConfig::new("w1", Uuid::nil(), "x");
        let mut options = QemuOptions::default();
        for (wanted, size) in [
            (Change { memory: Some(64), ..Change::default() }, 0),
            (Change { memory: Some(140), ..Change::default() }, 50 << 20),
            (Change { cpus: Some(0), ..Change::default() }, 0),
            (Change { disk: Some(u64::MAX), ..Change::default() }, 0),
        ] {
            assert!(change(&config, &mut options, &wanted, &image(size)).is_err(), "{wanted:?}");
            assert_eq!(options, QemuOptions::default());
        }
    }

    #[test]
    fn a_copy_shares_no_port_and_no_address() {
        let mut config = QemuConfig::new("w1", Uuid::from_u128(1), "x");
        config.open(crate::ENGINE_PORT, 2376);
        let name: MachineName = "w2".parse().expect("a name");
        let copy = copied(&config, &name, Uuid::from_u128(2 << 100));
        assert!(copy.forwards.iter().all(|forward| forward.host_port == 0) && copy.pinned.is_empty());
        assert_ne!(copy.mac, config.mac);
        assert_eq!(
            (&*copy.machine_name, &*copy.ssh_key_path, copy.engine_port),
            ("w2", "machines/w2/id_ed25519", 0)
        );
        let same = renamed(&config, &name);
        assert_eq!((same.forwards, same.pinned, same.mac), (config.forwards, config.pinned, config.mac));
    }
}
