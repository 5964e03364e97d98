//! The driver itself: starts, queries and stops QEMU.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, UNIX_EPOCH};

use boot_disk::MemoryDisk;
use ext4_format::{FormatError, Options};
use hostos_api::{Arch, STATE_DISK};
use machine_core::boot::{BootWatch, Phase, last_lines};
use machine_core::directory::Directory;
use machine_core::driver::{
    Driver, DriverError, ErrorKind, Event, Forward, MachineDir, Session, SshEndpoint,
};
use machine_core::resources::{Change, Resources};
use machine_store::{Image, Store, write_unsynced};
use machine_types::{MachineName, State};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::check::{check_room, check_shape, find_program};
use crate::config::{ENGINE_PORT, QemuConfig, QemuOptions, SSH_PORT};
use crate::control::{
    IdentityError, check_identity, connect, connect_if_launched, end, foreign, power_down, qmp_timeout,
    wait_for_exit,
};
use crate::directories::Transport;
use crate::process::Process;
use crate::qmp::{Qmp, QmpError};
use crate::ready::{self, Outcome};
use crate::{
    accel, boot, command, crash, directories, disk, file_server, files, forward, kernel_arguments, launch,
    pause, resources, silence, version,
};

/// The driver of a machine that is a QEMU process.
#[derive(Debug, Serialize, Deserialize)]
pub struct QemuDriver {
    #[serde(flatten)]
    config: QemuConfig,
    #[serde(flatten)]
    options: QemuOptions,
    /// The command of the file server. If it is empty, each directory gets a serial port.
    #[serde(skip)]
    file_server: Vec<OsString>,
}

impl QemuDriver {
    /// Creates the driver of a machine with this config.
    #[must_use]
    pub fn new(config: QemuConfig) -> Self {
        Self { config, options: QemuOptions::default(), file_server: Vec::new() }
    }

    /// Replaces the default options.
    #[must_use]
    pub fn with_options(self, options: QemuOptions) -> Self {
        Self { options, ..self }
    }

    /// Returns a copy of the driver with another config.
    pub(crate) fn with_config(&self, config: QemuConfig) -> Self {
        Self { config, options: self.options.clone(), file_server: Vec::new() }
    }

    /// Loads the driver from its part of `config.json`.
    pub fn load(data: Value) -> Result<Self, DriverError> {
        serde_json::from_value(data).map_err(|error| {
            DriverError::failed("config.json does not describe a QEMU machine").source(error)
        })
    }

    /// Returns the machine's stored config.
    #[must_use]
    pub fn config(&self) -> &QemuConfig {
        &self.config
    }

    /// Returns the options that are stored beside the config.
    #[must_use]
    pub fn options(&self) -> &QemuOptions {
        &self.options
    }

    fn find_image(&self, machine: &MachineDir, id: &str) -> Result<Image, DriverError> {
        let store = Store::at(&machine.store)
            .map_err(|error| DriverError::failed("the store is not readable").source(error))?;
        let image = Image::find(&store, id).map_err(|error| {
            DriverError::failed(format!("machine `{}` cannot start without its image", machine.name))
                .source(error)
                .hint("see `rmachine image ls`, or build one with `rmachine image build`")
        })?;
        image.manifest.check_arch(self.options.arch).map_err(|error| {
            DriverError::failed(format!("machine `{}` cannot boot its image", machine.name)).source(error)
        })?;
        Ok(image)
    }

    fn new_disk(&self, machine: &MachineDir) -> Result<Vec<u8>, DriverError> {
        let failed = DriverError::failed("could not create the machine's disk");
        if self.options.boot.is_direct() {
            state_disk(self.config.disk_size * 1_000_000).map_err(|error| failed.source(error))
        } else {
            boot::disk(&self.config, &self.find_image(machine, &self.config.image)?)
                .map_err(|error| failed.source(error))
        }
    }

    fn record_accelerator(&mut self, verdict: &accel::Verdict) {
        verdict.as_str().clone_into(&mut self.config.accel_used);
        self.config.accel_reason.clone_from(&verdict.reason);
    }

