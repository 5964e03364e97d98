//! A machine of the store together with its driver.

use std::time::Duration;

use machine_core::driver::{Cancel, Driver, DriverError, MachineDir, Observer, Session};
use machine_driver::{DriverKind, LocalNetwork};
use machine_store::Store;
use machine_types::{MachineName, Record, State};
use scaled_timeout::scaled;
use uuid::Uuid;

use crate::background::{self, Shield};
use crate::capabilities::Capabilities;
use crate::context::Context;
use crate::failure::{self, Failure};
use crate::joined::Origin;
use crate::progress::Printer;
use crate::{address, diagnosis, drivers};

/// The machine that commands mean when no name is given.
const DEFAULT: &str = "default";
/// The maximum number of machine names that a hint lists.
const MAX_NAMES_SHOWN: usize = 8;
/// The time that a command allows for a machine to start, unless a flag overrides it.
pub const READY_LIMIT: Duration = scaled_timeout::DEFAULT;

/// A machine of the store together with its driver.
#[non_exhaustive]
pub struct Machine {
    pub record: Record,
    pub kind: &'static dyn DriverKind,
    pub driver: Box<dyn Driver>,
    pub place: MachineDir,
}

impl Machine {
    /// Creates a machine whose record may not be stored yet.
    pub fn new(
        record: Record,
        kind: &'static dyn DriverKind,
        driver: Box<dyn Driver>,
        place: MachineDir,
    ) -> Self {
        Self { record, kind, driver, place }
    }

    pub fn load(context: &Context, name: &MachineName) -> Result<Self, Failure> {
        Self::of(context, context.store.load(name)?)
    }

    pub fn of(context: &Context, record: Record) -> Result<Self, Failure> {
        Self::in_store(&context.store, record)
    }

    pub fn in_store(store: &Store, record: Record) -> Result<Self, Failure> {
        let kind = drivers::of(&record)?;
        let place = directory(store, &record.name, record.id);
        let driver = kind.load(&place, record.driver.clone())?;
        Ok(Self { record, kind, driver, place })
    }

    /// Returns what this workstation can do with the machine.
    pub fn capabilities(&self) -> Capabilities {
        Capabilities::of(&self.record)
    }

    /// Returns how the machine's creator reaches it, if that is another workstation.
    pub fn origin(&self) -> Option<Origin> {
        self.capabilities().origin
    }

    /// Returns whether rmachine installed the machine's daemons, on this workstation or on another. That is not so for a
    /// machine that joined its cluster by itself, or for an engine that was added without a driver.
    pub fn can_be_provisioned(&self) -> bool {
        !self.driver.has_own_engine() || self.origin().is_some()
    }

    /// Returns how other machines reach this machine, if it runs on this workstation.
    pub fn local_network(&self) -> Option<LocalNetwork> {
        Some(self.kind.hypervisor()?.network(&self.record.driver))
    }

    /// Returns the cluster whose switch the machine is attached to.
    pub fn switch(&self) -> Option<&MachineName> {
        let cluster = self.record.host_options.cluster.as_ref()?;
        if self.local_network() == Some(LocalNetwork::Switch) { Some(cluster) } else { None }
    }

    /// Returns whether ports that the machine's containers publish are forwarded from this workstation.
    pub fn forwards_published_ports(&self) -> bool {
        self.kind.hypervisor().is_some_and(|it| it.forwards_published_ports(&self.record.driver))
    }

    /// Returns whether the machine is halted because this workstation's disk is full.
    pub fn waits_for_space(&self) -> bool {
        self.kind.hypervisor().is_some_and(|it| it.waits_for_space(&self.place))
    }

    /// Checks in advance that the machine's resources can be removed.
    pub fn check_removal(&self) -> Result<(), Failure> {
        let observer = &Printer::new(&self.record.name);
        let cancel = &Cancel::default();
        Ok(self.driver.check_removal(&Session {
            place: &self.place,
            observer,
            cancel,
            ready_limit: READY_LIMIT,
        })?)
    }

    /// Makes the driver remove the machine's resources, such as its server or process. The machine's directory stays.
    pub fn remove_resources(&mut self, cancel: &Cancel) -> Result<(), Failure> {
        let observer = &Printer::new(&self.record.name);
        Ok(self.driver.remove(&Session { place: &self.place, observer, cancel, ready_limit: READY_LIMIT })?)
    }

