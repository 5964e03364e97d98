//! Builds QEMU's command line. Every path is relative to the machine's directory, so the store can be moved and no path
//! contains a comma, which QEMU treats as a separator.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use boot_disk::root_drive;
use hostos_api::manifest::{DISK_INITRAMFS_FILE, ROOT_OFFSET};
use hostos_api::{Arch, FW_CFG_CONFIG, FW_CFG_IDENTITY, PORT_NAME, STATE_DISK};
use machine_core::driver::MachineDir;
use machine_core::emulator;
use machine_store::Image;

use crate::accel::Verdict;
use crate::config::{Network, QemuConfig, QemuOptions, mac};
use crate::directories::Transport;
use crate::{boot, directories, files, kernel_arguments};

/// Kernel arguments that reduce an idle machine's load on the workstation.
const FRUGAL: [&str; 3] = [
    // A large machine would fill 64 MiB with bounce buffers, which none of its devices needs.
    "swiotlb=noforce",
    // Proactive compaction wakes the machine twice a second. Instead, PID 1 compacts memory when needed.
    "sysctl.vm.compaction_proactiveness=0",
    // The lockup detector wakes each CPU every four seconds, and mostly detects a busy workstation.
    "nowatchdog",
];

/// Builds QEMU's arguments for this machine.
pub(crate) fn arguments(
    config: &QemuConfig,
    options: &QemuOptions,
    machine: &MachineDir,
    image: &Image,
    accel: &Verdict,
    transport: Transport,
) -> Vec<OsString> {
    let mut args = Arguments::default();
    args.add(["-nodefaults", "-no-user-config", "-daemonize", "-display", "none"]);
    // The guest must not run before the driver has grown its disk and opened its ports.
    args.add(["-S"]);
    args.pair("-pidfile", files::PID);
    args.pair("-name", format!("guest={},process=qemu-{}", machine.name, machine.name));
    args.pair("-uuid", machine.id.to_string());
    args.pair("-machine", emulator::machine_type(options.arch));
    if options.arch.is_amd64() {
        // Linux uses the HPET only during boot, but QEMU 10 would keep emulating its 250 ticks a second.
        args.pair("-machine", "hpet=off");
    }
    args.pair("-accel", if accel.kvm { "kvm" } else { "tcg,thread=multi" });
    args.pair("-cpu", emulator::cpu(options.arch, accel.kvm));
    args.pair("-m", config.memory.to_string());
    args.pair("-smp", config.cpu.to_string());
    // `-no-reboot` is only for direct boot. A machine with a boot loader may need to restart before it is ready, to
    // roll back an update.
    if options.boot.is_direct() {
        args.add(["-no-reboot"]);
        kernel(&mut args, config, options, machine, image, accel, transport);
    }
    // Errors are ignored, because the driver has already checked that the firmware is installed.
    if let Ok(Some(firmware)) = options.boot.firmware(options.arch) {
        args.pair("-bios", firmware);
    }
    control(&mut args, accel, transport);
    for (option, value) in directories::arguments(transport, &options.directories, config.memory) {
        args.pair(option, value);
    }
    network(&mut args, config, machine);
    args.pair("-fw_cfg", format!("name={FW_CFG_CONFIG},file={}", files::CONFIG));
    if machine.dir.join(files::IDENTITY).exists() {
        args.pair("-fw_cfg", format!("name={FW_CFG_IDENTITY},file={}", files::IDENTITY));
    }
    if machine.dir.join(machine_core::files::WORKSTATION).exists() {
        let name = hostos_api::workstation::FW_CFG;
        let file = machine_core::files::WORKSTATION;
        args.pair("-fw_cfg", format!("name={name},file={file}"));
    }
    if machine.dir.join(sleep_core::FILE).exists() {
        args.pair("-fw_cfg", format!("name={},file={}", sleep_core::FW_CFG, sleep_core::FILE));
    }
    if let Some(timeout) = scaled_timeout::raised() {
        args.pair("-fw_cfg", format!("name={},string={}", scaled_timeout::FW_CFG, timeout.as_secs()));
    }
    args.pair("-drive", drive(config));
    // Without a boot order, UEFI firmware first starts its drivers for all other devices.
    let order = if options.boot == crate::boot::Boot::Uefi { ",bootindex=0" } else { "" };
    args.pair("-device", format!("virtio-blk-pci,drive=state,serial={STATE_DISK}{order}"));
    args.pair("-device", "virtio-rng-pci");
    // Pages that the guest frees go back to this workstation.
    args.pair("-device", "virtio-balloon-pci,free-page-reporting=on");
    if boot::has_power_key(options) {
        args.pair("-device", "virtio-keyboard-pci");
    }
    // The root drive takes the last free slot, so that other devices keep their addresses and the user's disks keep
    // their names.
    if options.boot.is_direct() && has_root_drive(image) {
        let file = no_comma(&from_machine(machine, &image.initramfs()).to_string_lossy());
        args.pair(
            "-drive",
            format!("if=none,id=root,file={file},format=raw,offset={ROOT_OFFSET},readonly=on"),
        );
        args.pair(
            "-device",
            format!("virtio-blk-pci,drive=root,serial={},addr=1e,num-queues=1", root_drive::SERIAL),
        );
    }
    args.words
}

