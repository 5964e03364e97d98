//! The boot sequence, from a bare kernel to a ready machine.
//!
//! The boot requires the network only if the config has to be fetched. A config that needs no fetching is applied
//! before the network starts, so that its `.network` files take effect from the start.
//!
//! Modules for the engine and containers are loaded once the machine is ready, or when the kernel requests them through
//! our `modprobe`. They are deferred because checking and linking them is slow: under emulation, it makes up a fifth of
//! the work after PID 1 starts. They are loaded at the lowest priority, because the first call to the engine comes at
//! the same moment.

mod cluster_files;

use std::cell::Cell;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use hostos_api::{Failure, Report, Stage};
use hostos_net::{Network, NetworkUpError, Online};
use hostos_provision::ApplyError;
use hostos_stage1::{console, modules};
use hostos_units::{Remote, ShutdownAction};
use nix::mount::{MsFlags, mount};
use nix::sys::reboot::RebootMode;
use tokio::sync::mpsc;
use tokio::task::{self, JoinSet};

use crate::config::{ConfigError, Early, Outcome};
use crate::failure::{self, failure, give_up};
use crate::login::Logins;
use crate::network::Need;
use crate::report::{self, Reporter};
use crate::sleep::Sleep;
use crate::state::State;
use crate::state_disk::StateDisk;
use crate::units::UnitEvent;
use crate::{
    bad_disk, clock, config, early, identity, installer, kernel_arguments, kernel_log, network, own_disk,
    power, ready, reclaim, recovery, root_image, searches, space, state, system, units, watchdog, wipe,
    workstation,
};

/// How long the machine waits after the cloud's metadata service has failed, before it restarts to try again.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// How long to wait for the next daemon to answer before the boot counts as failed.
const DAEMON_LIMIT: Duration = scaled_timeout::DEFAULT;
/// How long after a failed boot a late daemon can still make the machine ready.
const LATE_LIMIT: Duration = Duration::from_secs(1800);

/// The delay between the machine becoming ready and the loading of the remaining kernel modules. It leaves the CPU free
/// for the first request to the engine, since loading a module cannot be interrupted.
const FIRST_CALL: Duration = Duration::from_millis(500);

/// The `nice` value of the lowest priority.
const LOWEST_PRIORITY: i32 = 19;

const DAMAGED: &str = "the release is damaged: build or fetch it again";

/// Boots the machine and runs it until shutdown.
pub(crate) fn boot(reporter: &Reporter) -> ExitCode {
    match run(reporter) {
        Ok(mode) => {
            reporter.flush(Duration::from_millis(200));
            clock::remember();
            // Wake-on-LAN is armed again, for network cards that were plugged in since the boot.
            power::arm_wake_on_lan();
            crate::template::at_shutdown();
            state::unmount();
            watchdog::stop();
            wipe::at_shutdown(mode)
        }
        Err(failure) => give_up(reporter, failure),
    }
}

fn run(reporter: &Reporter) -> Result<RebootMode, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(2)
        .build()
        .map_err(|error| failure(Stage::Init, &error, ""))?;
    let (network, disk) = runtime.block_on(prepare(reporter))?;
    let logins = Logins::new();
    let (units, events) = units::start(reporter, logins.clone())?;
    reporter.stage(Stage::Units, "");
    watchdog::start(reporter);
    let remote = units.remote();
    let expected = units.expected.clone();
    let background = reporter.clone();
    thread::Builder::new()
        .name("background".to_owned())
        .spawn(move || {
            runtime.block_on(async {
                tokio::join!(
                    logins.serve(remote.clone()),
                    accompany(&background, &logins, network, disk, expected, events, remote),
                )
            })
        })
        .map_err(|error| failure(Stage::Units, &error, ""))?;
    units.run()
}

