//! Shows the machine's details on its consoles, and waits for a user to log in.
//!
//! No login program runs on an idle machine. PID 1 holds each console open, and starts the console's login unit when
//! Enter is pressed. PID 1 writes to each console directly and without blocking, because `/dev/console` is only one of
//! the consoles and may not exist.
#![allow(unsafe_code, reason = "a terminal is registered with the runtime")]

use std::fs;
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use hostos_stage1::console::{self, Console};
use hostos_units::{Remote, UnitState};
use nix::sys::termios::{FlushArg, tcflush};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use crate::{bad_disk, installer, system};

const INVITATION: &str = "Press Enter to log in.";

/// The time that a login's unit gets to start. A failing unit is retried at most once in this time.
const START_LIMIT: Duration = Duration::from_secs(3);
/// The pause between logins, which stops a noisy serial line from starting them back to back.
const PAUSE: Duration = Duration::from_millis(200);

/// The name prefixes of the interfaces whose addresses the consoles do not show. `lo:` starts the label of a floating
/// address. The other prefixes belong to the engine's interfaces, which lead only to containers.
const INTERNAL: [&str; 5] = ["docker", "br-", "veth", "kube", "lo:"];
const MAX_ADDRESSES: usize = 12;

/// Tracks whether a login is running on each console.
#[derive(Clone)]
pub(crate) struct Logins {
    consoles: Vec<(&'static Console, watch::Sender<bool>)>,
}

impl Logins {
    /// Lists the consoles. A console whose unit is masked is omitted, because another program may want to read from it.
    pub(crate) fn new() -> Self {
        let is_masked = |name: String| {
            fs::read_link(Path::new("/etc/systemd/system").join(name))
                .is_ok_and(|to| to == Path::new("/dev/null"))
        };
        let is_wanted = |console: &&Console| {
            !is_masked(unit(console)) && !is_masked(unit(console).replace(console.name(), ""))
        };
        Self {
            consoles: console::all()
                .iter()
                .filter(is_wanted)
                .map(|it| (it, watch::Sender::new(false)))
                .collect(),
        }
    }

    /// Updates the state of the logins when a unit changes state.
    pub(crate) fn observe(&self, state: &UnitState) {
        if !state.name.contains("getty@") {
            return;
        }
        let runs = !matches!(state.active.as_str(), "inactive" | "failed");
        for (_, running) in self.consoles.iter().filter(|(console, _)| unit(console) == state.name) {
            running.send_if_modified(|known| std::mem::replace(known, runs) != runs);
        }
    }

    /// Serves all consoles for as long as the machine runs.
    pub(crate) async fn serve(&self, remote: Remote) {
        let mut consoles = JoinSet::new();
        for (console, running) in &self.consoles {
            consoles.spawn(serve(console, running.subscribe(), remote.clone()));
        }
        while let Some(ended) = consoles.join_next().await {
            if let Ok(Err(error)) = ended {
                tracing::info!(%error, "a console has no login");
            }
        }
    }

    /// Shows name, addresses and host key on each console that is not in use.
    pub(crate) async fn greet(&self) {
        let text = banner().await;
        for (console, _) in self.consoles.iter().filter(|(_, running)| !*running.borrow()) {
            let terminal = console::open(&Path::new("/dev").join(console.name()));
            let _ = terminal.and_then(|mut it| it.write_all(format!("{text}{INVITATION}\n").as_bytes()));
        }
    }
}

fn unit(console: &Console) -> String {
    format!("{}getty@{}.service", if console.is_screen() { "" } else { "serial-" }, console.name())
}

async fn serve(
    console: &'static Console,
    mut running: watch::Receiver<bool>,
    remote: Remote,
) -> io::Result<()> {
    let mut is_first = true;
    while running.wait_for(|runs| !runs).await.is_ok() {
        let terminal = console.prepare()?;
        tcflush(&terminal, FlushArg::TCIFLUSH)?;
        // SAFETY: the file is owned by the result and closed with it, not before.
        let terminal = unsafe { AsyncFd::register_with_interest(terminal, Interest::READABLE)? };
        if !std::mem::take(&mut is_first) {
            let _ = terminal.get_ref().write_all(format!("\n{INVITATION}\n").as_bytes());
        }
        let is_requested = tokio::select! {
            _ = terminal.readable() => true,
            // The console's login unit was started by hand.
            _ = running.changed() => false,
        };
        if is_requested {
            let text = banner().await;
            let _ = terminal.get_ref().write_all(text.as_bytes());
            drop(terminal);
            remote.start(&unit(console));
            let _ = timeout(START_LIMIT, running.changed()).await;
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

async fn banner() -> String {
    let gather = || {
        let name = nix::unistd::gethostname().unwrap_or_default();
        let version = system::VERSION;
        let kernel = system::kernel_release();
        let mut head = format!("{}: rmachine {version}, Linux {kernel}", name.to_string_lossy());
        if installer::is_running() {
            head = format!("{head}\n{}", installer::banner());
        }
        head.extend(bad_disk::warnings().iter().map(|warning| format!("\nwarning: {warning}")));
        let key = hostos_sshd::host_key_fingerprint().unwrap_or_else(|error| error.to_string());
        describe(&head, addresses(), &key)
    };
    spawn_blocking(gather).await.unwrap_or_default()
}

fn addresses() -> Vec<(String, IpAddr)> {
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let with_address = interfaces.filter_map(|interface| {
        let address = interface.address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
        let ip = v4.or_else(|| address.as_sockaddr_in6().map(|it| IpAddr::from(it.ip())))?;
        Some((interface.interface_name, ip))
    });
    with_address.collect()
}

fn describe(head: &str, mut addresses: Vec<(String, IpAddr)>, key: &str) -> String {
    addresses.retain(|(interface, address)| {
        let is_local =
            address.is_loopback() || matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local());
        !is_local && !INTERNAL.iter().any(|prefix| interface.starts_with(prefix))
    });
    addresses.sort();
    let mut lines: Vec<_> = addresses
        .iter()
        .take(MAX_ADDRESSES)
        .map(|(interface, address)| format!("{interface}: {address}"))
        .collect();
    if lines.is_empty() {
        lines.push("no network address".to_owned());
    }
    format!("\n{head}\n{}\nssh host key: {key}\n\n", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_that_reach_the_machine_are_shown() {
        let all =
            [("lo", "127.0.0.1"), ("docker0", "172.17.0.1"), ("eth0", "fe80::1"), ("eth0", "10.0.2.15")];
        let all = all.map(|(name, address)| (name.to_owned(), address.parse().unwrap()));
        assert_eq!(describe("web", all.to_vec(), "K"), "\nweb\neth0: 10.0.2.15\nssh host key: K\n\n");
        assert!(describe("web", all[..3].to_vec(), "K").contains("no network address"));
    }
}