    /// Starts QEMU with its guest halted, and connects to it.
    fn launch(&mut self, session: &Session<'_>, verdict: accel::Verdict) -> Result<Qmp, DriverError> {
        let machine = session.place;
        let image = self.find_image(machine, &self.config.image)?;
        self.options.boot.firmware(self.options.arch)?;
        resources::begin(&mut self.config, &mut self.options);
        self.record_accelerator(&verdict);
        let speed = if verdict.kvm {
            "using KVM".to_owned()
        } else {
            format!("emulated, and slow: {}", verdict.reason)
        };
        session.observer.notice(Event::Step(speed));
        let logs = [files::REPORT, files::SERIAL, files::PORTS_LOG];
        for stale in [files::CONTROL, files::QUERY, files::CONSOLE].into_iter().chain(logs) {
            // It is fine if the file does not exist.
            let _ = fs::remove_file(machine.dir.join(stale));
        }
        directories::prepare(&self.options.directories, session);
        let run = |transport| {
            let arguments =
                command::arguments(&self.config, &self.options, machine, &image, &verdict, transport);
            self.run_qemu(machine, &arguments, transport)
        };
        let transport = self.next_transport(&image);
        match run(transport) {
            Err(error)
                if transport == Transport::Virtiofs && file_server::is_unsupported(&error.evidence) =>
            {
                run(Transport::Serial)?;
                session.observer.notice(Event::Warning(format!(
                    "virtiofs is not available, so directories are shared over slower serial ports: {}",
                    error.evidence.join("; ")
                )));
            }
            result => result?,
        }
        tracing::info!(machine = %machine.name, accel = self.config.accel_used, "QEMU started");
        connect(machine, files::CONTROL)?
            .ok_or_else(|| DriverError::failed(format!("QEMU of machine `{}` ended at once", machine.name)))
    }

    /// Grows the disk and opens the ports, and then lets the guest run.
    fn start_guest(&mut self, session: &Session<'_>, qmp: &mut Qmp) -> Result<(), DriverError> {
        if let Some(size) = disk::growth(session.place, &self.config) {
            disk::grow(qmp, session.place, size)?;
        }
        self.open_forwards(session, qmp)?;
        pause::go_on(qmp, session.place)
    }

    /// Starts QEMU, and returns once it has set the machine up and detached itself.
    fn run_qemu(
        &self,
        machine: &MachineDir,
        arguments: &[OsString],
        transport: Transport,
    ) -> Result<(), DriverError> {
        let program = find_program(&self.config.program, self.options.arch)?;
        let log_failed = |error| DriverError::failed("could not write QEMU's log").source(error);
        let log = launch::create_locked_log(machine).map_err(log_failed)?;
        let mut qemu = Command::new(&program);
        qemu.args(arguments).current_dir(&machine.dir).stdin(Stdio::null()).stdout(Stdio::null());
        qemu.stderr(log.try_clone().map_err(log_failed)?);
        let status = match transport {
            Transport::Virtiofs => {
                file_server::start(&self.file_server, machine)?.accompany(&mut qemu, machine)
            }
            Transport::Serial => qemu.status(),
        };
        let status = status.map_err(|error| {
            DriverError::failed(format!("could not start {}", program.display())).source(error)
        })?;
        if status.success() {
            // Closing the log is not enough, because a wrapper script may have left a process that keeps it open.
            return log.unlock().map_err(log_failed);
        }
        // Ctrl-C ends only QEMU's foreground process. With our descriptors closed, the lock shows whether its child lives.
        drop(qemu);
        drop(log);
        launch::kill_initialising(machine)?;
        let mut output = last_lines(&fs::read(machine.dir.join(files::QEMU_LOG)).unwrap_or_default(), 8);
        output.retain(|line| !line.contains("QEMU waiting for connection"));
        Err(did_not_start(&machine.name.to_string(), output))
    }

    /// Returns the transport for shared directories that the next start tries. A machine that boots from its own disk
    /// gets serial ports, because it may run a release without virtiofs.
    fn next_transport(&self, image: &Image) -> Transport {
        if directories::has_virtiofs(image) && self.options.boot.is_direct() && !self.file_server.is_empty() {
            Transport::Virtiofs
        } else {
            Transport::Serial
        }
    }

    /// Connects to QEMU if the machine is running and shares its directories over serial ports. Returns `None` if the
    /// machine is not running or uses virtiofs.
    fn running_with_ports(session: &Session<'_>) -> Result<Option<Qmp>, DriverError> {
        let Some(mut qmp) = Self::running(session)? else { return Ok(None) };
        Ok(file_server::is_connected(&mut qmp)?.is_none().then_some(qmp))
    }

