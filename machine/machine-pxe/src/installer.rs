//! Starts the installer over the network on the computers that were picked for installation. This server works
//! alongside the network's own DHCP server. The driver `metal` embeds this server.
//!
//! Every computer that requests a network boot is listed, but only picked computers get an answer. Once a computer is
//! installed it is ignored again, so its firmware boots from the disk. Everything served is public, and nothing is
//! stored.

mod computer;
mod service;
#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

pub use computer::{Computer, Stage};
use service::Installer;

use crate::Mac;
use crate::interface::Interface;
use crate::sockets::Sockets;

/// The TCP port for HTTP. This number was chosen because a firewall must already allow it for UDP (the DHCP proxy), and
/// because it does not clash with a web server on the workstation.
const HTTP_PORT: u16 = 4011;

/// What a [`Server`] serves, and where.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// Additional kernel arguments.
    pub cmdline: String,
    interface: String,
    release_dir: PathBuf,
    ignition: String,
    loaders: Vec<PathBuf>,
}

impl Options {
    /// Creates the options. Anyone on the network can read `ignition`. `store_root` may hold the user's own build of
    /// iPXE.
    #[must_use]
    pub fn new(interface: &str, release_dir: PathBuf, ignition: String, store_root: &Path) -> Self {
        let loaders = crate::loader_dirs(store_root);
        Self { cmdline: String::new(), interface: interface.to_owned(), release_dir, ignition, loaders }
    }
}

/// A running server. Dropping it closes its ports.
pub struct Server {
    installer: Arc<Installer>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    /// Opens the ports as [`Sockets::open`] does, and serves on threads of its own.
    ///
    /// # Errors
    /// Returns a message for the user if the interface, the release or a port is unusable.
    pub fn start(options: Options) -> Result<Self, String> {
        let address = Interface::named(&options.interface).map_err(|error| error.to_string())?.address;
        let installer = Arc::new(Installer::new(options, address)?);
        let sockets = Sockets::open(address, HTTP_PORT, true)?;
        let stop = Arc::new(AtomicBool::new(false));
        let thread = thread::spawn({
            let installer = Arc::clone(&installer);
            let stop = Arc::clone(&stop);
            move || sockets.run(&*installer, &stop)
        });
        Ok(Self { installer, stop, thread: Some(thread) })
    }

    /// The workstation's address on the interface.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        self.installer.address
    }

    /// Where `hostos install` finds the release.
    #[must_use]
    pub fn release_url(&self) -> String {
        self.installer.release_url()
    }

    /// Adds kernel arguments for this computer's installer, and leaves out some of the release's own.
    pub fn set_kernel_arguments(&self, mac: Mac, append: &[String], delete: &[String]) {
        self.installer.set_kernel_arguments(mac, append, delete);
    }

    /// Boots this computer into the installer, from its next request on.
    pub fn pick(&self, mac: Mac) {
        self.installer.computers().pick(mac);
    }

    /// Stops answering this computer.
    pub fn installed(&self, mac: Mac) {
        self.installer.computers().installed(mac);
    }

    /// The computers that have requested a boot, in the order of their first requests.
    #[must_use]
    pub fn computers(&self) -> Vec<Computer> {
        self.installer.computers().heard.clone()
    }

    /// Returns the computer with this MAC address, if it has requested a boot.
    #[must_use]
    pub fn computer(&self, mac: Mac) -> Option<Computer> {
        self.installer.computers().find(mac).cloned()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            // A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}
