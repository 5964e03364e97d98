//! `rmachine pxe try`: boots a QEMU machine that has only a network card, connected to the cluster's switch.
//!
//! The machine boots in the same steps as real hardware. If `pxe serve` is not running, this command also runs the boot
//! server.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use clap::Args;
use hostos_api::Arch;
use machine_cluster::{cluster, switch};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::emulator;
use machine_core::size::mebibytes;
use machine_pxe::dhcp::ARM64_LOADER;
use machine_pxe::{Approval, Mac, Progress, loader_dirs, read_loader};
use machine_types::MachineName;

use super::{Cluster, Serve, approve, forget, inventory_file, known, now, serve, update};
use crate::current::named_or_current;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(super) struct Try {
    #[command(flatten)]
    cluster: Cluster,
    /// Approve the machine at once
    #[arg(long)]
    approve: bool,
    /// Approve the machine and give it this name
    #[arg(long, value_name = "NAME")]
    name: Option<MachineName>,
    /// Hardware address of the machine [default: a new address]
    #[arg(long)]
    mac: Option<Mac>,
    /// Amount of memory, such as 512M or 2G
    #[arg(long, default_value = "1G", value_name = "SIZE", value_parser = mebibytes)]
    memory: u32,
    /// CPU architecture: amd64 or arm64 [default: same as this workstation]
    #[arg(long, default_value_t = Arch::NATIVE, hide_default_value = true)]
    arch: Arch,
}