fn has_root_drive(image: &Image) -> bool {
    let manifest = &image.manifest;
    let has_root = manifest.files.get(&manifest.initramfs).is_some_and(|file| file.size > ROOT_OFFSET);
    let has_drivers = manifest.files.contains_key(DISK_INITRAMFS_FILE);
    has_root && has_drivers && manifest.features.iter().any(|feature| feature == root_drive::FEATURE)
}

#[derive(Default)]
struct Arguments {
    words: Vec<OsString>,
}

impl Arguments {
    fn add<const N: usize>(&mut self, words: [&str; N]) {
        self.words.extend(words.map(OsString::from));
    }

    fn pair(&mut self, option: &str, value: impl Into<OsString>) {
        self.words.push(option.into());
        self.words.push(value.into());
    }
}

fn kernel(
    args: &mut Arguments,
    config: &QemuConfig,
    options: &QemuOptions,
    machine: &MachineDir,
    image: &Image,
    accel: &Verdict,
    transport: Transport,
) {
    args.pair("-kernel", from_machine(machine, &image.kernel()));
    let initramfs =
        if has_root_drive(image) { image.dir.join(DISK_INITRAMFS_FILE) } else { image.initramfs() };
    args.pair("-initrd", from_machine(machine, &initramfs));
    let line =
        command_line(&image.manifest.cmdline, &config.cmdline, options.arch, accel, kvm_probe::tsc_khz);
    let line = directories::announce(kernel_arguments::apply(line, config), transport, &options.directories);
    args.pair("-append", line);
}

/// Builds the kernel command line: the release's arguments, those that every machine needs, then the user's.
fn command_line(
    release: &str,
    user: &str,
    arch: Arch,
    accel: &Verdict,
    measure_tsc_khz: fn() -> Option<u32>,
) -> String {
    let mut line = release.trim().to_owned();
    let mut need = |key: &str, word: &str| {
        let given = |words: &str| words.split_whitespace().any(|word| word.starts_with(key));
        if !given(release) && !given(user) {
            line.push(' ');
            line.push_str(word);
        }
    };
    need("console=", &format!("console={}", arch.console()));
    // With -no-reboot a panicked machine ends at once, instead of standing still.
    need("panic=", "panic=-1");
    if !accel.kvm && arch.is_amd64() {
        need("no_timer_check", "no_timer_check");
        // Emulated CPUs share one TSC, but cannot advertise that. Without this argument, Linux would use a timer
        // device, and each clock read would cost a system call and QEMU's global lock. Linux would also compare the TSC
        // with that device twice a second.
        need("tsc=", "tsc=reliable");
        // Linux would otherwise measure the TSC's frequency at boot. If a busy workstation preempts QEMU during that
        // measurement, the result is too low, and the machine's clock runs many times too fast until the next boot.
        if let Some(khz) = measure_tsc_khz() {
            need("tsc_early_khz=", &format!("tsc_early_khz={khz}"));
        }
    }
    for word in FRUGAL {
        need(word.split_inclusive('=').next().unwrap_or(word), word);
    }
    line.push(' ');
    line.push_str(user);
    line.trim().to_owned()
}