/// Performs the steps before the units: mounts, modules, state, config and network. Returns the network and the state
/// disk.
async fn prepare(reporter: &Reporter) -> Result<(Network, Option<StateDisk>), Failure> {
    early::mount_all().map_err(|error| failure(Stage::Init, &error, ""))?;
    kernel_log::start();
    early::set_up_cgroups().map_err(|error| failure(Stage::Init, &error, ""))?;
    reporter.stage(Stage::Init, "");
    load_modules("early").map_err(|error| failure(Stage::Modules, &error, DAMAGED))?;
    scaled_timeout::set_from_firmware();
    if let Err(error) = hostos_stage1::drivers::Drivers::default().start() {
        tracing::warn!(%error, "devices that are plugged in later get no driver");
    }
    early::mount_firmware_variables();
    crate::disk_timeout::raise();
    let state = state::mount_state(reporter).map_err(|error| failure(Stage::State, &error, error.hint()));
    recovery::rescue_if_requested(state.as_ref().err());
    let state = state?;
    match &state {
        State::Memory => reporter.stage(Stage::State, "no state disk: everything is kept in memory"),
        State::Disk(disk) => {
            reporter.stage(Stage::State, describe(disk));
            space::make_room(reporter);
            reclaim::disk::watch(&disk.device);
        }
    }
    clock::not_before_the_floor();
    if let Some(last) = failure::last() {
        reporter.warn(format!("the boot before this one failed: {last}"));
    }
    crate::template::at_boot(reporter);
    let late = task::spawn_blocking(|| load_modules("late"));
    early::set_kernel_parameters();
    // A config that needs no network is applied first, so that the network starts with the config's settings.
    let first = blocking(config::apply_without_network).await?;
    let (settled, need) = match first.map_err(|error| refused(reporter, &state, &error))? {
        Early::Settled(outcome) => {
            accept(reporter, outcome);
            (true, Need::Wanted)
        }
        Early::Remote => (false, Need::Required),
        Early::Unknown => (false, Need::Wanted),
    };
    identity::name_machine(None);
    let (configuration, mut network) =
        network::bring_up(reporter, need).await.map_err(|error| no_network(&error))?;
    report_network(reporter, &network);
    if !settled {
        clock::set_before_fetch(&network.time_servers()).await;
        let outcome = blocking(config::apply).await?;
        accept(reporter, outcome.map_err(|error| refused(reporter, &state, &error))?);
        network =
            network::obey(reporter, configuration, network).await.map_err(|error| no_network(&error))?;
    }
    if let Err(error) = own_disk::forget_config() {
        reporter.warn(format!("the config stays readable on the boot partition: {error}"));
    }
    for warning in md_raid::start_listed() {
        reporter.warn(warning);
    }
    if let Err(error) = crate::disk_links::start() {
        reporter.warn(format!("there are no links below /dev/disk: {error}"));
    }
    if let Err(error) = share_mounts() {
        reporter.warn(format!("containers cannot pass mounts on to each other: {error}"));
    }
    clock::not_before_the_certificate();
    if let Err(error) = cluster_files::share() {
        reporter.warn(format!("only root may use the cluster's store: {error}"));
    }
    if let Err(error) = hostos_timesync::keep_zone(Path::new("/etc")) {
        reporter.warn(format!("cannot write the time zone below /etc: {error}"));
    }
    identity::name_machine(network.hostname().as_deref());
    let id_is_kept = state != State::Memory || installer::is_running() || own_disk::is_installing();
    if let Err(error) = identity::ensure_machine_id(id_is_kept) {
        reporter.warn(format!("cannot write /etc/machine-id: {error}"));
    }
    if let Some(online) = network.online() {
        remember_address(reporter, online);
    }
    workstation::apply(reporter, &network);
    if let Err(error) = crate::certificates::update(Path::new("/"), &|warning| reporter.warn(warning)) {
        tracing::warn!(%error, "cannot write the CA bundle");
    }
    late.await
        .map_err(|error| failure(Stage::Modules, &error, ""))?
        .map_err(|error| failure(Stage::Modules, &error, DAMAGED))?;
    reporter.stage(Stage::Modules, "");
    let disk = match state {
        State::Disk(disk) => Some(disk),
        State::Memory => None,
    };
    Ok((network, disk))
}

