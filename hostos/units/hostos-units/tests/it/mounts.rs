//! Tests of mount, device and swap units, with the supervisor in a private mount namespace.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::world::World;

/// A loop device with an ext4 filesystem, detached when it is dropped.
struct Disk {
    device: PathBuf,
    label: String,
    _image: tempfile::NamedTempFile,
}

impl Disk {
    fn attach() -> Option<Self> {
        let image = tempfile::NamedTempFile::new().expect("a temporary file");
        image.as_file().set_len(16 << 20).expect("it is sparse");
        let label = format!("units {}", std::process::id());
        let made = Command::new("mke2fs").args(["-q", "-t", "ext4", "-L", &label]).arg(image.path()).status();
        let output = Command::new("losetup").args(["-f", "--show"]).arg(image.path()).output();
        let is_formatted = made.is_ok_and(|status| status.success());
        let Some(output) = output.ok().filter(|output| is_formatted && output.status.success()) else {
            must_run::skip("needs mke2fs and a free loop device");
            return None;
        };
        let device = PathBuf::from(String::from_utf8_lossy(&output.stdout).trim());
        Some(Self { device, label, _image: image })
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("losetup").arg("-d").arg(&self.device).status();
    }
}

/// Converts a path to a unit name.
fn unit_name(path: &str) -> String {
    let odd = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '/' | '.' | '_' | ':');
    let one =
        |c: char| if odd(c) { format!("\\x{:02x}", u32::from(c)) } else { c.to_string().replace('/', "-") };
    path.trim_matches('/').chars().map(one).collect()
}

fn is_mounted(world: &World, place: &str) -> bool {
    let mounts = fs::read_to_string(format!("/proc/{}/mounts", world.pid())).expect("readable");
    mounts.lines().any(|line| line.split(' ').nth(1) == Some(place))
}

/// Checks a mount unit in Butane's style. The unit names its device by a udev symlink, requires a filesystem check, and
/// gives no filesystem type.
#[test]
fn a_filesystem_is_found_by_its_label_and_type() {
    let (Some(world), Some(disk)) = (World::with_own_mounts(), Disk::attach()) else { return };
    let place = tempfile::tempdir().expect("temp dir");
    let place = place.path().join("data").display().to_string();
    let link = format!("/dev/disk/by-label/{}", disk.label.replace(' ', "\\x20"));
    let device = unit_name(&link);
    let name = format!("{}.mount", unit_name(&place));
    for what in [link.clone(), format!("LABEL={}", disk.label), disk.device.display().to_string()] {
        world.write_unit(
            &name,
            &format!(
                "[Unit]\nRequires=systemd-fsck@{device}.service\nAfter=systemd-fsck@{device}.service {device}.device\n\
                 BindsTo={device}.device\n[Mount]\nWhat={what}\nWhere={place}\n[Install]\nRequiredBy=local-fs.target\n"
            ),
        );
        assert_eq!(world.systemctl(&["daemon-reload"]).0, 0);
        assert_eq!(world.systemctl(&["start", &name]).0, 0, "{what}: {}", world.log_of(&name));
        assert_eq!(world.property(&name, "SubState"), "mounted", "{what}");
        assert!(is_mounted(&world, &place), "{what}");
        assert_eq!(world.systemctl(&["stop", &name]).0, 0, "{what}");
        assert!(!is_mounted(&world, &place), "{what}");
    }
    assert_eq!(world.property(&format!("{device}.device"), "SubState"), "plugged");
    assert_eq!(world.property(&format!("systemd-fsck@{device}.service"), "ActiveState"), "active");
}

#[test]
fn a_line_of_fstab_is_a_unit() {
    let Some(world) = World::with_own_mounts() else { return };
    let etc = world.units.with_file_name("etc");
    fs::create_dir_all(&etc).expect("a directory");
    let place = tempfile::tempdir().expect("temp dir");
    let place = place.path().join("data").display().to_string();
    let name = format!("{}.mount", unit_name(&place));
    fs::write(etc.join("fstab"), format!("tmpfs {place} tmpfs size=1m,nofail 0 0\n")).expect("a file");
    assert_eq!(world.systemctl(&["daemon-reload"]).0, 0);
    assert_eq!(world.systemctl(&["restart", "local-fs.target"]).0, 0);
    world.await_property(&name, "SubState", "mounted");
    assert!(is_mounted(&world, &place));
    assert_eq!(world.systemctl(&["stop", &name]).0, 0);
}

#[test]
fn what_cannot_be_mounted_fails_in_time_and_says_why() {
    let Some(world) = World::with_own_mounts() else { return };
    let dir = tempfile::tempdir().expect("temp dir");
    let place = |name: &str| dir.path().join(name).display().to_string();
    let mount = |what: &str, name: &str| {
        let unit = format!("{}.mount", unit_name(&place(name)));
        world.write_unit(&unit, &format!("[Mount]\nWhat={what}\nWhere={}\nTimeoutSec=1\n", place(name)));
        unit
    };
    let image = place("image");
    fs::write(&image, vec![0; 1 << 20]).expect("a file");
    let swap = format!("{}.swap", unit_name(&image));
    world.write_unit(&swap, &format!("[Swap]\nWhat={image}\n"));
    for (unit, reason) in [
        (mount("/dev/disk/by-label/nothing-has-this", "absent"), "State 'mounting' timed out."),
        (mount(&image, "file"), "an image file needs a loop device"),
        (swap, "nothing known is on it, not swap space"),
    ] {
        assert_eq!(world.systemctl(&["start", &unit]).0, 1, "{unit}");
        assert_eq!(world.property(&unit, "ActiveState"), "failed", "{unit}");
        let log = world.log_of(&unit);
        assert!(log.contains(reason), "{log}");
    }
}

#[test]
fn a_busy_filesystem_stays_mounted_unless_its_unit_is_lazy() {
    let Some(world) = World::with_own_mounts() else { return };
    let dir = tempfile::tempdir().expect("temp dir");
    for (is_lazy, state) in [(false, "active\n"), (true, "inactive\n")] {
        let place = dir.path().join(is_lazy.to_string()).display().to_string();
        let name = format!("{}.mount", unit_name(&place));
        world.write_unit(
            &name,
            &format!("[Mount]\nWhat=tmpfs\nWhere={place}\nType=tmpfs\nLazyUnmount={is_lazy}\n"),
        );
        assert_eq!(world.systemctl(&["start", &name]).0, 0);
        let _user = fs::File::create(format!("/proc/{}/root{place}/log", world.pid())).expect("a file");
        assert_eq!(world.systemctl(&["stop", &name]).0 == 0, is_lazy);
        assert_eq!(world.systemctl(&["is-active", &name]).1, state);
        assert_eq!(is_mounted(&world, &place), !is_lazy);
    }
}