/// Adds the channels for control, console and reports. Reports go to a file, so the guest never blocks on them, and a
/// later command can read them from the beginning.
fn control(args: &mut Arguments, accel: &Verdict, transport: Transport) {
    for (id, socket) in [("control", files::CONTROL), ("query", files::QUERY)] {
        args.pair("-chardev", format!("socket,id={id},path={socket},server=on,wait=off"));
        args.pair("-mon", format!("chardev={id},mode=control"));
    }
    args.pair(
        "-chardev",
        format!(
            "socket,id=serial,path={},server=on,wait=off,logfile={},logappend=off",
            files::CONSOLE,
            files::SERIAL
        ),
    );
    args.pair("-serial", "chardev:serial");
    args.pair("-chardev", format!("file,id=report,path={}", files::REPORT));
    // Under emulation, ioeventfd would make QEMU's main loop poll the descriptors of all 64 queues whenever a timer
    // fires. That polling is a third of an idle machine's load.
    let events = if accel.kvm { "" } else { ",ioeventfd=off" };
    // Linux allocates queues for every possible port. Many ports are needed only if directories are shared over serial
    // ports.
    let ports = if transport == Transport::Virtiofs { ",max_ports=4" } else { "" };
    args.pair("-device", format!("virtio-serial-pci{events}{ports}"));
    args.pair("-device", format!("virtserialport,chardev=report,name={PORT_NAME}"));
}

fn network(args: &mut Arguments, config: &QemuConfig, machine: &MachineDir) {
    args.pair("-netdev", format!("user,id=net0,hostname={}", machine.name));
    args.pair("-device", format!("virtio-net-pci,netdev=net0,mac={},romfile=", config.mac));
    let second = match config.network {
        Network::User => return,
        Network::Cluster => {
            let switch = from_machine(machine, &machine.store.join(&config.network_switch));
            format!("stream,id=net1,server=off,addr.type=unix,addr.path={}", switch.display())
        }
        Network::Bridge => format!("bridge,id=net1,br={}", no_comma(&config.network_bridge)),
        Network::Tap => {
            format!("tap,id=net1,ifname={},script=no,downscript=no", no_comma(&config.network_interface))
        }
    };
    args.pair("-netdev", second);
    args.pair("-device", format!("virtio-net-pci,netdev=net1,mac={},romfile=", mac(machine.id, 1)));
}

fn drive(config: &QemuConfig) -> String {
    let mut drive =
        format!("if=none,id=state,file={},format=qcow2,discard=unmap,detect-zeroes=unmap", files::DISK);
    for (option, word) in [("cache", &config.cache_mode), ("aio", &config.io_mode)] {
        if !word.is_empty() {
            drive.push_str(&format!(",{option}={word}"));
        }
    }
    drive
}

/// Escapes a value from the user for QEMU by doubling its commas.
fn no_comma(word: &str) -> String {
    word.replace(',', ",,")
}