pub(super) fn run(context: &Context, args: &Try) -> Result<ExitCode, Failure> {
    let cluster = named_or_current(context, args.cluster.cluster.as_ref())?;
    let [_, a, b, c] = std::process::id().to_be_bytes();
    let mac = args.mac.unwrap_or(Mac([0x52, 0x54, 0x01, a, b, c]));
    if let Some(name) = &args.name {
        approve::is_free(context, &cluster, name, mac)?;
    }
    if args.arch == Arch::Arm64 {
        emulator::firmware(args.arch)?;
        let dirs = loader_dirs(context.store.root());
        read_loader(&dirs, ARM64_LOADER).map_err(|reason| {
            Failure::new(reason)
                .hint(format!("install that package, or copy the file to {}", dirs[0].display()))
                .code(3)
        })?;
    }
    let is_known = || known(context, &cluster).iter().any(|machine| machine.mac == mac);
    let was_known = is_known();
    let needs_server = serve::lock_switch(context, &cluster)?.is_some();
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        let server = scope.spawn(|| {
            if !needs_server {
                serve::report_progress(context, &cluster, &stop);
                return Ok(ExitCode::SUCCESS);
            }
            let args = Serve {
                cluster: Cluster { cluster: Some(cluster.clone()) },
                arch: Some(args.arch),
                ..Serve::default()
            };
            serve::serve(context, &args, &stop)
        });
        let marker = context.store.cluster(&cluster).join(cluster::PXE);
        while !marker.exists() && !server.is_finished() {
            thread::sleep(POLL_INTERVAL);
        }
        let booted = if server.is_finished() { Ok(()) } else { boot(context, &cluster, mac, args, &stop) };
        stop.store(true, Ordering::SeqCst);
        server.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(booted)
    })?;
    if !was_known && is_known() {
        return forget(context, &cluster, mac);
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs the machine until `stop` is set. Fails if the machine ends by itself.
fn boot(
    context: &Context,
    cluster: &MachineName,
    mac: Mac,
    args: &Try,
    stop: &AtomicBool,
) -> Result<(), Failure> {
    let inventory = inventory_file(context, cluster);
    let console = context.store.cluster(cluster).join(format!("pxe-{mac}.log").replace(':', ""));
    switch::ensure(context, Some(cluster))?;
    let start = || {
        Qemu::start(context, cluster, mac, args, &console).map_err(|error| {
            Failure::because(format!("could not start {}", args.arch.qemu_program()), &error)
                .hint(emulator::install_hint(args.arch))
        })
    };
    let mut qemu = start()?;
    if args.approve || args.name.is_some() {
        update(&inventory, |inventory| {
            inventory.approve(mac, args.name.as_ref().map(ToString::to_string), Approval::Always)
        })?;
    }
    eprintln!("an empty machine {mac} runs until Ctrl-C; its console: {}", console.display());
    let shown = || String::from_utf8_lossy(&fs::read(&console).unwrap_or_default()).into_owned();
    loop {
        let has_ended = !matches!(qemu.process.try_wait(), Ok(None));
        // Wait before checking for cancellation, because Ctrl-C may end QEMU before this process notices the signal.
        thread::sleep(POLL_INTERVAL);
        if stop.load(Ordering::SeqCst) || context.cancel().is_cancelled() {
            let _ = fs::remove_file(&console);
            return Ok(());
        }
        if !has_ended {
            continue;
        }
        // QEMU also exits when the machine restarts.
        let has_joined =
            known(context, cluster).iter().any(|it| it.mac == mac && it.progress == Progress::Joined);
        if !has_joined || !shown().contains("reboot: Restarting system") {
            break;
        }
        qemu = start()?;
    }
    let reason = reason(&shown());
    update(&inventory, |inventory| {
        inventory.hear(mac, None, now()).trouble = Some(format!("stopped: {reason}"))
    })?;
    Err(Failure::new(format!("machine {mac} stopped: {reason}"))
        .hint(format!("see {}; `rmachine pxe forget {mac}` takes it off the list", console.display())))
}

/// Returns the line of a console that best explains why its machine stopped.
fn reason(console: &str) -> String {
    let lines = || console.lines().map(str::trim).filter(|line| !line.is_empty());
    let signs = ["No space left", "Kernel panic", "Could not", "failed:"];
    let line = signs
        .iter()
        .find_map(|sign| lines().find(|line| line.contains(sign)))
        .or_else(|| lines().next_back());
    line.unwrap_or("its console is empty; it may have too little --memory").replace(char::is_control, "")
}

/// A QEMU process that is killed when dropped, which is safe because it has no disk.
struct Qemu {
    process: Child,
}

impl Qemu {
    fn start(
        context: &Context,
        cluster: &MachineName,
        mac: Mac,
        &Try { arch, memory, .. }: &Try,
        console: &Path,
    ) -> io::Result<Self> {
        let kvm = arch == Arch::NATIVE && kvm_probe::probe(Path::new("/dev/kvm")).usable;
        // An Arm machine has no BIOS, and gets iPXE from the server.
        let firmware = if arch.is_amd64() { None } else { emulator::firmware(arch).ok() };
        let netdev = format!("stream,id=n,server=off,addr.type=unix,addr.path={}", switch::socket(cluster));
        let log = File::create(console)?;
        let machine = format!("{},graphics=off", emulator::machine_type(arch));
        // Distributions ship option ROMs for x86 only.
        let card =
            format!("virtio-net-pci,netdev=n,mac={mac},bootindex=0{}", firmware.map_or("", |_| ",romfile="));
        Command::new(arch.qemu_program())
            .args(["-nodefaults", "-machine", &machine, "-accel", if kvm { "kvm" } else { "tcg" }])
            .args(["-cpu", emulator::cpu(arch, kvm)])
            .args(firmware.into_iter().flat_map(|path| ["-bios", path]))
            .args(["-m", &memory.to_string(), "-display", "none", "-serial", "stdio"])
            // QEMU exits if the firmware finds nothing to boot, as it does after a kernel panic.
            .args(["-no-reboot", "-boot", "reboot-timeout=0", "-device", "virtio-rng-pci"])
            .args(["-netdev", &netdev, "-device", &card])
            // The socket's path is relative, since it must be short.
            .current_dir(context.store.root())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .map(|process| Self { process })
    }
}

impl Drop for Qemu {
    fn drop(&mut self) {
        let _ = (self.process.kill(), self.process.wait());
    }
}
