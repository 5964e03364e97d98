//! The drivers `pxe` and `joined`, which differ only in name. They create nothing. To control the power of a machine
//! that another workstation created, they call the driver that created it, if that needs none of the creator's secrets.

use std::thread;
use std::time::{Duration, Instant};

use clap::Command;
use engine_client::Request;
use machine_core::driver::{Driver, DriverError, ErrorKind, MachineDir, Session, SshEndpoint};
use machine_driver::{Arch, CreateRequest, DriverInfo, DriverKind, Scope, Sizing};
use machine_provision::{Shell, mark_our_image, runs_our_image};
use machine_store::Store;
use machine_types::State;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::link::{Link, LinkError};
use super::{JOINED, PXE, provider, relay};
use crate::failure::{Failure, chain};
use crate::machine::Machine;
use crate::{ssh, tasks};

pub(crate) const KINDS: [&dyn DriverKind; 2] = [&Kind { name: PXE }, &Kind { name: JOINED }];

/// The file in a machine's directory that caches the machine's `uname -m`, once its engine has answered.
const ARCHITECTURE: &str = "architecture";
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of a restart. A server's firmware alone may take minutes.
const RESTART_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const FIREWALL_DELAY: Duration = Duration::from_secs(1);
const BOOT_ID: &str = "cat /proc/sys/kernel/random/boot_id";

struct Kind {
    name: &'static str,
}

impl DriverKind for Kind {
    fn info(&self) -> DriverInfo {
        DriverInfo {
            name: self.name,
            summary: "a machine that joined a cluster by itself",
            scope: Scope::Daemons,
            sizing: Sizing::Other("leave it out: such a machine exists already"),
        }
    }

    fn add_flags(&self, command: Command) -> Result<Command, DriverError> {
        Ok(command)
    }

    fn configure(&self, _request: &CreateRequest<'_>) -> Result<Box<dyn Driver>, DriverError> {
        Err(creates_nothing(self.name))
    }

    fn load(&self, place: &MachineDir, data: Value) -> Result<Box<dyn Driver>, DriverError> {
        let member = serde_json::from_value(data)
            .map_err(|error| DriverError::failed("config.json does not describe a member").source(error))?;
        let link = Link { store: place.store.clone(), member };
        Ok(Box::new(Joined { name: self.name, place: place.clone(), link }))
    }
}

struct Joined {
    name: &'static str,
    place: MachineDir,
    link: Link,
}

