//! Loads units: reads their files, parses them and applies the settings. Referenced units are loaded too.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use unit_file::{UnitFile, UnitKind, UnitName};

use crate::config::general::{InstallConfig, UnitConfig};
use crate::config::mounts::{MountConfig, SwapConfig};
use crate::config::service::ServiceConfig;
use crate::config::triggers::{PathConfig, SocketConfig, TimerConfig};
use crate::config::{Section, place};
use crate::deadlines::Timeout;
use crate::device::DeviceUnit;
use crate::host::{Fragment, Host, UnitFiles};
use crate::ids::UnitId;
use crate::mount::MountUnit;
use crate::service::Service;
use crate::states::{ActiveState, LoadState};
use crate::swap::SwapUnit;
use crate::unit::{Detail, Unit};
use crate::units::Units;

impl<H: Host> Units<H> {
    /// Returns the ID of the named unit, reading the unit from disk if it is new.
    pub fn load(&mut self, name: &UnitName) -> UnitId {
        let id = self.reference(name);
        // Retry a unit that failed to load, since its file may have been added or corrected.
        let unit = self.unit(id);
        if unit.job.is_none()
            && matches!(unit.load, LoadState::NotFound | LoadState::Error | LoadState::BadSetting)
        {
            self.forget_relations(id);
            self.unit_mut(id).load = LoadState::Stub;
            self.load_queue.push_back(id);
        }
        self.drain_load_queue();
        // After loading, the name may be an alias of another unit.
        self.names.get(name).copied().unwrap_or(id)
    }

    /// Returns the ID of the named unit. A new unit is queued to be read later.
    pub(crate) fn reference(&mut self, name: &UnitName) -> UnitId {
        if let Some(id) = self.names.get(name) {
            return *id;
        }
        let name = match self.host.fragment(name) {
            Fragment::Alias(other) if other != *name => {
                let id = self.reference_plain(&other);
                self.names.insert(name.clone(), id);
                return id;
            }
            _ => name,
        };
        self.reference_plain(name)
    }

    fn reference_plain(&mut self, name: &UnitName) -> UnitId {
        if let Some(id) = self.names.get(name) {
            return *id;
        }
        let id = match self.free.pop() {
            Some(id) => {
                *self.unit_mut(id) = Unit::new(name.clone());
                id
            }
            None => {
                self.units.push(Unit::new(name.clone()));
                UnitId(u32::try_from(self.units.len() - 1).expect("fewer units than 2^32"))
            }
        };
        self.names.insert(name.clone(), id);
        self.load_queue.push_back(id);
        id
    }

    pub(crate) fn drain_load_queue(&mut self) {
        let mut fresh = Vec::new();
        while let Some(id) = self.load_queue.pop_front() {
            if self.unit(id).load == LoadState::Stub {
                self.load_one(id);
                fresh.push(id);
            }
        }
        for id in fresh {
            self.order_targets(id);
        }
    }

    fn load_one(&mut self, id: UnitId) {
        self.read_one(id);
        let unit = self.unit(id);
        let state = match (&unit.fragment, unit.load) {
            (_, LoadState::Masked) => "masked".into(),
            (None, _) => String::new(),
            (Some(path), _) => self.host.file_state(&unit.name, path, &unit.install),
        };
        self.unit_mut(id).file_state = state;
    }

    fn read_one(&mut self, id: UnitId) {
        let name = self.unit(id).name.clone();
        if name.is_template() {
            return self.set_load_error(
                id,
                LoadState::Error,
                format!("Unit name {name} is missing the instance name."),
            );
        }
        let (text, fragment) = match self.host.fragment(&name) {
            Fragment::File(path) => match self.host.read(&path) {
                Ok(text) => (text, Some(path)),
                Err(error) => {
                    let message = format!("could not read {}: {error}", path.display());
                    return self.set_load_error(id, LoadState::Error, message);
                }
            },
            Fragment::Builtin(text) => (text.to_owned(), None),
            Fragment::Masked(path) => {
                self.unit_mut(id).fragment = Some(path);
                return self.set_load_error(id, LoadState::Masked, format!("Unit {name} is masked."));
            }
            Fragment::Alias(_) | Fragment::Missing => match kernel_made(&name) {
                Some(text) => (text, None),
                None => {
                    return self.set_load_error(id, LoadState::NotFound, format!("Unit {name} not found."));
                }
            },
        };
        let drop_ins = self.host.drop_ins(&name);
        match read(&self.host, &text, fragment.as_deref(), &drop_ins) {
            Ok(read) => self.adopt(id, read, fragment, drop_ins),
            Err(message) => self.set_load_error(id, LoadState::Error, message),
        }
    }

    fn set_load_error(&mut self, id: UnitId, state: LoadState, message: String) {
        if matches!(state, LoadState::Error | LoadState::BadSetting) && self.unit(id).load_error != message {
            self.log_unit(id, 3, &message);
        }
        let unit = self.unit_mut(id);
        unit.load = state;
        unit.load_error = message;
    }