    /// Opens all port forwards, and reports those that had to move to another port.
    fn open_forwards(&mut self, session: &Session<'_>, qmp: &mut Qmp) -> Result<(), DriverError> {
        let id = session.place.id;
        let range = self.config.local_ports.unwrap_or_default();
        for wanted in &mut self.config.forwards {
            let pinned = self.config.pinned.contains(&wanted.guest_port);
            let opened = forward::open(qmp, id, range, wanted, pinned)?;
            if wanted.host_port != 0 && wanted.host_port != opened.host_port {
                session.observer.notice(Event::Warning(format!(
                    "port {} is taken by another program now: port {} of machine `{}` moved to {}",
                    wanted.host_port, wanted.guest_port, session.place.name, opened.host_port
                )));
            }
            *wanted = opened;
        }
        self.config.note_ports();
        Ok(())
    }

    /// Fills in the config after a first start that was interrupted before the machine's record was saved.
    fn recover_config(&mut self, session: &Session<'_>, qmp: &mut Qmp) -> Result<(), DriverError> {
        self.record_accelerator(&accel::choose(self.config.accel, self.options.arch)?);
        for open in forward::existing(qmp)? {
            if self.config.forwards.iter().any(|wanted| wanted.guest_port == open.guest_port) {
                forward::close(qmp, &open)?;
            }
        }
        self.open_forwards(session, qmp)
    }

    fn power_on(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        wait_for_exit(session.place)?;
        self.power_on_with(session, accel::choose(self.config.accel, self.options.arch)?)
    }

    fn power_on_with(&mut self, session: &Session<'_>, verdict: accel::Verdict) -> Result<(), DriverError> {
        let mut qmp = self.launch(session, verdict)?;
        let started = self.start_guest(session, &mut qmp);
        if started.is_err() {
            drop(qmp);
            end(session.place)?;
        }
        started
    }

    /// Ends QEMU, and starts it again with the same accelerator.
    fn power_cycle(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        end(session.place)?;
        let same =
            accel::Verdict { kvm: self.config.accel_used == "kvm", reason: self.config.accel_reason.clone() };
        self.power_on_with(session, same)
    }

    /// Waits for the outcome of the current boot. If QEMU crashes for a known reason, starts the machine again.
    fn wait_for_boot(
        &mut self,
        session: &Session<'_>,
        silence_limit: Option<Duration>,
    ) -> Result<(Qmp, Outcome), DriverError> {
        let ended = || DriverError::failed(format!("machine `{}` is not running", session.place.name));
        let mut crashes = 0;
        loop {
            let mut qmp = Self::running(session)?.ok_or_else(ended)?;
            let outcome = ready::wait(session, &mut qmp, silence_limit)?;
            if !matches!(outcome, Outcome::QemuCrashed) {
                return Ok((qmp, outcome));
            }
            crashes += 1;
            if !crash::may_retry(&self.config, crashes) {
                return Ok((qmp, outcome));
            }
            session.cancel.check()?;
            session
                .observer
                .notice(Event::Warning("QEMU crashed during the boot; starting again".to_owned()));
            self.power_cycle(session)?;
        }
    }

    fn running(session: &Session<'_>) -> Result<Option<Qmp>, DriverError> {
        connect(session.place, files::CONTROL)
    }
}