/// Runs blocking work on another thread. Only a bug makes this fail.
async fn blocking<T: Send + 'static>(work: fn() -> T) -> Result<T, Failure> {
    task::spawn_blocking(work).await.map_err(|error| failure(Stage::Ignition, &error, ""))
}

/// Sets the propagation of all mounts to shared, as systemd does. Some containers, such as a kubelet, create mounts in
/// a shared volume, and those mounts must be visible outside the container. If a process needs private mounts, it uses
/// a mount namespace.
fn share_mounts() -> nix::Result<()> {
    mount(None::<&str>, "/", None::<&str>, MsFlags::MS_SHARED | MsFlags::MS_REC, None::<&str>)
}

fn no_network(error: &NetworkUpError) -> Failure {
    failure(Stage::Network, error, "check the machine's network interface")
}

fn report_network(reporter: &Reporter, network: &Network) {
    let detail = match network.online() {
        Some(online) => format!("{} {}/{}", online.link, online.address, online.prefix),
        None => "no address".to_owned(),
    };
    reporter.stage(Stage::Network, detail);
}

/// Writes the machine's address to /etc/environment, where units read it.
fn remember_address(reporter: &Reporter, online: &Online) {
    if online.address.is_ipv4()
        && online.prefix > 0
        && let Err(error) = network::write_environment(online.address)
    {
        reporter.warn(format!("cannot write /etc/environment: {error}"));
    }
}

/// Reports the outcome of applying the config, and then applies the unit presets.
fn accept(reporter: &Reporter, outcome: Outcome) {
    kernel_arguments::settled();
    let fresh = matches!(outcome, Outcome::Applied { .. });
    match outcome {
        Outcome::Before => reporter.stage(Stage::Ignition, "applied on an earlier boot"),
        Outcome::NewIdentity => reporter.stage(Stage::Ignition, "applied on an earlier boot; new identity"),
        Outcome::None => reporter.stage(Stage::Ignition, "no config"),
        Outcome::Applied { source, warnings } => {
            for warning in warnings {
                reporter.warn(warning.to_string());
            }
            reporter.stage(Stage::Ignition, source);
        }
    }
    units::apply_presets(fresh);
}

/// Converts a config's error into a boot failure. Does not return if the machine restarts instead.
fn refused(reporter: &Reporter, state: &State, error: &ConfigError) -> Failure {
    if let ConfigError::Apply(ApplyError::KernelArguments { wanted, arguments }) = error {
        return kernel_arguments::request(reporter, state, arguments, wanted);
    }
    if let ConfigError::Cloud(error) = error {
        // The user cannot repair the provider's metadata service. The machine restarts instead of powering off, so that
        // it notices when the service is back.
        console::say(&format!("rmachine: {}; restarting to try again", error_causes::with_causes(error)));
        thread::sleep(RETRY_PAUSE);
        system::end(RebootMode::RB_AUTOBOOT);
    }
    let hint = "correct the config and create the machine again; `hostos ignition validate FILE` checks it";
    failure(Stage::Ignition, error, hint)
}