    /// Logs the warnings about a unit's files, without repeating them when the files are read again.
    fn set_warnings(&mut self, id: UnitId, warnings: Vec<String>) {
        let known = std::mem::take(&mut self.unit_mut(id).warnings);
        for warning in warnings.iter().filter(|warning| !known.contains(warning)) {
            self.log_unit(id, 4, warning);
        }
        self.unit_mut(id).warnings = warnings;
    }

    /// Applies a parsed file to a unit. A running unit keeps its state.
    fn adopt(&mut self, id: UnitId, read: Parsed, fragment: Option<PathBuf>, drop_ins: Vec<PathBuf>) {
        let Parsed { file, origins, mut warnings } = read;
        let name = self.unit(id).name.clone();
        let mut host = self.specifiers.clone();
        host.fragment = fragment.as_ref().map(|path| path.display().to_string()).unwrap_or_default();
        let general = Section::new(&file, "Unit", &name, &host).with_origins(&origins);
        let config = UnitConfig::parse(&general);
        let install = InstallConfig::parse(&Section::new(&file, "Install", &name, &host));
        // The scopes of `systemd-run` are services whose command moves the caller into their cgroup.
        let is_run = name.kind() == UnitKind::Scope && file.last("Service", "ExecStart").is_some();
        let section = if is_run { "Service" } else { name.kind().section().unwrap_or("Unit") };
        let own = Section::new(&file, section, &name, &host).with_origins(&origins);
        let own = Section { capacity: H::capacity, ..own };
        // Check first, so that a key for which the unit is refused is not also reported as ignored.
        let detail = crate::config::isolation::check(&own).and_then(|()| {
            warnings.extend(crate::config::keys::ignored(&file, &|index| place(&file, &origins, index)));
            self.parse_detail(&own)
        });
        warnings.extend(general.warnings.take());
        warnings.extend(own.warnings.take());
        self.set_warnings(id, warnings);
        let unit = self.unit_mut(id);
        unit.config = config;
        unit.install = install;
        unit.fragment = fragment;
        unit.drop_ins = drop_ins;
        unit.file = file;
        match detail {
            Ok(detail) => {
                unit.load = LoadState::Loaded;
                unit.load_error.clear();
                unit.replace_detail(detail);
            }
            Err(message) => self.set_load_error(id, LoadState::BadSetting, message),
        }
        if crate::builtin::is_perpetual(name.as_str()) {
            let unit = self.unit_mut(id);
            unit.active = ActiveState::Active;
            unit.sub = if name.kind() == UnitKind::Scope {
                "running"
            } else if name.kind() == UnitKind::Mount {
                "mounted"
            } else {
                "active"
            };
        }
        if self.unit(id).load == LoadState::Loaded {
            self.relate(id);
        }
    }

    fn parse_detail(&self, section: &Section<'_>) -> Result<Detail, String> {
        Ok(match section.unit.kind() {
            UnitKind::Service | UnitKind::Scope if section.name == "Service" => {
                let config = ServiceConfig::parse(section, &self.options)?;
                Detail::Service(Box::new(Service::new(config)))
            }
            UnitKind::Timer => {
                Detail::Timer(Box::new(crate::timer::Timer::new(TimerConfig::parse(section)?)))
            }
            UnitKind::Path => Detail::Path(Box::new(crate::path::PathUnit::new(PathConfig::parse(section)?))),
            UnitKind::Socket => {
                Detail::Socket(Box::new(crate::socket::SocketUnit::new(SocketConfig::parse(section)?)))
            }
            UnitKind::Mount if section.unit.as_str() != "-.mount" => {
                Detail::Mount(Box::new(MountUnit::new(MountConfig::parse(section, &self.options)?)))
            }
            UnitKind::Swap => {
                Detail::Swap(Box::new(SwapUnit::new(SwapConfig::parse(section, &self.options)?)))
            }
            UnitKind::Device => Detail::Device(Box::new(DeviceUnit::new(section.unit))),
            UnitKind::Slice => Detail::Slice(crate::config::resources::Resources::parse(section).settings),
            UnitKind::Automount => {
                return Err(format!(
                    "Automount units are not supported: enable {} instead, which is mounted at boot.",
                    section.unit.with_kind(UnitKind::Mount)
                ));
            }
            _ => Detail::Plain,
        })
    }

    /// Unloads the units whose file was removed. A unit stays loaded until it has ended and no other unit refers to it.
    pub(crate) fn collect_garbage(&mut self) {
        for id in std::mem::take(&mut self.removed) {
            let unit = self.unit(id);
            if unit.load != LoadState::NotFound {
                continue;
            }
            if self.has_ended(id) && unit.relations.is_empty() {
                self.forget(id);
            } else {
                self.removed.push(id);
            }
        }
    }

    /// Returns whether a unit is down, with no job, process or cgroup left.
    pub(crate) fn has_ended(&self, id: UnitId) -> bool {
        let unit = self.unit(id);
        unit.job.is_none()
            && unit.active.is_down()
            && unit.cgroup.is_none()
            && !self.pids.values().any(|owner| *owner == id)
    }