    /// Calls the driver, and saves the driver's changed data whether or not the call succeeded.
    pub fn drive(
        &mut self,
        context: &Context,
        observer: &dyn Observer,
        ready_limit: Duration,
        call: impl FnOnce(&mut dyn Driver, &Session<'_>) -> Result<(), DriverError>,
    ) -> Result<(), Failure> {
        let session = Session { place: &self.place, observer, cancel: context.cancel(), ready_limit };
        self.driver.set_file_server(background::server_command(&self.place));
        let shield = self.kind.hypervisor().map(|_| Shield::raise());
        let result = call(self.driver.as_mut(), &session);
        let data = self.driver.data();
        let mut saved = Ok(());
        if data != self.record.driver {
            self.record.driver = data;
            saved = context.store.save(&self.record);
        }
        if let Some(shield) = shield {
            failure::warn(background::ensure_watcher(self, &shield));
        }
        saved?;
        Ok(result?)
    }

    pub fn state(&self, limit: Duration) -> Result<State, Failure> {
        if address::is_displaced(self) {
            return Ok(State::Stopped);
        }
        let addresses = || (self.driver.address(), self.driver.private_address());
        let before = addresses();
        let state = self.driver.state(&self.place, scaled(limit))?;
        if addresses() != before {
            address::remember(self);
        }
        // A stopped machine whose creation never finished is unusable until `create` is repeated or `rm` removes it.
        if !self.record.is_complete() && state == State::Stopped {
            return Ok(State::Error);
        }
        Ok(state)
    }

    /// Returns the URL of the machine's engine. Fails unless the machine is running or starting.
    pub fn url(&self) -> Result<String, Failure> {
        match self.state(Duration::from_secs(5))? {
            State::Running | State::Starting => {}
            State::Paused => return Err(paused(&self.record.name)),
            State::Error if self.waits_for_space() => return Err(diagnosis::no_space(self)),
            _ => {
                let hint = diagnosis::how_to_start(self);
                return Err(Failure::compat("Host is not running").hint(hint));
            }
        }
        self.driver
            .engine_url()
            .ok_or_else(|| Failure::new(format!("machine `{}` has no engine yet", self.record.name)))
    }
}

/// Returns the storage location of the machine with this name and id.
pub fn directory(store: &Store, name: &MachineName, id: Uuid) -> MachineDir {
    MachineDir { store: store.root().to_owned(), dir: store.machine(name), name: name.clone(), id }
}

/// Parses a command-line argument as a machine's name. An invalid name is reported as a machine that does not exist.
pub fn known(word: &str) -> Result<MachineName, Failure> {
    // No machine can have an invalid name, so report that the machine does not exist.
    word.parse().map_err(|_| machine_store::StoreError::NoMachine(word.to_owned()).into())
}

/// Parses the given machine names. If none is given, returns the default machine, and fails if that machine does not
/// exist.
pub fn names_or_default(context: &Context, names: &[String]) -> Result<Vec<MachineName>, Failure> {
    if !names.is_empty() {
        return names.iter().map(|name| known(name)).collect();
    }
    let default: MachineName = DEFAULT.parse().expect("it is a name");
    if context.store.has(&default)? {
        Ok(vec![default])
    } else {
        let names: Vec<String> = context.store.names()?.iter().map(ToString::to_string).collect();
        let hint = match names.len() {
            0 => "there is no machine yet; create one with `rmachine create NAME`".to_owned(),
            1..=MAX_NAMES_SHOWN => format!("name one: {}", names.join(", ")),
            _ => "see the names with `rmachine ls`".to_owned(),
        };
        Err(Failure::compat("Error: No machine name(s) specified and no \"default\" machine exists")
            .hint(hint))
    }
}

/// Resolves names as [`names_or_default`] does, and fails unless all records are readable. Commands call it before they
/// change any machine.
pub fn all_known(context: &Context, names: &[String]) -> Result<Vec<MachineName>, Failure> {
    let unknown = |name: &String| known(name).and_then(|name| Ok(context.store.load(&name)?)).err();
    match Failure::join(names.iter().filter_map(unknown).collect()) {
        Some(failure) => Err(failure),
        None => names_or_default(context, names),
    }
}

/// Parses the given machine name. If none is given, returns the default machine, and fails if that machine does not
/// exist.
pub fn name_or_default(context: &Context, name: Option<&String>) -> Result<MachineName, Failure> {
    Ok(names_or_default(context, name.map_or(&[], std::slice::from_ref))?.remove(0))
}

/// Takes the lock of a machine, and loads it.
pub fn locked(context: &Context, name: &MachineName) -> Result<(Machine, machine_store::Lock), Failure> {
    // Report an unknown name before waiting for the lock or creating any file.
    context.store.load(name)?;
    let lock = context.lock(name)?;
    Ok((Machine::load(context, name)?, lock))
}

/// Fails if the machine's creation has not finished.
pub fn refuse_unfinished(machine: &Machine) -> Result<(), Failure> {
    let name = &machine.record.name;
    if machine.record.is_complete() {
        return Ok(());
    }
    Err(Failure::new(format!("machine `{name}` is not finished"))
        .hint(format!("finish it with the same `rmachine create`, or `rmachine rm {name}`")))
}

/// Returns the error for a command that needs a response from a paused machine.
pub fn paused(name: &MachineName) -> Failure {
    Failure::new(format!("machine `{name}` is paused"))
        .hint(format!("resume it with `rmachine resume {name}`"))
}