/// Runs alongside the units: reports readiness, maintains the addresses, lets the machine sleep and waits for the power
/// button.
async fn accompany(
    reporter: &Reporter,
    logins: &Logins,
    mut network: Network,
    disk: Option<StateDisk>,
    mut expected: Vec<&'static str>,
    mut events: mpsc::UnboundedReceiver<UnitEvent>,
    remote: Remote,
) {
    let on_disk = disk.is_some();
    let is_sound = disk.as_ref().is_some_and(|disk| !disk.had_errors);
    let sleep = Sleep::default();
    let mut presses = power::watch();
    let known = Cell::new(network.online().map(|online| online.address));
    let online = async {
        if network.is_waiting() {
            let online = network.come_online().await.clone();
            known.set(Some(online.address));
            remember_address(reporter, &online);
            identity::name_machine(network.hostname().as_deref());
            report_network(reporter, &network);
            logins.greet().await;
        }
        // Time synchronisation starts only after the wait for the network, because it backs off while its servers are
        // unreachable.
        let servers = network.time_server_source();
        let addresses = async {
            loop {
                let online = network.address_changed().await;
                known.set(Some(online.address));
                remember_address(reporter, online);
                logins.greet().await;
            }
        };
        tokio::join!(clock::keep_right(servers, &sleep.woken), addresses);
    };
    let ready = async {
        let address = known.get().unwrap_or(Ipv4Addr::LOCALHOST.into());
        let limit = scaled_timeout::scaled(DAEMON_LIMIT);
        let result = wait_for_daemons(reporter, &mut expected, address, &mut events, limit).await;
        report_result(reporter, result, known.get());
        let late = async {
            // Keep waiting for late daemons, unless an update is on trial: that update is already being rolled back.
            if !expected.is_empty() && !own_disk::is_on_trial() {
                let result =
                    wait_for_daemons(reporter, &mut expected, address, &mut events, LATE_LIMIT).await;
                if result.is_ok() {
                    report_result(reporter, result, known.get());
                }
            }
            // No further events are needed.
            events.close();
        };
        if let Err(error) = searches::start() {
            reporter.warn(format!("workstations cannot find this computer: {error}"));
        }
        if installer::is_running() {
            logins.greet().await;
            late.await;
            return std::future::pending().await;
        }
        tokio::time::sleep(FIRST_CALL).await;
        logins.greet().await;
        power::arm_wake_on_lan();
        if let Ok(Err(error)) = task::spawn_blocking(load_idle_modules).await {
            reporter.warn(format!("{}: {DAMAGED}", error_causes::with_causes(&error)));
        }
        let root = async {
            // A machine with a boot disk reads its root from the slot, so there is no image in memory to free. The
            // image is not moved to a disk that had errors, because no program could run if that disk failed.
            if is_sound && own_disk::boot().is_none() {
                free_root_memory().await;
            }
        };
        tokio::join!(late, root, sleep.follow_use(reporter));
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = ready => {}
        () = online => {}
        () = space::watch(reporter, on_disk, &sleep) => {}
        () = bad_disk::watch(reporter, disk, &sleep, &remote) => {}
        _ = presses.recv() => remote.shutdown(ShutdownAction::Poweroff, "power button"),
    }
    // The network is kept to the very end: units that stop may still need it.
    std::future::pending::<()>().await;
}

/// Reports the result of the boot. A machine whose daemons failed stays up, so that its owner can inspect it.
fn report_result(reporter: &Reporter, result: Result<(), Failure>, address: Option<IpAddr>) {
    let report = result.map_or_else(Report::Failed, |()| Report::Ready {
        uptime_ms: system::uptime_ms(),
        version: system::VERSION.to_owned(),
        addresses: address.filter(|address| !address.is_unspecified()).into_iter().collect(),
    });
    own_disk::record(&report);
    if let Report::Failed(failure) = &report {
        if own_disk::is_on_trial() {
            // This is only a warning, because the machine will roll back and become ready with its old release.
            return reporter.warn(&failure.message);
        }
        console::say(&format!("rmachine: failed: {}", failure.message));
    } else {
        report::progress("ready");
    }
    reporter.send(report);
}

/// Frees the memory of the root image after a short delay. The delay lets the machine first serve the clients that were
/// waiting for the boot.
async fn free_root_memory() {
    tokio::time::sleep(Duration::from_secs(3)).await;
    if let Ok(Err(error)) = task::spawn_blocking(root_image::move_to_disk).await {
        tracing::warn!(%error, "the root stays in memory");
    }
}

