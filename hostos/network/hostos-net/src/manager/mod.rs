//! Brings up a machine's network as its `.network` files declare, and then maintains it.
//!
//! A physical link that no file matches uses DHCP. Each link has its own task, which never gives up, since a server may
//! return or a cable be plugged in again. The module `running` starts and ends these tasks in response to the kernel's
//! events. `link` implements the task, which is driven by those events too, and `state` makes its decisions.

mod learned;
mod link;
mod running;
mod setup;
mod stack;
mod state;

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::backoff::{Backoff, Pace};
use crate::configuration::Configuration;
use crate::control;
use crate::dhcp::DhcpError;
use crate::events::{Event, Events};
use crate::lease::LeaseStore;
use crate::links::NetworkError;

use self::learned::{Facts, Learned, Source};
use self::link::Shared;
use self::running::Running;

/// How much longer to wait for a lease once the machine has an address that serves only as a fallback.
const LEASE_AFTER_FALLBACK: Duration = Duration::from_secs(10);

/// A placeholder link index that no real link has. If a machine has no network card, the error `NoLink` is reported for
/// this index. Waiting for the network then fails with that error.
const MISSING_LINK: u32 = 0;

/// The paths of the files that the network manager writes.
#[derive(Clone, Debug)]
pub struct NetworkPaths {
    /// The directory that keeps leases across reboots.
    pub leases: PathBuf,
    /// The machine's `resolv.conf`.
    pub resolv_conf: PathBuf,
}

impl NetworkPaths {
    /// Returns the standard paths on a machine.
    #[must_use]
    pub fn machine() -> Self {
        Self { leases: "/var/lib/hostos/leases".into(), resolv_conf: "/run/resolv.conf".into() }
    }
}

/// The reason why the network did not come up.
#[derive(Debug, thiserror::Error)]
pub enum NetworkUpError {
    /// A request to the kernel failed.
    #[error(transparent)]
    Links(#[from] NetworkError),
    /// DHCP failed on a link, and no other link has an address.
    #[error(transparent)]
    Dhcp(#[from] DhcpError),
    /// The machine has no network interface to configure.
    #[error("there is no network interface")]
    NoLink,
    /// The named link has no carrier.
    #[error("no link is connected: {0}")]
    NoCarrier(String),
    /// No link got an address within this time.
    #[error("no link got an address within {} s", .0.as_secs())]
    TooLate(Duration),
}

/// A link that has an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Online {
    /// The link's name.
    pub link: String,
    /// The link's address.
    pub address: IpAddr,
    /// The prefix length of the link's network.
    pub prefix: u8,
}

/// An event that a link's task reports.
pub(crate) enum LinkEvent {
    Online(Online),
    /// The link with this index has leased a single IPv4 address without a gateway, as in a cloud's private network.
    Private(u32, Online),
    /// The link with this index has no address, and keeps trying.
    Problem(u32, NetworkUpError),
}

/// A network, kept up as long as this value lives.
#[derive(Debug)]
pub struct Network {
    online: Option<Online>,
    learned: Arc<Learned>,
    news: mpsc::Receiver<LinkEvent>,
    is_waiting: bool,
    /// Links that must have an address and did not report a problem yet.
    hopes: BTreeSet<u32>,
    /// Links that request a lease.
    leased: BTreeSet<String>,
    /// A private network's address, or the IPv6 address of a link that is still waiting for its DHCPv4 lease. It is
    /// used if no other lease arrives in time.
    fallback: Option<Online>,
    warnings: Vec<String>,
    running: Arc<Mutex<Running>>,
    tasks: JoinSet<()>,
}

impl Network {
    /// Brings the network up, and returns once a link has an address or no link is required to have one. The other
    /// links follow in the background. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// Fails if none of the links that require an address gets one within `limit`.
    pub async fn bring_up(
        configuration: &Configuration,
        places: &NetworkPaths,
        limit: Duration,
    ) -> Result<Self, NetworkUpError> {
        let mut network = Self::start(configuration, places).await?;
        network.wait_online(limit).await?;
        Ok(network)
    }