impl Driver for Joined {
    fn name(&self) -> &'static str {
        self.name
    }

    fn data(&self) -> Value {
        json!(self.link.member)
    }

    fn arch(&self) -> Arch {
        let reported = std::fs::read_to_string(self.place.dir.join(ARCHITECTURE)).unwrap_or_default();
        if reported == "aarch64" { Arch::Arm64 } else { Arch::Amd64 }
    }

    fn check(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        Err(creates_nothing(self.name))
    }

    fn create(&mut self, _session: &Session<'_>, _ignition: &[u8]) -> Result<(), DriverError> {
        Err(creates_nothing(self.name))
    }

    fn start(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let is_running = self.state(session.place, CALL_TIMEOUT)? != State::Stopped
            && provider::state(&self.machine()?, CALL_TIMEOUT).is_none_or(|state| state == State::Running);
        if is_running {
            return Ok(());
        }
        self.with_original("start", |original| original.start(session))?;
        if provider::is_computer(&self.machine()?) { self.wait_for_computer(session) } else { Ok(()) }
    }

    fn wait_ready(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.wait(session, session.ready_limit, "become ready", || {
            let ping = async { self.link.client(CALL_TIMEOUT).call(&Request::get("/_ping")).await };
            block_on(ping)?.map(drop).map_err(|error| DriverError::failed(chain(&error)))
        })
    }

    fn stop(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        // The connection may be gone before the answer comes, so an error counts only if the machine stays on.
        let refusal = self.shell()?.root("systemctl poweroff").err();
        self.wait(session, session.ready_limit, "stop", || match self.state(session.place, CALL_TIMEOUT)? {
            State::Stopped => Ok(()),
            _ => Err(still_runs(refusal.as_ref())),
        })
    }

    fn kill(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        self.with_original("kill", |original| original.kill(session))
    }

    fn restart(&mut self, session: &Session<'_>) -> Result<(), DriverError> {
        let shell = self.shell()?;
        let before = shell.run(BOOT_ID)?;
        let refusal = shell.root("systemctl reboot").err();
        drop(shell);
        self.wait(session, session.ready_limit.max(RESTART_TIMEOUT), "come back", || {
            if self.shell()?.run(BOOT_ID)? == before { Err(still_runs(refusal.as_ref())) } else { Ok(()) }
        })
        .map_err(|error| {
            error.hint("look at its console; without a disk it needs `rmachine pxe serve`, or a shared config that has not expired")
        })
    }

    /// Refuses a server, which this driver cannot delete. [`super::provider::view`] may have a driver that can.
    fn check_removal(&self, _session: &Session<'_>) -> Result<(), DriverError> {
        let Some(origin) = self.link.member.origin.as_ref().filter(|origin| origin.is_server()) else {
            return Ok(());
        };
        let name = &self.place.name;
        let driver = origin.driver.escape_debug();
        Err(DriverError::failed(format!(
            "another workstation created `{name}` with the driver `{driver}`, and only that one can delete it"
        ))
        .hint(format!("run `rmachine rm {name}` there")))
    }

    fn remove(&mut self, _session: &Session<'_>) -> Result<(), DriverError> {
        // There is nothing to do. Leaving the cluster has revoked the machine's certificate, and the relay notices when
        // the machine's directory is gone.
        Ok(())
    }

    /// Returns the machine's state. If the machine is running, also opens its relay ports on this workstation. That is
    /// done here because callers query the state before they connect.
    fn state(&self, place: &MachineDir, limit: Duration) -> Result<State, DriverError> {
        let start = Instant::now();
        let state = block_on(async { timeout(limit, self.probe()).await })?.unwrap_or(Ok(State::Timeout))?;
        if state == State::Running {
            relay::ensure(place).map_err(from_failure)?;
            if let Err(failure) = block_on(self.identify_system(limit.saturating_sub(start.elapsed())))? {
                tracing::debug!(why = failure.message, "the machine's system is not known yet");
            }
        }
        Ok(state)
    }

    fn address(&self) -> Option<String> {
        Some(self.link.member.host())
    }

    fn engine_url(&self) -> Option<String> {
        Some(format!("tcp://127.0.0.1:{}", relay::Ports::read(&self.place.dir)?.engine))
    }

    fn ssh(&self) -> Option<SshEndpoint> {
        let user = self.login_user().to_owned();
        if !self.link.member.needs_gateway() {
            return Some(SshEndpoint { host: self.address()?, port: self.link.member.ssh_port(), user });
        }
        Some(SshEndpoint { host: "127.0.0.1".into(), port: relay::Ports::read(&self.place.dir)?.ssh?, user })
    }

    fn login_user(&self) -> &str {
        match &self.link.member.origin {
            Some(origin) => &origin.ssh_user,
            None if runs_our_image(&self.place) => "core",
            None => "root",
        }
    }

    /// Returns the names for the relay's certificate. They are all loopback names, because that certificate is used
    /// only on this workstation.
    fn certificate_names(&self) -> Vec<String> {
        vec!["127.0.0.1".into(), "localhost".into()]
    }

    fn has_own_engine(&self) -> bool {
        true
    }

    fn has_own_ssh(&self) -> bool {
        true
    }
}

impl Joined {
    /// Probes the machine's state. A machine whose fleetd is down or has another CA counts as running, so that it can
    /// be repaired over ssh.
    async fn probe(&self) -> Result<State, DriverError> {
        // A provider's firewall may let this workstation reach only the ssh port.
        let has_firewall = self.link.member.origin.as_ref().is_some_and(|origin| origin.server.is_some());
        let ssh = async {
            tokio::time::sleep(FIREWALL_DELAY).await;
            self.link.dial(self.link.member.ssh_port()).await
        };
        let answer = tokio::select! {
            answer = self.link.fleetd() => answer,
            Ok(stream) = ssh, if has_firewall => Ok(stream),
        };
        let answer = match answer {
            Err(LinkError::Closed(_)) => self.link.dial(self.link.member.ssh_port()).await,
            answer => answer,
        };
        match answer {
            Ok(_) | Err(LinkError::Broken(_) | LinkError::Refused(_)) => Ok(State::Running),
            Err(LinkError::Silent | LinkError::Closed(_) | LinkError::OtherMachine) => Ok(State::Stopped),
            Err(error @ LinkError::NoGateway) => {
                Err(DriverError::failed(format!("`{}` is out of reach: {error}", self.place.name)).hint(
                    format!(
                        "start them with `rmachine cluster start --cluster {}`",
                        self.link.member.cluster
                    ),
                ))
            }
        }
    }

