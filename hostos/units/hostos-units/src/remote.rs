//! Commands from other threads of the supervisor's process.

use std::os::fd::{AsFd, BorrowedFd};
use std::sync::{Arc, Mutex};

use nix::sys::eventfd::{EfdFlags, EventFd};
use units_api::ShutdownAction;

#[derive(Debug)]
pub(crate) enum Command {
    Start(String),
    Stop(String),
    Shutdown(ShutdownAction, String),
    Environment(String, String),
    Reload,
}

/// A handle on a running supervisor, for other threads of its process.
#[derive(Clone, Debug)]
pub struct Remote {
    wake: Arc<EventFd>,
    orders: Arc<Mutex<Vec<Command>>>,
}

impl Remote {
    pub(crate) fn new() -> std::io::Result<Self> {
        let wake = EventFd::from_value_and_flags(0, EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        Ok(Self { wake: Arc::new(wake), orders: Arc::default() })
    }

    /// Starts a unit and its dependencies.
    pub fn start(&self, unit: &str) {
        self.send(Command::Start(unit.to_owned()));
    }

    /// Stops a unit and the units that require it.
    pub fn stop(&self, unit: &str) {
        self.send(Command::Stop(unit.to_owned()));
    }

    /// Stops everything and ends the loop.
    pub fn shutdown(&self, action: ShutdownAction, reason: &str) {
        self.send(Command::Shutdown(action, reason.to_owned()));
    }

    /// Sets a variable for processes that are started from now on.
    pub fn set_environment(&self, name: &str, value: &str) {
        self.send(Command::Environment(name.to_owned(), value.to_owned()));
    }

    /// Reads all unit files again.
    pub fn reload(&self) {
        self.send(Command::Reload);
    }

    fn send(&self, order: Command) {
        self.orders.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(order);
        let _ = self.wake.write(1);
    }

    pub(crate) fn take(&self) -> Vec<Command> {
        let _ = self.wake.read();
        std::mem::take(&mut self.orders.lock().unwrap_or_else(std::sync::PoisonError::into_inner))
    }
}

impl AsFd for Remote {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.wake.as_fd()
    }
}
