//! `rmachine pxe try`: a QEMU machine with nothing but a network card on the cluster's switch.
//!
//! It takes the same steps as real hardware. If no `pxe serve` runs, this command serves too.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use clap::Args;
use hostos_api::Arch;
use machine_core::size::mebibytes;
use machine_pxe::{Approval, Mac};
use machine_types::MachineName;

use super::{Cluster, Serve, approve, forget, inventory_file, known, now, serve, update};
use crate::commands::tools::only_cluster;
use crate::context::Context;
use crate::failure::Failure;
use crate::switch;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(super) struct Try {
    #[command(flatten)]
    cluster: Cluster,
    /// Approve the machine at once
    #[arg(long)]
    approve: bool,
    /// Approve it, under this name
    #[arg(long, value_name = "NAME")]
    name: Option<MachineName>,
    /// Its hardware address [default: a new one]
    #[arg(long)]
    mac: Option<Mac>,
    /// Its memory, as 512M or 2G
    #[arg(long, default_value = "1G", value_name = "SIZE", value_parser = mebibytes)]
    memory: u32,
}

pub(super) fn run(context: &Context, args: &Try) -> Result<ExitCode, Failure> {
    let cluster = only_cluster(context, args.cluster.cluster.as_ref())?;
    let [_, a, b, c] = std::process::id().to_be_bytes();
    let mac = args.mac.unwrap_or(Mac([0x52, 0x54, 0x01, a, b, c]));
    if let Some(name) = &args.name {
        approve::is_free(context, &cluster, name, mac)?;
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
            let args = Serve { cluster: Cluster { cluster: Some(cluster.clone()) }, ..Serve::default() };
            serve::serve(context, &args, &stop)
        });
        let marker = context.store.cluster(&cluster).join(crate::cluster::PXE);
        while !marker.exists() && !server.is_finished() {
            thread::sleep(POLL_INTERVAL);
        }
        let booted = if server.is_finished() { Ok(()) } else { boot(context, &cluster, mac, args, &stop) };
        stop.store(true, Ordering::SeqCst);
        server.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(booted)
    })?;
    if !was_known && is_known() {
        forget(context, &cluster, mac)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Runs the machine until `stop` is set. It is an error if it ends by itself.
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
    let mut qemu = Qemu::start(context, cluster, mac, args.memory, &console).map_err(|error| {
        Failure::because(format!("could not start {}", Arch::NATIVE.qemu_program()), &error)
    })?;
    if args.approve || args.name.is_some() {
        update(&inventory, |inventory| {
            inventory.approve(mac, args.name.as_ref().map(ToString::to_string), Approval::Always)
        })?;
    }
    eprintln!("an empty machine {mac} runs until Ctrl-C; its console: {}", console.display());
    loop {
        let has_ended = !matches!(qemu.0.try_wait(), Ok(None));
        // Ctrl-C reaches QEMU too, and perhaps first.
        thread::sleep(POLL_INTERVAL);
        if stop.load(Ordering::SeqCst) || context.cancel().is_cancelled() {
            let _ = fs::remove_file(&console);
            return Ok(());
        }
        if has_ended {
            break;
        }
    }
    let reason = reason(&String::from_utf8_lossy(&fs::read(&console).unwrap_or_default()));
    update(&inventory, |inventory| {
        inventory.hear(mac, None, now()).trouble = Some(format!("stopped: {reason}"))
    })?;
    Err(Failure::new(format!("machine {mac} stopped: {reason}"))
        .hint(format!("see {}; `rmachine pxe forget {mac}` takes it off the list", console.display())))
}

/// The line of a console that best explains why its machine stopped.
fn reason(console: &str) -> String {
    let lines = || console.lines().map(str::trim).filter(|line| !line.is_empty());
    let signs = ["No space left", "Kernel panic", "Could not", "failed:"];
    let line = signs
        .iter()
        .find_map(|sign| lines().find(|line| line.contains(sign)))
        .or_else(|| lines().next_back());
    line.unwrap_or("its console is empty; it may have too little --memory").replace(char::is_control, "")
}

/// Killed when dropped: it has no disk to harm.
struct Qemu(Child);

impl Qemu {
    fn start(
        context: &Context,
        cluster: &MachineName,
        mac: Mac,
        memory: u32,
        console: &Path,
    ) -> io::Result<Self> {
        let accel = if kvm_probe::probe(Path::new("/dev/kvm")).usable { "kvm" } else { "tcg" };
        let netdev = format!("stream,id=n,server=off,addr.type=unix,addr.path={}", switch::socket(cluster));
        let log = File::create(console)?;
        let machine = format!("{},graphics=off", Arch::NATIVE.qemu_machine());
        Command::new(Arch::NATIVE.qemu_program())
            .args(["-nodefaults", "-machine", &machine, "-accel", accel, "-cpu", "max"])
            .args(["-m", &memory.to_string(), "-display", "none", "-serial", "stdio"])
            // Firmware that finds nothing to boot ends the machine, as a panic does.
            .args(["-no-reboot", "-boot", "reboot-timeout=0", "-device", "virtio-rng-pci"])
            .args(["-netdev", &netdev, "-device", &format!("virtio-net-pci,netdev=n,mac={mac},bootindex=0")])
            // The socket's path is relative, since it must be short.
            .current_dir(context.store.root())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .map(Self)
    }
}

impl Drop for Qemu {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}