impl Driver for QemuDriver {
    fn name(&self) -> &'static str {
        crate::NAME
    }

    fn data(&self) -> Value {
        serde_json::to_value(self).expect("a configuration is plain JSON")
    }

    fn arch(&self) -> Arch {
        self.options.arch
    }

    fn check(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let program = find_program(&self.config.program, self.options.arch)?;
        check_shape(&self.config)?;
        boot::check(&self.config, &self.options)?;
        version::check(&program, &self.config)?;
        check_room(session.place)?;
        let image = self
            .find_image(session.place, &self.config.image)
            .map_err(|error| DriverError { kind: ErrorKind::Check, ..error })?;
        directories::check(&self.options.directories, &image)?;
        accel::check(self.config.accel, self.options.arch)?;
        if self.options.arch == Arch::Arm64 && !accel::choose(self.config.accel, Arch::Arm64)?.kvm {
            version::check_arm_emulation(&program)?;
        }
        Ok(())
    }

    fn create(&mut self, session: &Session<'_>, ignition: &[u8]) -> Result<(), DriverError> {
        let dir = &session.place.dir;
        let write = |name: &str, bytes: &[u8]| {
            write_unsynced(&dir.join(name), bytes, 0o600).map_err(|error| {
                DriverError::failed(format!("machine `{}` was not created", session.place.name)).source(error)
            })
        };
        write(files::CONFIG, ignition)?;
        if !dir.join(files::DISK).exists() {
            write(files::DISK, &self.new_disk(session.place)?)?;
        }
        Ok(())
    }

    fn start(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let Some(mut qmp) = connect_if_launched(session.place)? else { return self.power_on(session) };
        pause::go_on(&mut qmp, session.place)?;
        if self.config.ssh_port == 0 { self.recover_config(session, &mut qmp) } else { Ok(()) }
    }

    fn wait_ready(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let silence_limit = silence::kvm_limit(&self.config, session.ready_limit);
        let (mut qmp, mut outcome) = self.wait_for_boot(session, silence_limit)?;
        if let (Outcome::Silent, Some(limit)) = (&outcome, silence_limit) {
            drop(qmp);
            let reason = format!("under KVM it printed nothing within {} s", limit.as_secs());
            session.observer.notice(Event::Warning(format!("{reason}; starting again with TCG")));
            end(session.place)?;
            self.power_on_with(session, accel::Verdict { kvm: false, reason })?;
            (qmp, outcome) = self.wait_for_boot(session, None)?;
        }
        if let Outcome::Restart(wanted) = outcome {
            drop(qmp);
            kernel_arguments::accept(&mut self.config, session, wanted)?;
            self.power_cycle(session)?;
            (qmp, outcome) = self.wait_for_boot(session, None)?;
        }
        match outcome {
            Outcome::Ready => {}
            Outcome::Restart(_) => return Err(kernel_arguments::asked_twice(session)),
            Outcome::Silent => return Err(silence::error(&self.config, self.options.arch, session)),
            Outcome::QemuCrashed => return Err(crash::error(&self.config, session.place)),
        }
        // From now on, a reboot resets the guest instead of ending QEMU.
        qmp.execute("set-action", json!({ "reboot": "reset" }), qmp_timeout()).map_err(|error| {
            DriverError::failed("could not let the machine reboot by itself").source(error)
        })?;
        Ok(())
    }

    fn stop(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let Some(mut qmp) = connect_if_launched(session.place)? else { return Ok(()) };
        // The guest syncs its shares on the way down, and would wait for a dead server.
        if let Err(error) = file_server::ensure(&self.file_server, &mut qmp, session.place) {
            tracing::debug!(%error, "file server not restarted");
        }
        let start = Instant::now();
        match power_down(&mut qmp, session, boot::has_power_key(&self.options)) {
            Ok(true) => {}
            Ok(false) if pause::has_no_space(&mut qmp) => {
                let name = &session.place.name;
                let message = format!("machine `{name}` cannot shut down: this workstation's disk is full");
                return Err(DriverError::failed(message).hint(format!(
                    "free some space and try again; `rmachine kill {name}` loses what it has not written yet"
                )));
            }
            Ok(false) => {
                session.observer.notice(Event::Warning(format!(
                    "machine `{}` did not go down within {} s and was turned off",
                    session.place.name,
                    start.elapsed().as_secs()
                )));
            }
            Err(error) if error.kind == ErrorKind::Cancelled => return Err(error),
            Err(error) => tracing::debug!(%error, "power button did not work"),
        }
        drop(qmp);
        end(session.place)
    }

    fn kill(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        end(session.place)
    }

    fn remove(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        end(session.place)
    }

    fn state(&self, machine: &MachineDir, limit: Duration) -> Result<State, DriverError> {
        if launch::is_initialising(machine) {
            return Ok(State::Starting);
        }
        let deadline = Instant::now() + limit;
        let left = || deadline.saturating_duration_since(Instant::now());
        let mut qmp = match Qmp::connect(&machine.dir, files::QUERY, limit) {
            Ok(Some(qmp)) => qmp,
            Ok(None) => return Ok(State::Stopped),
            Err(QmpError::TimedOut { .. }) => return Ok(State::Timeout),
            Err(error) => return Err(DriverError::failed("could not query QEMU").source(error)),
        };
        let status = check_identity(&mut qmp, machine, left())
            .and_then(|()| Ok(qmp.execute("query-status", json!({}), left())?));
        match status {
            Ok(status) => Ok(combine(status["status"].as_str().unwrap_or_default(), machine)),
            Err(IdentityError::Foreign(uuid)) => Err(foreign(machine, &uuid)),
            Err(IdentityError::Qmp(QmpError::Closed)) => Ok(State::Stopped),
            Err(IdentityError::Qmp(QmpError::TimedOut { .. })) => Ok(State::Timeout),
            Err(IdentityError::Qmp(error)) => Err(DriverError::failed("could not query QEMU").source(error)),
        }
    }

    fn live(&self, machine: &MachineDir) -> Value {
        let mut watch = BootWatch::default();
        let reports = fs::read(machine.dir.join(files::REPORT)).unwrap_or_default();
        watch.feed(&reports);
        let pid = Process::find(&machine.dir, machine.id).map(Process::pid);
        let stages: Vec<Value> =
            watch.stages().iter().map(|(stage, ms)| json!({ "stage": stage, "uptime_ms": ms })).collect();
        let mut boot = json!({ "Stages": stages, "Warnings": watch.warnings() });
        if let Phase::Ready { version, uptime_ms, addresses } = watch.phase() {
            boot["Version"] = json!(version);
            boot["ReadyMs"] = json!(uptime_ms);
            boot["Addresses"] = json!(addresses);
            boot["Asleep"] =
                json!(pid.is_some() && sleep_core::is_asleep(&String::from_utf8_lossy(&reports)));
        }
        json!({ "Boot": boot, "Pid": pid })
    }

    fn emulation_reason(&self) -> Option<String> {
        (self.config.accel_used == "tcg").then(|| self.config.accel_reason.clone())
    }

    fn address(&self) -> Option<String> {
        Some(self.config.ip_address.to_string())
    }

    fn engine_url(&self) -> Option<String> {
        (self.config.engine_port != 0)
            .then(|| format!("tcp://{}:{}", self.config.ip_address, self.config.engine_port))
    }

    fn ssh(&self) -> Option<SshEndpoint> {
        (self.config.ssh_port != 0).then(|| SshEndpoint {
            host: self.config.ip_address.to_string(),
            port: self.config.ssh_port,
            user: self.config.ssh_user.clone(),
        })
    }

    fn login_user(&self) -> &str {
        &self.config.ssh_user
    }

    fn certificate_names(&self) -> Vec<String> {
        // `10.0.2.15` is the address that QEMU's user-mode network gives to its only guest.
        ["localhost", "127.0.0.1", "::1", "10.0.2.15"].map(str::to_owned).to_vec()
    }

    fn forwards(&self) -> Vec<Forward> {
        self.config.forwards.clone()
    }

    fn add_forward(&mut self, session: &Session<'_>, wanted: Forward) -> Result<Forward, DriverError> {
        let same = |other: &Forward| {
            (other.protocol, other.host_address, other.host_port)
                == (wanted.protocol, wanted.host_address, wanted.host_port)
        };
        if wanted.host_port != 0 && self.config.forwards.iter().any(same) {
            return Err(DriverError::failed(format!("{wanted} is open already")));
        }
        let opened = match Self::running(session)? {
            Some(mut qmp) => {
                let range = self.config.local_ports.unwrap_or_default();
                forward::open(&mut qmp, session.place.id, range, &wanted, wanted.host_port != 0)?
            }
            None => wanted,
        };
        self.config.forwards.push(opened.clone());
        Ok(opened)
    }

    fn remove_forward(&mut self, session: &Session<'_>, forward: &Forward) -> Result<(), DriverError> {
        if [SSH_PORT, ENGINE_PORT].contains(&forward.guest_port)
            && self.config.forwards.iter().filter(|f| f.guest_port == forward.guest_port).count() < 2
        {
            return Err(DriverError::failed(format!(
                "port {} of a machine stays open: rmachine needs it",
                forward.guest_port
            )));
        }
        if let Some(mut qmp) = Self::running(session)? {
            forward::close(&mut qmp, forward)?;
        }
        self.config.forwards.retain(|other| other != forward);
        Ok(())
    }

    fn directories(&self) -> Vec<Directory> {
        self.options.directories.clone()
    }

    fn add_directory(
        &mut self,
        session: &Session<'_>,
        directory: Directory,
    ) -> Result<Directory, DriverError> {
        self.options.boot.check_directories()?;
        let directory = directories::number(&self.options.directories, directory);
        if let Some(mut qmp) = Self::running_with_ports(session)? {
            directories::plug_in(&mut qmp, session.place, &directory)?;
        }
        self.options.directories.push(directory.clone());
        Ok(directory)
    }

    fn remove_directory(&mut self, session: &Session<'_>, number: u32) -> Result<(), DriverError> {
        if let Some(mut qmp) = Self::running_with_ports(session)? {
            directories::unplug(&mut qmp, session.place, number)?;
        }
        self.options.directories.retain(|directory| directory.number != number);
        Ok(())
    }

    fn set_file_server(&mut self, command: Vec<OsString>) {
        self.file_server = command;
    }

    fn ensure_file_server(&mut self, session: &Session<'_>) -> Result<bool, DriverError> {
        match Self::running(session)? {
            Some(mut qmp) => file_server::ensure(&self.file_server, &mut qmp, session.place),
            None => Ok(self
                .find_image(session.place, &self.config.image)
                .is_ok_and(|image| self.next_transport(&image) == Transport::Virtiofs)),
        }
    }

    fn set_image(&mut self, session: &Session<'_>, image: &str) -> Result<String, DriverError> {
        let image = self.find_image(session.place, image)?;
        Ok(std::mem::replace(&mut self.config.image, image.id))
    }

    fn image(&self) -> Option<String> {
        Some(self.config.image.clone())
    }

    fn resources(&self) -> Result<(Resources, Resources), DriverError> {
        Ok(resources::of(&self.config, &self.options))
    }

    fn change_resources(&mut self, session: &Session<'_>, change: &Change) -> Result<Resources, DriverError> {
        let image = self.find_image(session.place, &self.config.image)?;
        resources::change(&self.config, &mut self.options, change, &image)
    }

    fn pause(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        pause::pause(session.place)
    }

    fn resume(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        pause::resume(session.place)
    }

    fn copy_disk(&mut self, session: &Session<'_>, to: &Path) -> Result<(), DriverError> {
        disk::copy(session, to)
    }

    fn replace_disk(&mut self, session: &Session<'_>, from: &Path, old: &Path) -> Result<(), DriverError> {
        disk::replace(session, from, old)
    }

    fn renamed(&self, name: &MachineName) -> Result<Value, DriverError> {
        Ok(self.with_config(resources::renamed(&self.config, name)).data())
    }

    fn copied(&self, name: &MachineName, id: Uuid) -> Result<Value, DriverError> {
        let mut copy = self.with_config(resources::copied(&self.config, name, id));
        // The copy starts the original's containers, which must not write to the same files.
        copy.options.directories.iter_mut().for_each(|share| share.read_only = true);
        Ok(copy.data())
    }
}