fn describe(disk: &StateDisk) -> String {
    let made = if disk.fresh { ", made just now" } else { "" };
    format!("{} MiB on {}{made}", disk.size / (1024 * 1024), disk.device.display())
}

/// Loads the remaining modules at a low priority, because the first request to the engine arrives now.
fn load_idle_modules() -> Result<usize, modules::LoadModulesError> {
    let thread = thread::Builder::new().name("modules".to_owned()).spawn(|| {
        if let Err(error) = rustix::process::setpriority_process(None, LOWEST_PRIORITY) {
            tracing::debug!(%error, "modules are loaded with the usual priority");
        }
        load_modules("idle")
    });
    match thread.map(thread::JoinHandle::join) {
        Ok(Ok(result)) => result,
        // The new thread could not start or panicked, so load the modules on the current thread.
        _ => load_modules("idle"),
    }
}

fn load_modules(list: &str) -> Result<usize, modules::LoadModulesError> {
    let tree = Path::new("/usr/lib/modules").join(system::kernel_release());
    modules::load_list(&tree, &tree.join(format!("load.{list}")))
}

/// Waits until every expected service is ready, or one has failed permanently. The timeout `limit` starts again
/// whenever a service answers. Services that have not answered stay in `waiting`.
async fn wait_for_daemons(
    reporter: &Reporter,
    waiting: &mut Vec<&'static str>,
    address: IpAddr,
    events: &mut mpsc::UnboundedReceiver<UnitEvent>,
    limit: Duration,
) -> Result<(), Failure> {
    let polled = waiting.iter().filter(|unit| !units::NOTIFYING.contains(unit));
    let mut coming: JoinSet<_> = polled.map(|unit| answers(unit, address)).collect();
    let mut end = tokio::time::Instant::now() + limit;
    while let Some(first) = waiting.first() {
        let heard = tokio::select! {
            Some(joined) = coming.join_next() => joined.ok(),
            Some(event) = events.recv() => match event {
                UnitEvent::Active(name) => waiting.iter().find(|unit| **unit == name).copied(),
                UnitEvent::Failed(name) => match waiting.iter().find(|unit| **unit == name) {
                    Some(unit) => {
                        let (_, what) = describe_daemon(unit);
                        return Err(daemon_failure(unit, format!("{what} does not start: {unit} failed")));
                    }
                    None => None,
                },
            },
            () = tokio::time::sleep_until(end) => {
                let (_, what) = describe_daemon(first);
                let limit = limit.as_secs();
                return Err(daemon_failure(first, format!("{what} did not answer within {limit} s")));
            }
        };
        if let Some(unit) = heard {
            waiting.retain(|other| *other != unit);
            end = tokio::time::Instant::now() + limit;
            reporter.stage(describe_daemon(unit).0, "");
        }
    }
    Ok(())
}

/// Waits until a daemon that does not use `sd_notify` answers, and returns its unit.
async fn answers(unit: &'static str, address: IpAddr) -> &'static str {
    match unit {
        units::KV => ready::port(address, 2379).await,
        _ => ready::socket("/run/fleet.sock").await,
    }
    unit
}

fn describe_daemon(unit: &str) -> (Stage, &'static str) {
    match unit {
        units::ENGINE => (Stage::Engine, "the engine"),
        units::KV => (Stage::Kv, "the key-value store"),
        units::FLEET => (Stage::Fleet, "the fleet agent"),
        units::FIREWALL | units::FIREWALL6 => (Stage::Units, "the firewall"),
        _ => (Stage::Ssh, "the ssh server"),
    }
}

fn daemon_failure(unit: &str, message: String) -> Failure {
    let (stage, _) = describe_daemon(unit);
    let hint = format!("look at `{}{unit}` on the machine", hostos_api::UNIT_LOG_COMMAND);
    Failure { stage, message, hint }
}