    /// Finds out once whether the machine runs our image, and on which architecture.
    async fn identify_system(&self, limit: Duration) -> Result<(), Failure> {
        if self.place.dir.join(ARCHITECTURE).exists() {
            return Ok(());
        }
        let info = self.link.client(limit).json::<Value>(&Request::get("/info")).await;
        let info = info.map_err(|error| Failure::new(chain(&error)))?;
        let is_ours = info["OperatingSystem"].as_str().is_some_and(|system| system.starts_with("rmachine "));
        if is_ours {
            mark_our_image(&self.place)?;
        }
        let architecture = info["Architecture"].as_str().unwrap_or_default();
        Ok(machine_store::write_atomic(&self.place.dir.join(ARCHITECTURE), architecture.as_bytes(), 0o600)?)
    }

    fn machine(&self) -> Result<Machine, DriverError> {
        let load = || {
            let store = Store::at(&self.place.store)?;
            Machine::in_store(&store, store.load(&self.place.name)?)
        };
        load().map_err(from_failure)
    }

    fn shell(&self) -> Result<Shell, DriverError> {
        ssh::shell(&self.machine()?).map_err(from_failure)
    }

    /// Waits until a real computer has booted.
    fn wait_for_computer(&self, session: &Session<'_>) -> Result<(), DriverError> {
        let answers = || {
            if self.state(session.place, CALL_TIMEOUT)? == State::Running {
                return Ok(());
            }
            // Start it again, because a computer that was still shutting down has missed a Wake-on-LAN packet.
            provider::original(self.machine()?).map_err(from_failure)?.driver.start(session)?;
            Err(DriverError::failed("nothing answers at its address"))
        };
        self.wait(session, session.ready_limit.max(RESTART_TIMEOUT), "start", answers).map_err(|error| {
            error.hint(
                "if it is off, press its power button; if it runs at a new address, `rmachine ls` finds it",
            )
        })
    }

    /// Calls the driver that created the machine, with this workstation's credentials. Then notes the server's address,
    /// which a provider may change at each start.
    fn with_original(
        &mut self,
        verb: &str,
        call: impl FnOnce(&mut dyn Driver) -> Result<(), DriverError>,
    ) -> Result<(), DriverError> {
        let mut server = provider::original(self.machine()?).map_err(from_failure)?;
        if server.record.driver_name == self.name {
            return Err(self.has_no_power_control(verb));
        }
        call(server.driver.as_mut())?;
        let member = &mut self.link.member;
        if let Some(origin) = &mut member.origin {
            origin.host = server.driver.address().filter(|host| *host != member.address.to_string());
            origin.server.iter_mut().for_each(|data| *data = server.driver.data());
        }
        Ok(())
    }

    fn wait(
        &self,
        session: &Session<'_>,
        limit: Duration,
        verb: &str,
        check: impl Fn() -> Result<(), DriverError>,
    ) -> Result<(), DriverError> {
        let start = Instant::now();
        while let Err(error) = check() {
            session.cancel.check()?;
            if start.elapsed() >= limit {
                let message = format!("`{}` did not {verb} within {} s", self.place.name, limit.as_secs());
                return Err(DriverError::new(ErrorKind::TimedOut, message).source(error));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn has_no_power_control(&self, verb: &str) -> DriverError {
        if self.link.member.origin.is_some() {
            let message =
                format!("rmachine cannot {verb} `{}`: another workstation created it", self.place.name);
            return DriverError::new(ErrorKind::Unsupported, message)
                .hint("use that workstation, its provider's console, or its power button");
        }
        let message =
            format!("rmachine cannot {verb} `{}`: it joined its cluster by itself", self.place.name);
        DriverError::new(ErrorKind::Unsupported, message)
            .hint("use its power button or its management controller")
    }
}

fn creates_nothing(driver: &str) -> DriverError {
    DriverError::check(format!("the driver `{driver}` creates no machines"))
        .hint("a machine appears in `rmachine ls` once it has joined: see `rmachine pxe` and `rmachine cluster token`")
}

fn still_runs(refusal: Option<&DriverError>) -> DriverError {
    DriverError::failed(refusal.map_or_else(|| "it has not shut down".to_owned(), |error| chain(error)))
}

fn from_failure(failure: Failure) -> DriverError {
    DriverError::failed(failure.message).hint(failure.hint)
}

/// Runs `work` on a new thread, because the calling thread may already have a runtime. Blocking calls that `work` has
/// abandoned are not waited for.
pub(super) fn block_on<T: Send>(work: impl Future<Output = T> + Send) -> Result<T, DriverError> {
    let run = || {
        let runtime = tasks::runtime().map_err(from_failure)?;
        let output = runtime.block_on(work);
        runtime.shutdown_background();
        Ok(output)
    };
    thread::scope(|scope| scope.spawn(run).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
}