/// Builds a disk image of `size` bytes with an empty filesystem. The machine could format its own disk, but that is
/// slow on an emulated CPU.
fn state_disk(size: u64) -> Result<Vec<u8>, FormatError> {
    let options = Options {
        label: STATE_DISK.to_owned(),
        uuid: Uuid::new_v4().into_bytes(),
        time: UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs() as u32),
    };
    let mut disk = MemoryDisk::new(size);
    ext4_format::format(&mut disk, size, &options)?;
    Ok(disk.into_qcow2()?)
}

/// Derives the machine's state from QEMU's status and the guest's reports.
fn combine(status: &str, machine: &MachineDir) -> State {
    match status {
        launch::PRELAUNCH => return State::Starting,
        "paused" | "suspended" => return State::Paused,
        "guest-panicked" | "internal-error" | "io-error" => return State::Error,
        "shutdown" => return State::Stopped,
        _ => {}
    }
    let mut watch = BootWatch::default();
    watch.feed(&fs::read(machine.dir.join(files::REPORT)).unwrap_or_default());
    match watch.phase() {
        Phase::Silent | Phase::Booting(_) | Phase::Restarting { .. } => State::Starting,
        Phase::Ready { .. } => State::Running,
        Phase::Failed(_) => State::Error,
        Phase::Stopping(_) => State::Stopping,
    }
}

fn did_not_start(name: &str, output: Vec<String>) -> DriverError {
    let error = DriverError::failed(format!("QEMU did not start machine `{name}`"));
    let hint = output.iter().find_map(|line| {
        if line.contains("Cannot allocate memory") || line.contains("cannot set up guest memory") {
            Some("this workstation has too little memory free: lower `--qemu-memory`")
        } else if line.contains("kvm") || line.contains("KVM") {
            Some("leave out `--qemu-accel kvm`: `auto` uses KVM where it works, and TCG elsewhere")
        } else if line.contains("bridge helper failed") {
            Some(
                "as root, write `allow BRIDGE` into /etc/qemu/bridge.conf and make qemu-bridge-helper setuid",
            )
        } else if line.contains("could not configure /dev/net/tun") {
            Some("as root, create the tap for this user: `ip tuntap add NAME mode tap user USER`")
        } else if line.contains("\"write\" lock") {
            Some("another QEMU still has the machine's disk open")
        } else {
            None
        }
    });
    let error = error.evidence(output);
    if let Some(hint) = hint { error.hint(hint) } else { error }
}
