//! The supervisor's state, construction and event loop. The event handlers are in [`crate::sources`].

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd, RawFd};
use std::time::Duration;

use nix::sys::signalfd::{SfdFlags, SignalFd};
use units_api::{JobMode, ShutdownAction, UnitState, WireError};
use units_core::{Event, JobKind, Options, Units, parse_name};

use crate::cgroup::Cgroups;
use crate::control::clients::Control;
use crate::error::SupervisorError;
use crate::notify::NotifySocket;
use crate::poll::{Poller, Source};
use crate::remote::Remote;
use crate::system::System;

/// Supervises units in a single-threaded event loop, [`Supervisor::run`].
pub struct Supervisor {
    pub(crate) units: Units<System>,
    /// The final action, set once the shutdown is complete and the clients have been notified.
    finished: Option<ShutdownAction>,
    pub(crate) signals: SignalFd,
    pub(crate) children: OwnedFd,
    pub(crate) notify: NotifySocket,
    pub(crate) syslog: Option<NotifySocket>,
    pub(crate) journal: Option<NotifySocket>,
    pub(crate) remote: Remote,
    pub(crate) clock_change: Option<OwnedFd>,
    pub(crate) kernel_log: Option<std::fs::File>,
    pub(crate) extra: HashMap<RawFd, Extra>,
}

/// A descriptor that the supervisor's owner has added to the event loop, with the callback to run when it is readable.
pub(crate) struct Extra {
    pub(crate) fd: OwnedFd,
    pub(crate) ready: Box<dyn FnMut(&mut Supervisor, &OwnedFd)>,
}

impl std::fmt::Debug for Supervisor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Supervisor").field("units", &self.units.system_properties()).finish_non_exhaustive()
    }
}

impl Supervisor {
    /// Opens the sockets and the journal, without starting any unit. From now on, this process receives signals only
    /// through the event loop, and adopts its orphaned descendants.
    ///
    /// # Errors
    /// A socket or directory could not be created.
    pub fn new(options: Options) -> Result<Self, SupervisorError> {
        crate::spawn::become_reaper();
        let signals = watch_signals().map_err(setup("signals"))?;
        let children = crate::signals::watch_children().map_err(setup("signals"))?;
        let mut poller = Poller::new().map_err(setup("waiting"))?;
        // The directory of credentials is there from the start, so that every sandbox can hide it.
        for dir in [&options.runtime_dir.join("credentials"), &options.transient_dir] {
            std::fs::create_dir_all(dir).map_err(setup(&dir.display().to_string()))?;
        }
        let notify = NotifySocket::bind(&options.notify_socket)
            .map_err(setup(&options.notify_socket.display().to_string()))?;
        let control = Control::bind(&options.control_socket)
            .map_err(setup(&options.control_socket.display().to_string()))?;
        let cgroups = Cgroups::new(options.cgroup_root.as_deref()).map_err(setup("cgroup events"))?;
        let path_watches = crate::path::Watches::new().map_err(setup("path events"))?;
        let remote = Remote::new().map_err(setup("remote orders"))?;
        let clock_change = crate::wall::watch_changes();
        let syslog = options.syslog_socket.as_deref().and_then(|path| NotifySocket::bind(path).ok());
        let is_host_log = options.pid1 && syslog.is_some();
        let journal = is_host_log.then(|| NotifySocket::bind(crate::journal::native::SOCKET.as_ref()).ok());
        let journal = journal.flatten();
        let kernel_log = if options.kernel_log { crate::journal::open_kernel_log() } else { None };
        let mut add =
            |fd: std::os::fd::BorrowedFd<'_>, source| poller.add(fd, source).map_err(setup("waiting"));
        add(signals.as_fd(), Source::Signals)?;
        add(children.as_fd(), Source::Children)?;
        add(notify.as_fd(), Source::Notify)?;
        add(control.as_fd(), Source::Control)?;
        add(cgroups.events.as_fd(), Source::CgroupEvents)?;
        add(path_watches.as_fd(), Source::PathEvents)?;
        add(remote.as_fd(), Source::Remote)?;
        if let Some(fd) = &clock_change {
            add(fd.as_fd(), Source::ClockChange)?;
        }
        if let Some(socket) = &syslog {
            add(socket.as_fd(), Source::Syslog)?;
        }
        if let Some(socket) = &journal {
            add(socket.as_fd(), Source::Journal)?;
        }
        if let Some(file) = &kernel_log {
            add(file.as_fd(), Source::KernelLog)?;
        }
        if options.pid1 {
            cgroups.enter_own_scope();
        }
        let mut system = System::new(options.clone(), poller, cgroups, control, path_watches);
        system.read_fstab();
        let specifiers = crate::host::specifiers(&options);
        let mut supervisor = Self {
            units: Units::new(system, options, specifiers),
            finished: None,
            signals,
            children,
            notify,
            syslog,
            journal,
            remote,
            clock_change,
            kernel_log,
            extra: HashMap::new(),
        };
        if let Err(error) = supervisor.follow_zone() {
            supervisor.log(4, &format!("timers will not notice a change of the time zone: {error}"));
        }
        Ok(supervisor)
    }