/// Makes a path in the store relative to the machine's directory. Other paths are returned unchanged.
fn from_machine(machine: &MachineDir, path: &Path) -> PathBuf {
    match path.strip_prefix(&machine.store) {
        Ok(inside) => {
            let up = machine.relative_dir().components().count();
            std::iter::repeat_n("..", up).collect::<PathBuf>().join(inside)
        }
        Err(_) => path.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn machine(store: &str) -> MachineDir {
        MachineDir {
            store: store.into(),
            dir: Path::new(store).join("machines/w1"),
            name: "w1".parse().expect("a name"),
            id: Uuid::from_u128(1),
        }
    }

    fn image(store: &str) -> Image {
        let manifest = serde_json::from_value(serde_json::json!({
            "format": 1, "version": "1.0.0", "flavor": "vm", "kernel_version": "6.1",
            "cmdline": "console=ttyS0 quiet", "kernel": "vmlinuz", "initramfs": "initrd", "files": {},
        }));
        let dir = Path::new(store).join("images/1.0.0-x");
        Image { id: "1.0.0-x".into(), dir, manifest: manifest.expect("a manifest") }
    }

    #[test]
    fn no_argument_names_the_place_of_the_store() {
        let config = QemuConfig {
            network: Network::Cluster,
            network_switch: "clusters/c/s".into(),
            ..QemuConfig::new("w1", Uuid::from_u128(1), "x")
        };
        let tcg = Verdict { kvm: false, reason: String::new() };
        let args = arguments(
            &config,
            &QemuOptions::default(),
            &machine("/home/me,too/.rmachine"),
            &image("/home/me,too/.rmachine"),
            &tcg,
            Transport::Virtiofs,
        );
        let text: Vec<_> = args.iter().map(|word| word.to_string_lossy()).collect();
        assert!(text.iter().all(|word| !word.contains("me,too")), "{text:?}");
        assert!(text.contains(&"../../images/1.0.0-x/vmlinuz".into()), "{text:?}");
        assert!(text.iter().any(|word| word.ends_with("addr.path=../../clusters/c/s")), "{text:?}");
        assert!(!text.iter().any(|word| word.contains("hostfwd")), "forwards come over QMP");
    }

    #[test]
    fn what_the_user_chooses_of_disk_and_network_is_handed_on() {
        let mut config = QemuConfig::new("w1", Uuid::from_u128(1), "x");
        assert!(!drive(&config).contains("cache="));
        config.cache_mode = "none".into();
        config.io_mode = "native".into();
        assert!(drive(&config).ends_with(",cache=none,aio=native"));
        config.network = Network::Tap;
        config.network_interface = "tap0,x".into();
        let tcg = Verdict { kvm: false, reason: String::new() };
        let args = arguments(
            &config,
            &QemuOptions::default(),
            &machine("/s"),
            &image("/s"),
            &tcg,
            Transport::Serial,
        );
        let tap = "tap,id=net1,ifname=tap0,,x,script=no,downscript=no";
        assert!(args.iter().any(|word| word == tap), "{args:?}");
    }

    #[test]
    fn the_kernel_gets_what_it_needs_once() {
        let tcg = Verdict { kvm: false, reason: String::new() };
        let kvm = Verdict { kvm: true, reason: String::new() };
        let khz = || Some(2_000_000);
        let frugal = FRUGAL.join(" ");
        assert_eq!(
            command_line("console=ttyS0 quiet", "", Arch::Amd64, &tcg, khz),
            format!(
                "console=ttyS0 quiet panic=-1 no_timer_check tsc=reliable tsc_early_khz=2000000 {frugal}"
            )
        );
        assert_eq!(
            command_line("panic=5", "debug console=tty0", Arch::Amd64, &kvm, khz),
            format!("panic=5 {frugal} debug console=tty0")
        );
        assert!(!command_line("", "swiotlb=force", Arch::Amd64, &kvm, khz).contains("noforce"));
        assert!(!command_line("", "tsc_early_khz=1000", Arch::Amd64, &tcg, khz).contains("2000000"));
        assert!(!command_line("", "", Arch::Amd64, &tcg, || None).contains("tsc_early_khz"));
        assert_eq!(
            command_line("", "", Arch::Arm64, &tcg, khz),
            format!("console=ttyAMA0 panic=-1 {frugal}")
        );
    }

    #[test]
    fn an_arm_machine_without_firmware_has_a_keyboard_for_its_power_key() {
        let config = QemuConfig::new("w1", Uuid::nil(), "x");
        let tcg = Verdict { kvm: false, reason: String::new() };
        let has = |arch, boot, word: &str| {
            let options = QemuOptions { arch, boot, ..QemuOptions::default() };
            arguments(&config, &options, &machine("/s"), &image("/s"), &tcg, Transport::Serial)
                .contains(&word.into())
        };
        assert!(has(Arch::Arm64, crate::Boot::Kernel, "virt,gic-version=max"));
        assert!(has(Arch::Arm64, crate::Boot::Kernel, "virtio-keyboard-pci"));
        assert!(!has(Arch::Arm64, crate::Boot::Uefi, "virtio-keyboard-pci"));
        assert!(!has(Arch::Amd64, crate::Boot::Kernel, "virtio-keyboard-pci"));
    }
}