    /// Frees the id of a unit that has ended and that no other unit refers to.
    pub(crate) fn forget(&mut self, id: UnitId) {
        for timeout in [
            Timeout::Service(id),
            Timeout::Watchdog(id),
            Timeout::Timer(id),
            Timeout::PidFile(id),
            Timeout::Work(id),
        ] {
            self.deadlines.clear(timeout);
        }
        self.forget_relations(id);
        self.names.retain(|_, known| *known != id);
        self.bound_queue.retain(|known| *known != id);
        self.connection_instances.retain(|known| *known != id);
        *self.unit_mut(id) = Unit::new(self.unit(id).name.clone());
        self.free.push(id);
    }

    /// Reloads one unit whose file has changed.
    pub fn reload_one(&mut self, name: &UnitName) {
        let id = self.reference(name);
        if self.unit(id).load != LoadState::Stub {
            self.forget_relations(id);
            self.unit_mut(id).load = LoadState::Stub;
            self.load_queue.push_back(id);
        }
        // Units that were read before a mount existed may need its path.
        if name.kind() == UnitKind::Mount {
            for other in Vec::from_iter(self.names.values().copied()) {
                if self.unit(other).load == LoadState::Loaded {
                    self.relate_paths(other);
                }
            }
        }
        self.drain_load_queue();
    }

    /// Returns the units that were not found earlier and whose names have since become aliases.
    pub(crate) fn new_aliases(&self) -> BTreeSet<UnitId> {
        let has_become_alias = |id: &UnitId| {
            let unit = self.unit(*id);
            unit.load == LoadState::NotFound
                && self.has_ended(*id)
                && matches!(self.host.fragment(&unit.name), Fragment::Alias(_))
        };
        self.names.values().copied().filter(has_become_alias).collect()
    }

    /// Reloads every unit. Running units keep running with the new settings.
    pub fn daemon_reload(&mut self) {
        for placeholder in self.new_aliases() {
            self.forget(placeholder);
        }
        for unit in &mut self.units {
            unit.relations.clear();
            unit.own_relations.clear();
            unit.load = LoadState::Stub;
        }
        // Names that were aliases may be units of their own now, and the other way round.
        let units = &self.units;
        self.names.retain(|name, id| units[id.index()].name == *name);
        self.load_queue.extend(self.names.values());
        self.drain_load_queue();
        // The ordering dependency that blocked a job may have been removed.
        self.run_queue.extend(self.jobs.keys());
        self.rearm_timers();
    }
}

impl Unit {
    /// Replaces the configuration and keeps the runtime state.
    fn replace_detail(&mut self, new: Detail) {
        match (&mut self.detail, new) {
            (Detail::Service(old), Detail::Service(new)) => old.config = new.config,
            (Detail::Timer(old), Detail::Timer(new)) => old.config = new.config,
            (Detail::Path(old), Detail::Path(new)) => old.config = new.config,
            (Detail::Socket(old), Detail::Socket(new)) => old.config = new.config,
            (Detail::Mount(old), Detail::Mount(new)) => old.config = new.config,
            (Detail::Swap(old), Detail::Swap(new)) => old.config = new.config,
            (Detail::Device(_), Detail::Device(_)) => {}
            (detail, new) => *detail = new,
        }
    }
}

/// Returns the text of an implicit unit file for a slice or device unit, since these need no real file. Returns `None`
/// for other kinds of unit.
fn kernel_made(name: &UnitName) -> Option<String> {
    match name.kind() {
        UnitKind::Slice => Some(format!("[Unit]\nDescription=Slice {name}\n")),
        UnitKind::Device => Some(format!(
            "[Unit]\nDescription={}\n",
            unit_file::unescape_path(name.stem()).replace('%', "%%")
        )),
        _ => None,
    }
}

/// The files of a unit, parsed into assignments.
struct Parsed {
    file: UnitFile,
    /// The source files, each with the index of its first assignment.
    origins: Vec<(usize, PathBuf)>,
    warnings: Vec<String>,
}

fn read(
    files: &impl UnitFiles,
    text: &str,
    fragment: Option<&Path>,
    drop_ins: &[PathBuf],
) -> Result<Parsed, String> {
    let mut read = Parsed { file: UnitFile::default(), origins: Vec::new(), warnings: Vec::new() };
    read.add(text, fragment)?;
    for path in drop_ins {
        let text = files.read(path).map_err(|error| format!("could not read {}: {error}", path.display()))?;
        read.add(&text, Some(path))?;
    }
    Ok(read)
}

impl Parsed {
    fn add(&mut self, text: &str, path: Option<&Path>) -> Result<(), String> {
        let shown = path.map_or_else(|| "built-in unit".into(), |path| path.display().to_string());
        let file = UnitFile::parse(text).map_err(|error| format!("{shown}: {error}"))?;
        let problems = file.problems.iter();
        self.warnings.extend(
            problems.map(|problem| format!("{shown}:{}: {}, ignoring", problem.line, problem.message)),
        );
        self.origins.extend(path.map(|path| (self.file.assignments.len(), path.to_owned())));
        self.file.merge(file);
        Ok(())
    }
}
