//! `rmachine pxe serve`: serves network boots, and prints each machine's progress.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use hostos_api::Arch;
use hostos_api::manifest::Flavor;
use machine_cluster::kv::Kv;
use machine_cluster::{cluster, member, routing, switch};
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_core::cluster::Cluster;
use machine_pxe::groups::Groups;
use machine_pxe::{BootServer, Config, Inventory, Progress, Release, loader_dirs, sockets, wire};
use machine_types::MachineName;

use super::host::ClusterHost;
use super::{Serve, inventory_file, lan, now, sentence};
use crate::current::named_or_current;
use crate::image;

/// The last byte of the boot server's address on the switch. The switch itself has 1.
const HOST: u8 = 2;
/// The address ranges, given by their last byte, for machines that await approval. Members use the addresses between
/// these two ranges.
const WAITING: [RangeInclusive<u8>; 2] = [3..=9, 251..=254];
const REFRESH_INTERVAL: Duration = Duration::from_secs(20);

/// Serves until Ctrl-C or until `stop` is set.
pub(super) fn serve(context: &Context, args: &Serve, stop: &AtomicBool) -> Result<ExitCode, Failure> {
    let name = named_or_current(context, args.cluster.cluster.as_ref())?;
    if args.listen.is_some() {
        crate::named::refresh(context);
    }
    let kept = cluster::load(context, &name)?;
    let groups = groups(args)?;
    let subnet = match args.listen {
        Some(address) if !args.proxy => Some(args.leases.subnet(address)?),
        _ => None,
    };
    let is_for_real_workers = match (args.listen, lan::check_reachable(&kept)) {
        (None, _) => {
            routing::require_switch(&kept)
                .map_err(|failure| failure.hint("serve their network with `--listen ADDRESS --proxy`"))?;
            false
        }
        (Some(_), Ok(())) => true,
        (Some(_), Err(failure)) if groups.are_standalone() => {
            eprintln!("warning: only the machines of the groups can boot: {}", failure.message);
            false
        }
        (Some(_), Err(failure)) => return Err(failure),
    };
    let (releases, sends_requests) = releases(context, args, is_for_real_workers)?;
    let server = args.listen.unwrap_or(in_network(&kept, HOST));
    let port = if args.listen.is_some() && args.http_port != 80 {
        format!(":{}", args.http_port)
    } else {
        String::new()
    };
    let config = Config {
        server,
        base: format!("http://{server}{port}"),
        proxy: args.proxy,
        any: args.any,
        book: inventory_file(context, &name),
        matchbox: args.matchbox.clone(),
        loaders: loader_dirs(context.store.root()),
        cmdline: args.cmdline.clone(),
    };
    let host = ClusterHost::new(context.for_thread(), name.clone(), args.listen.is_some(), sends_requests);
    let mut site = BootServer::of_releases(config, groups, releases, Box::new(host));
    if args.listen.is_none() {
        site = site.holding(WAITING.into_iter().flatten().map(|last| in_network(&kept, last)).collect());
    } else {
        site = site.with_signed_loaders().map_err(Failure::new)?;
    }
    if let Some(subnet) = subnet {
        eprintln!(
            "leasing {} to {}, with the gateway {}",
            subnet.range.start(),
            subnet.range.end(),
            subnet.gateway
        );
        site = site.leasing(subnet);
    }
    // Open the sockets before any progress is printed, since sudo may prompt.
    let open = |address| sockets::Sockets::open(address, args.http_port, args.proxy);
    let sockets = args.listen.map(open).transpose().map_err(Failure::new)?;

    thread::scope(|scope| {
        scope.spawn(|| report_progress(context, &name, stop));
        let served = match &sockets {
            Some(sockets) => {
                scope.spawn(|| follow_machines(context, stop));
                eprintln!("serving machines of cluster {name} on {server}");
                sockets.serve(&site, stop);
                Ok(())
            }
            None => serve_switch(context, &site, stop, &name),
        };
        stop.store(true, Ordering::SeqCst);
        served
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Keeps learning of the computers that other administrators install, so that the server leaves them alone.
fn follow_machines(context: &Context, stop: &AtomicBool) {
    let mut refreshed = Instant::now();
    while !stop.load(Ordering::SeqCst) {
        thread::sleep(Duration::from_millis(100));
        if refreshed.elapsed() >= REFRESH_INTERVAL {
            crate::named::refresh(context);
            refreshed = Instant::now();
        }
    }
}

fn groups(args: &Serve) -> Result<Groups, Failure> {
    let Some(dir) = &args.matchbox else { return Ok(Groups::default()) };
    let groups = Groups::load(dir).map_err(|error| Failure::because("the groups are unusable", &error))?;
    for problem in groups.problems() {
        eprintln!("warning: {problem}");
    }
    Ok(groups)
}

/// Returns the releases of the images that `--image` names. Without that flag, returns the default image, plus an image
/// for each other architecture if the workstation already has one.
fn releases(context: &Context, args: &Serve, needs_metal: bool) -> Result<(Releases, bool), Failure> {
    let mut images = image::one_of_each(context, &args.image)?;
    if images.is_empty() {
        let choose = if needs_metal { image::choose_metal } else { image::choose };
        let image = choose(context, None, args.arch)?;
        let first = image::arch_of(&image)?;
        images.insert(first, image);
        for arch in Arch::ALL.into_iter().filter(|arch| *arch != first && image::is_at_hand(context, *arch)) {
            match choose(context, None, Some(arch)) {
                Ok(image) => drop(images.insert(arch, image)),
                Err(failure) => eprintln!("warning: {arch} machines are not served: {}", failure.message),
            }
        }
    }
    let performs_requests = images.values().all(member::performs_requests);
    let mut releases = BTreeMap::new();
    for (arch, image) in images {
        if needs_metal && image.manifest.flavor != Flavor::Metal {
            eprintln!(
                "warning: the image for {arch} boots only virtual machines without Secure Boot; others need `metal`"
            );
        }
        let kernel = machine_store::read(&image.kernel())?.into();
        let initramfs = machine_store::read(&image.initramfs())?.into();
        releases.insert(arch, (Release { kernel, initramfs, cmdline: image.manifest.cmdline }, image.dir));
    }
    Ok((releases, performs_requests))
}

/// The release for each architecture, with its directory.
type Releases = BTreeMap<Arch, (Release, PathBuf)>;

fn in_network(kept: &Cluster, last: u8) -> Ipv4Addr {
    let [a, b, c, _] = kept.network.octets();
    Ipv4Addr::new(a, b, c, last)
}

fn serve_switch(
    context: &Context,
    site: &BootServer,
    stop: &AtomicBool,
    name: &MachineName,
) -> Result<(), Failure> {
    let _lock = lock_switch(context, name)?.ok_or_else(|| {
        Failure::new(format!("the switch of cluster `{name}` is served already"))
            .hint("end the other `rmachine pxe serve` or `rmachine pxe try` first")
    })?;
    let stream = switch::connect(context, name)?;
    let marker = context.store.cluster(name).join(cluster::PXE);
    machine_store::write_atomic(&marker, format!("{}\n", site.server()).as_bytes(), 0o600)?;
    eprintln!("serving machines on the switch of cluster {name} as {}", site.server());

    let served = wire::serve(site, stream, stop)
        .map_err(|error| Failure::because(format!("the switch of cluster `{name}` is gone"), &error));
    // Once the marker is gone, the switch itself gives addresses to firmware again.
    let _ = std::fs::remove_file(&marker);
    if stop.load(Ordering::SeqCst) { Ok(()) } else { served }
}

/// Takes the lock for serving a cluster's switch. Returns `None` while another process holds it.
pub(super) fn lock_switch(context: &Context, name: &MachineName) -> Result<Option<File>, Failure> {
    let path = context.store.cluster(name).join("pxe-server.lock");
    let file = File::create(&path)
        .map_err(|error| Failure::because(format!("could not open {}", path.display()), &error))?;
    Ok(file.try_lock().is_ok().then_some(file))
}

/// Reports the machines' boot progress, and records which machines have joined the cluster. Sets `stop` on Ctrl-C.
pub(super) fn report_progress(context: &Context, name: &MachineName, stop: &AtomicBool) {
    let path = inventory_file(context, name);
    let mut reported = std::collections::BTreeMap::new();
    let mut turn = 0_u32;
    while !stop.load(Ordering::SeqCst) {
        if context.cancel().is_cancelled() {
            stop.store(true, Ordering::SeqCst);
            return;
        }
        thread::sleep(Duration::from_millis(100));
        turn += 1;
        let Ok(seen) = Inventory::read(&path) else { continue };
        for known in seen.machines.values() {
            let state = (
                known.progress,
                known.approval,
                known.trouble.is_some(),
                known.is_installed(),
                known.is_done(),
            );
            if reported.insert(known.mac, state) != Some(state) {
                eprintln!("{} {}: {}", known.mac, known.name.as_deref().unwrap_or("-"), sentence(known));
            }
        }
        let waits = seen.machines.values().any(|known| known.progress == Progress::Configured);
        if waits && turn.is_multiple_of(10) {
            note_joined(context, name, &path);
        }
    }
}

fn note_joined(context: &Context, name: &MachineName, path: &Path) {
    let Ok(machines) = Kv::of(context, name).and_then(|kv| kv.fleet("/machines")) else { return };
    let ids: Vec<&str> =
        machines["machines"].as_array().into_iter().flatten().filter_map(|it| it["id"].as_str()).collect();
    let noted = Inventory::update(path, |inventory| {
        for known in inventory.machines.values_mut().filter(|known| known.progress == Progress::Configured) {
            if ids.contains(&known.machine_id().simple().to_string().as_str()) {
                known.did(Progress::Joined, "joined the cluster", now());
            }
        }
    });
    if let Err(error) = noted {
        tracing::warn!(%error, "the inventory of machines cannot be used");
    }
}