    /// Starts configuring all links in the background. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// Fails if the kernel does not respond.
    pub async fn start(configuration: &Configuration, places: &NetworkPaths) -> Result<Self, NetworkUpError> {
        let learned = Arc::new(Learned::new(places.clone()));
        let (sender, news) = mpsc::channel(64);
        // Subscribe to events before listing the links, so that no link is missed.
        let events = Arc::new(Events::of_cards().map_err(NetworkError::Netlink)?);
        let shared = Shared {
            learned: learned.clone(),
            leases: LeaseStore::new(&places.leases),
            sender: sender.clone(),
            leased: Arc::default(),
            advertised: Arc::default(),
        };
        let mut running = Running::new(shared, events.clone());
        let (plans, warnings) = running.apply(configuration, &[]).await?;
        let awaited = plans.iter().filter(|it| !it.file.unmanaged && it.file.required && !it.is_auxiliary);
        let mut hopes: BTreeSet<u32> = awaited.map(|plan| plan.link.index).collect();
        if plans.is_empty() {
            hopes.insert(MISSING_LINK);
            let _ = sender.try_send(LinkEvent::Problem(MISSING_LINK, NetworkUpError::NoLink));
        }
        let running = Arc::new(Mutex::new(running));
        let mut tasks = JoinSet::new();
        tasks.spawn(follow_cards(events, running.clone()));
        Ok(Self {
            online: None,
            learned,
            news,
            is_waiting: true,
            hopes,
            leased: plans.iter().filter(|it| it.file.dhcp4).map(|it| it.link.name.clone()).collect(),
            fallback: None,
            warnings,
            running,
            tasks,
        })
    }

    /// Returns warnings about settings that could not be applied at startup, and about files that match no link.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Reconfigures the links whose configuration has changed, and returns warnings.
    ///
    /// # Errors
    /// Fails if the kernel does not respond.
    pub async fn reload(&self, configuration: &Configuration) -> Result<Vec<String>, NetworkError> {
        Ok(self.running.lock().await.apply(configuration, &[]).await?.1)
    }