    /// Registers a listener that the loop calls for every event.
    pub fn on_event(&mut self, listener: impl FnMut(&Event) + 'static) {
        self.units.host.listener = Some(Box::new(listener));
    }

    /// Returns a handle through which other threads can control the supervisor.
    #[must_use]
    pub fn remote(&self) -> Remote {
        self.remote.clone()
    }

    /// Calls `ready` from inside the loop whenever the descriptor can be read.
    ///
    /// # Errors
    /// The kernel cannot poll the descriptor.
    pub fn watch(&mut self, fd: OwnedFd, ready: impl FnMut(&mut Self, &OwnedFd) + 'static) -> io::Result<()> {
        use std::os::fd::AsRawFd as _;
        self.units.host.poller.add(&fd, Source::Extra)?;
        self.extra.insert(fd.as_raw_fd(), Extra { fd, ready: Box::new(ready) });
        Ok(())
    }

    /// Queues the start of a unit and its dependencies.
    ///
    /// # Errors
    /// Fails if the unit, or a unit that it requires, cannot be started.
    pub fn start(&mut self, unit: &str) -> Result<(), WireError> {
        self.queue(unit, JobKind::Start)
    }

    /// Queues the stop of a unit and of the units that require it.
    ///
    /// # Errors
    /// Fails if the unit name is not valid.
    pub fn stop(&mut self, unit: &str) -> Result<(), WireError> {
        self.queue(unit, JobKind::Stop)
    }

    fn queue(&mut self, unit: &str, kind: JobKind) -> Result<(), WireError> {
        let name = parse_name(unit)?;
        let id = self.units.load(&name);
        self.units.enqueue(id, kind, JobMode::Replace).map(drop)
    }

    /// Returns the state of a unit, loading the unit if necessary.
    #[must_use]
    pub fn state(&mut self, unit: &str) -> Option<UnitState> {
        let name = parse_name(unit).ok()?;
        let id = self.units.load(&name);
        Some(self.units.describe(id))
    }

    /// Sets an environment variable for all processes that are started from now on.
    pub fn set_environment(&mut self, name: &str, value: &str) {
        self.units.host.environment.insert(name.to_owned(), value.to_owned());
    }

    /// Reads all unit files and the settings of the journal again.
    pub fn reload(&mut self) {
        let system = &mut self.units.host;
        system.log.configure(&system.options);
        system.read_fstab();
        system.link_directories = Some(crate::install::LinkDirectories::default());
        self.units.daemon_reload();
        self.units.host.link_directories = None;
    }

    /// Writes a message from the supervisor to the journal.
    pub fn log(&mut self, priority: u8, message: &str) {
        self.units.host.log.write(priority, "", message);
    }

    /// Runs until a shutdown is complete, and returns the final action, such as a reboot.
    ///
    /// # Errors
    /// Returns an error if waiting for events fails.
    pub fn run(&mut self) -> Result<ShutdownAction, SupervisorError> {
        loop {
            if let Some(action) = self.finished {
                self.units.host.log.journal.sync();
                return Ok(action);
            }
            self.turn(Duration::from_secs(3600))?;
        }
    }

    /// Runs one iteration of the loop: waits for at most `longest`, then handles the events.
    ///
    /// # Errors
    /// Returns an error if waiting for events fails.
    pub fn turn(&mut self, longest: Duration) -> Result<(), SupervisorError> {
        self.dispatch();
        let now = crate::clock::now();
        let deadline =
            self.units.next_deadline().into_iter().chain(self.units.host.log.next_deadline()).min();
        let until_deadline = deadline.map_or(longest, |at| at.since(now)).min(longest);
        // Rounded up, so that the deadline has passed when the wait is over.
        let millis = i32::try_from(until_deadline.as_micros().div_ceil(1000)).unwrap_or(i32::MAX);
        let ready = self.units.host.poller.wait(millis).map_err(SupervisorError::Wait)?;
        self.units.host.log.report_dropped(crate::clock::now());
        for (fd, source) in ready {
            self.handle(fd, source);
        }
        self.units.run_timeouts();
        self.dispatch();
        Ok(())
    }

    /// Processes the consequences of the latest events. If they complete a shutdown, performs its last step and records
    /// the final action, such as a reboot.
    pub(crate) fn dispatch(&mut self) {
        self.units.dispatch();
        self.remove_transient_units();
        self.close_unserved_connections();
        if self.finished.is_none()
            && let Some(action) = self.units.finished()
        {
            self.units.host.close();
            self.finished = Some(action);
        }
        self.units.host.log.sync_if_due();
    }

    /// Begins to stop all units. A second call only changes the shutdown action.
    pub fn begin_shutdown(&mut self, action: ShutdownAction, reason: &str) {
        self.units.begin_shutdown(action, reason);
    }
}

fn setup(what: &str) -> impl FnOnce(io::Error) -> SupervisorError {
    let what = what.to_owned();
    move |source| SupervisorError::Setup { what, source }
}

fn watch_signals() -> io::Result<SignalFd> {
    let mask = crate::signals::block()?;
    Ok(SignalFd::with_flags(&mask, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)?)
}
