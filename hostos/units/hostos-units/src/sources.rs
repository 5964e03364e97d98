//! Reads from each descriptor that is ready, and passes the data to `units-core` or to the journal.

use std::os::fd::{AsFd as _, RawFd};

use units_api::ShutdownAction;
use units_core::UnitId;

use crate::journal::Transport;
use crate::notify::NotifySocket;
use crate::poll::Source;
use crate::remote::Command;
use crate::supervisor::Supervisor;

impl Supervisor {
    pub(crate) fn handle(&mut self, fd: RawFd, source: Source) {
        let system = &mut self.units.host;
        match source {
            Source::Signals => self.read_signals(),
            Source::Children => {
                crate::signals::quiet(&self.children);
                self.reap_children();
            }
            Source::Notify => self.read_notifications(),
            Source::Syslog => self.read_syslog(),
            Source::Journal => self.read_journal(),
            Source::Control => {
                system.control.accept_clients(&mut system.poller, &system.options.admin_groups)
            }
            Source::Connection => self.client_ready(fd),
            Source::Capture => system.captures.read(fd, &mut system.poller, &mut system.log),
            Source::CgroupEvents => self.cgroups_changed(),
            Source::PathEvents => self.paths_changed(),
            Source::Remote => self.read_commands(),
            Source::KernelLog => self.read_kernel_log(),
            Source::ClockChange => self.clock_changed(),
            Source::Socket(id) => self.socket_ready(id),
            Source::ExecReport(id) => self.exec_reported(id),
            Source::Extra => {
                if let Some(mut extra) = self.extra.remove(&fd) {
                    (extra.ready)(self, &extra.fd);
                    self.extra.insert(fd, extra);
                }
            }
        }
    }

    fn read_signals(&mut self) {
        while let Ok(Some(info)) = self.signals.read_signal() {
            match i32::try_from(info.ssi_signo).unwrap_or(0) {
                libc::SIGHUP => self.reload(),
                libc::SIGINT if self.units.host.options.pid1 => {
                    self.begin_shutdown(ShutdownAction::Reboot, "Ctrl-Alt-Del")
                }
                libc::SIGPWR => self.begin_shutdown(ShutdownAction::Poweroff, "power signal"),
                libc::SIGTERM if self.units.host.options.pid1 => {
                    self.begin_shutdown(ShutdownAction::Reboot, "SIGTERM")
                }
                libc::SIGTERM | libc::SIGINT => self.begin_shutdown(ShutdownAction::Exit, "signal"),
                // As systemd's real-time signals: 4 poweroff, 5 reboot, 3 halt.
                number if number == libc::SIGRTMIN() + 3 => {
                    self.begin_shutdown(ShutdownAction::Halt, "signal")
                }
                number if number == libc::SIGRTMIN() + 4 => {
                    self.begin_shutdown(ShutdownAction::Poweroff, "signal")
                }
                number if number == libc::SIGRTMIN() + 5 => {
                    self.begin_shutdown(ShutdownAction::Reboot, "signal")
                }
                _ => {}
            }
        }
    }

    fn reap_children(&mut self) {
        while let Some((pid, exit)) = crate::spawn::reap() {
            // Drain the process's output first, so that the journal shows the output before the exit.
            let system = &mut self.units.host;
            system.captures.drain(pid, &mut system.poller, &mut system.log);
            self.units.process_exited(pid, exit);
        }
    }

    fn cgroups_changed(&mut self) {
        // Exits must be known before an empty cgroup is interpreted.
        self.reap_children();
        for id in self.units.host.cgroups.changed() {
            self.units.cgroup_changed(id);
        }
    }

    fn paths_changed(&mut self) {
        for (id, triggers) in self.units.host.path_watches.changed() {
            self.units.path_changed(id, triggers);
        }
    }

    fn socket_ready(&mut self, id: UnitId) {
        if !self.units.accepts(id) {
            return self.units.socket_ready(id);
        }
        for connection in self.units.host.sockets.accept(id) {
            if let Some(instance) = self.units.connection_accepted(id) {
                self.units.host.sockets.connections.insert(instance, connection);
            }
        }
    }

    /// Closes each accepted connection whose service instance never started. This happens when the instance has a
    /// failed condition or dependency. The usual clean-up after a service does not run in that case, so the connection
    /// would otherwise stay open.
    pub(crate) fn close_unserved_connections(&mut self) {
        let mut connections = std::mem::take(&mut self.units.host.sockets.connections);
        connections.retain(|instance, _| self.units.needs_connection(instance));
        self.units.host.sockets.connections = connections;
    }

    fn read_kernel_log(&mut self) {
        let Some(mut log) = self.kernel_log.take() else { return };
        // Read a limited batch. If more messages remain, the poller reports the descriptor again.
        for _ in 0..256 {
            let Some(entry) = crate::journal::next_kernel_message(&mut log) else { break };
            self.units.host.log.journal.append(&entry);
        }
        self.kernel_log = Some(log);
    }

    fn read_notifications(&mut self) {
        while let Some((pid, message)) = self.notify.receive() {
            if let Some(id) = self.units.unit_of_process(pid) {
                self.units.notified(id, pid, &message);
            }
        }
    }

    fn read_syslog(&mut self) {
        // Read a limited batch. If more messages remain, the poller reports the descriptor again.
        for _ in 0..256 {
            let Some((pid, text)) = self.syslog.as_ref().and_then(NotifySocket::receive) else { return };
            let owner = self.units.unit_of_process(pid);
            let unit = owner.map(|id| self.units.name(id).to_string()).unwrap_or_default();
            let (priority, identifier, message) = crate::syslog::parse(&text);
            self.units.host.log.append(
                Transport::Syslog,
                pid.unsigned_abs(),
                &unit,
                &identifier,
                priority,
                &message,
            );
        }
    }

    fn read_journal(&mut self) {
        for _ in 0..256 {
            let Some((pid, bytes)) = self.journal.as_ref().and_then(NotifySocket::receive_bytes) else {
                return;
            };
            let owner = self.units.unit_of_process(pid);
            let unit = owner.map(|id| self.units.name(id).to_string()).unwrap_or_default();
            self.units.host.log.append_native(pid.unsigned_abs(), unit, &bytes);
        }
    }

    fn exec_reported(&mut self, id: UnitId) {
        let Some(report) = self.units.host.exec_reports.remove(&id) else { return };
        self.units.host.poller.remove(report.as_fd());
        let mut byte = [0];
        // End of file means that a successful exec closed the pipe.
        if matches!(nix::unistd::read(&report, &mut byte), Ok(0)) {
            self.units.service_executed(id);
        }
    }

    fn read_commands(&mut self) {
        for command in self.remote.take() {
            let (what, result) = match command {
                Command::Start(unit) => (format!("start {unit}"), self.start(&unit)),
                Command::Stop(unit) => (format!("stop {unit}"), self.stop(&unit)),
                Command::Shutdown(action, reason) => {
                    self.begin_shutdown(action, &reason);
                    continue;
                }
                Command::Environment(name, value) => {
                    self.set_environment(&name, &value);
                    continue;
                }
                Command::Reload => {
                    self.reload();
                    continue;
                }
            };
            if let Err(error) = result {
                self.log(4, &format!("could not {what}: {error}"));
            }
        }
    }

    fn clock_changed(&mut self) {
        self.clock_change = None;
        self.clock_change = crate::wall::watch_changes();
        if let Some(fd) = &self.clock_change {
            let _ = self.units.host.poller.add(fd, Source::ClockChange);
        }
        self.units.rearm_timers();
    }
}