    /// Serves `networkctl` on a socket, in a new directory that only its owner can enter.
    ///
    /// # Errors
    /// Fails if the socket cannot be created.
    pub fn listen(&mut self, socket: &Path) -> io::Result<()> {
        if let Some(directory) = socket.parent() {
            fs::create_dir_all(directory.parent().unwrap_or(directory))?;
            fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        }
        let _ = fs::remove_file(socket);
        let listener = UnixListener::bind(socket)?;
        let running = self.running.clone();
        // One client at a time.
        self.tasks.spawn(async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) => drop(timeout(control::LIMIT, reply(stream, &running)).await),
                    Err(_) => sleep(Duration::from_secs(1)).await,
                }
            }
        });
        Ok(())
    }

    /// Waits until a link has an address, unless no link is required to have one. It may be called again after an
    /// error, since the links' tasks keep running.
    ///
    /// # Errors
    /// Fails if none of the links that require an address gets one within `limit`.
    pub async fn wait_online(&mut self, limit: Duration) -> Result<(), NetworkUpError> {
        let mut end = Instant::now() + limit;
        let mut problem = None;
        while !self.hopes.is_empty() && self.online.is_none() {
            match timeout_at(end, self.news.recv()).await {
                // If the link may still get a DHCPv4 lease, wait a little longer and keep the IPv6 address as a
                // fallback.
                Ok(Some(LinkEvent::Online(online)))
                    if online.address.is_ipv6() && self.leased.contains(&online.link) =>
                {
                    end = end.min(Instant::now() + LEASE_AFTER_FALLBACK);
                    self.fallback.get_or_insert(online);
                }
                Ok(Some(LinkEvent::Online(online))) => self.online = Some(online),
                // Otherwise the machine's address would depend on which server answers first at this boot.
                Ok(Some(LinkEvent::Private(index, online))) => {
                    end = end.min(Instant::now() + LEASE_AFTER_FALLBACK);
                    self.hopes.remove(&index);
                    self.fallback = Some(online);
                }
                Ok(Some(LinkEvent::Problem(index, error))) => {
                    self.hopes.remove(&index);
                    problem = Some(error);
                }
                Ok(None) => break,
                Err(_) if self.fallback.is_some() => break,
                Err(_) => return Err(problem.unwrap_or(NetworkUpError::TooLate(limit))),
            }
        }
        self.online = self.online.take().or(self.fallback.take());
        match problem {
            Some(error) if self.online.is_none() => Err(error),
            _ => {
                self.is_waiting = false;
                Ok(())
            }
        }
    }

    /// Waits without a timeout until a link has an address. Call this after [`Network::wait_online`] has failed.
    pub async fn come_online(&mut self) -> &Online {
        let online = match self.online.take() {
            Some(online) => online,
            None => self.next_online().await,
        };
        self.is_waiting = false;
        self.online.insert(online)
    }

    /// Waits without a timeout until the link of [`Network::online`] gets a different IPv4 address.
    pub async fn address_changed(&mut self) -> &Online {
        loop {
            let new = self.next_online().await;
            let replaces = |old: &Online| old.link == new.link && old.address != new.address;
            if new.address.is_ipv4() && self.online.as_ref().is_some_and(replaces) {
                return self.online.insert(new);
            }
        }
    }

    async fn next_online(&mut self) -> Online {
        while let Some(event) = self.news.recv().await {
            if let LinkEvent::Online(online) | LinkEvent::Private(_, online) = event {
                return online;
            }
        }
        std::future::pending().await
    }

    /// Whether a link that requires an address is still waiting for one.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Returns the first link that got an address, or `None` if no link is required to have one.
    #[must_use]
    pub fn online(&self) -> Option<&Online> {
        self.online.as_ref()
    }

    /// Returns the time servers from the files, followed by those learnt from the network.
    #[must_use]
    pub fn time_servers(&self) -> Vec<String> {
        self.learned.time_servers()
    }

    /// A function that returns the current time servers, for other tasks.
    pub fn time_server_source(&self) -> impl Fn() -> Vec<String> + Send + 'static {
        let learned = self.learned.clone();
        move || learned.time_servers()
    }

    #[deprecated = "use `time_server_source`"]
    #[doc(hidden)]
    pub fn ask_time_servers(&self) -> impl Fn() -> Vec<String> + Send + 'static {
        self.time_server_source()
    }

    /// Adds the search domains of the workstation that this machine runs on.
    pub fn search_as_workstation(&self, domains: &[String]) {
        let domains = domains.iter().filter(|domain| crate::is_name(domain)).cloned().collect();
        self.learned.note(Source::Workstation, "", Facts { domains, ..Facts::default() });
    }

    /// Returns the host name that a server has assigned to the machine.
    #[must_use]
    pub fn hostname(&self) -> Option<String> {
        self.learned.hostname()
    }
}

async fn follow_cards(events: Arc<Events>, running: Arc<Mutex<Running>>) {
    let notice = async |event: Event| running.lock().await.notice(event).await;
    loop {
        let event = events.next().await;
        let mut backoff = Backoff::new(Pace::NORMAL, Instant::now().into());
        while let Err(error) = notice(event).await {
            tracing::warn!(%error, "new links not set up");
            backoff.attempt(Instant::now().into(), &mut SmallRng::seed_from_u64(rand::random()));
            crate::sleep_until(Some(backoff.due())).await;
        }
    }
}

/// Handles one `networkctl` request by applying the machine's network files.
async fn reply(mut stream: UnixStream, running: &Mutex<Running>) -> io::Result<()> {
    let mut request = String::new();
    BufReader::new((&mut stream).take(4096)).read_line(&mut request).await?;
    let again: Vec<&str> = request.split_whitespace().collect();
    let (configuration, mut lines) = Configuration::read();
    let applied = running.lock().await.apply(&configuration, &again).await;
    match applied {
        Ok((_, warnings)) => lines.extend(warnings.into_iter().chain([control::DONE.to_owned()])),
        Err(error) => lines.push(error.to_string()),
    }
    stream.write_all((lines.join("\n") + "\n").as_bytes()).await
}
