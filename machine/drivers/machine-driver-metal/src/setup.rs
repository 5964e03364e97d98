//! Brings a computer from any [`Stage`] to a running system that has the machine's id.
//!
//! Each stage is recorded before the step that depends on it, so the command may be killed anywhere.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use install_api::Hardware;
use machine_core::driver::{DriverError, ErrorKind, Event, Session};
use machine_driver::Arch;
use machine_provision::Shell;
use machine_pxe::Mac;
use machine_pxe::installer::{Server, Stage as BootStage};

use crate::controller::BootDevice;
use crate::disk::{self, Choice};
use crate::first_config::FirstConfig;
use crate::flags::Options;
use crate::installer::{self, Installer};
use crate::lan::{Found, Lan};
use crate::record::{Computer, Stage};
use crate::{first_config, owner, power, terminal};

/// If the firmware has not repeated its boot request for this long, it has probably given up.
const FIRMWARE_SILENCE: Duration = Duration::from_secs(20);

/// An installation whose checks have passed.
pub(crate) struct Setup {
    pub(crate) options: Options,
    pub(crate) lan: Arc<Lan>,
    pub(crate) mac: Mac,
    /// The architecture of the served image, or that of `--arch`.
    pub(crate) arch: Option<Arch>,
}

/// The system that a computer is currently running.
enum Running {
    Installer(Found),
    /// The machine, with its present id.
    Machine,
    /// The machine as it was before `reinstall`.
    Former(Box<Shell>),
}

impl Setup {
    pub(crate) fn run(&self, computer: &mut Computer, session: &Session<'_>) -> Result<(), DriverError> {
        let machine = session.place;
        let config = first_config::render(machine)?;
        if computer.stage == Stage::Installed {
            computer.address = self.options.address.or(computer.address);
            power::try_start(computer, session);
        } else {
            match self.wait_for_computer(computer, session)? {
                Running::Installer(found) => self.install(computer, &found, &config, session)?,
                Running::Machine => {}
                Running::Former(shell) => {
                    step(session, "erasing its data, and restarting");
                    computer.config_digest.clone_from(&config.digest);
                    computer.advance(Stage::Former, machine)?;
                    shell.root_with("hostos reset --yes --ignition -", config.text.as_bytes())?;
                    computer.address = self.options.address.or(computer.address);
                }
            }
            computer.advance(Stage::Installed, machine)?;
        }
        if let Some(server) = &self.lan.server {
            computer.macs().for_each(|mac| server.installed(mac));
        }
        if computer.config_digest != config.digest {
            return Err(
                DriverError::failed("it was installed with another `--ignition`").hint(start_over(session))
            );
        }
        self.wait_for_first_boot(computer, session)
    }

    /// Returns whether the computer may be reinstalled by letting its installed system reset itself. If the flags name
    /// an interface or a disk, the computer must boot the installer instead, and the result is false.
    fn may_reset(&self) -> bool {
        self.options.interface.is_none() && self.options.disk.is_none()
    }

    /// Determines whether the computer runs the installed system or the installer. Tries the installed system first,
    /// because its pinned host key proves its identity, whereas any device can answer a search for installers.
    fn observe(
        &self,
        computer: &mut Computer,
        session: &Session<'_>,
    ) -> Result<Option<Running>, DriverError> {
        let known = computer.address.into_iter().chain(self.options.address);
        if let Some(running) = find_system(known, computer, session)? {
            return Ok(Some(running));
        }
        let answers = self.lan.search_for(self.mac, self.options.address.or(computer.address))?;
        let announced = answers.systems.iter().filter(|(_, key)| installer::is_pinned(key, session.place));
        let announced = announced.map(|(address, _)| *address).take(power::MAX_CANDIDATES);
        if let Some(running) = find_system(announced, computer, session)? {
            return Ok(Some(running));
        }
        Ok(answers.installer(self.mac)?.map(Running::Installer))
    }

    fn wait_for_computer(
        &self,
        computer: &mut Computer,
        session: &Session<'_>,
    ) -> Result<Running, DriverError> {
        let mut deadline = computer.boot_deadline(session);
        let mut is_started = false;
        let mut shown: Vec<String> = Vec::new();
        loop {
            let former = match self.observe(computer, session)? {
                Some(Running::Former(shell)) if !self.may_reset() => Some(shell),
                Some(running) => return Ok(running),
                None => None,
            };
            if !is_started {
                self.start(computer, former.as_deref(), session)?;
                is_started = true;
            }
            let (progress, advice) = self.progress(computer)?;
            if deadline.has_passed() {
                let message = format!("no installer answered within {} s: {progress}", deadline.seconds());
                return Err(DriverError::new(ErrorKind::TimedOut, message).hint(advice));
            }
            if !shown.contains(&progress) {
                // Each new stage restarts the timeout. A repeated stage does not, because the computer may be in a boot
                // loop.
                deadline = computer.boot_deadline(session);
            }
            if shown.last() != Some(&progress) {
                step(session, &progress);
                shown.push(progress);
            }
            deadline.pause()?;
        }
    }

    /// Tries to boot the computer remotely.
    fn start(
        &self,
        computer: &Computer,
        former: Option<&Shell>,
        session: &Session<'_>,
    ) -> Result<(), DriverError> {
        let needs_installer = computer.stage != Stage::Former || !self.may_reset();
        match (computer.controller(session)?, former) {
            // Do not cut the power without consent: a mistyped controller address may belong to a server that is in
            // use.
            (Some(controller), _)
                if computer.stage == Stage::Untouched && !self.options.may_erase && controller.is_on()? =>
            {
                let warning = "its controller reports that it is on; boot the installer yourself, or allow cutting its \
                               power with `--metal-erase`";
                session.observer.notice(Event::Warning(warning.to_owned()));
            }
            (Some(controller), _) if needs_installer => {
                step(session, "switching it on for one boot of the installer");
                controller.boot_once_from(if self.lan.server.is_some() {
                    BootDevice::Network
                } else {
                    BootDevice::Cd
                })?;
            }
            (_, Some(shell)) => {
                step(
                    session,
                    "restarting; choose the installer in its firmware's boot menu, unless that comes first",
                );
                power::shut_down(shell, "systemctl reboot")?;
            }
            _ if computer.stage == Stage::Untouched => {}
            _ => power::try_start(computer, session),
        }
        Ok(())
    }

    /// Describes how far the computer has booted, and what the user should check if it is stuck.
    fn progress(&self, computer: &Computer) -> Result<(String, &'static str), DriverError> {
        let mac = self.mac;
        let Some(server) = &self.lan.server else {
            let disk = if computer.stage == Stage::Former && self.may_reset() { "its disk or " } else { "" };
            return Ok((
                format!("waiting for {mac} to boot from {disk}the installer's medium"),
                "if a disk is installed, press `i` in the medium's menu; if the screen shows the installer, pass the \
                 address there as `--metal-address`; a network boot needs `--metal-interface`",
            ));
        };
        let Some(boot) = computer.macs().filter_map(|mac| server.computer(mac)).max_by_key(|boot| boot.stage)
        else {
            return Ok((
                format!("waiting for {mac} to boot from the network"),
                "check its hardware address, its cable and its boot order, and this workstation's firewall",
            ));
        };
        if let Some(reason) = &boot.failure {
            return Err(DriverError::failed(format!("the network boot of {mac} failed: {reason}")));
        }
        let progress = if boot.stage == BootStage::Asking && boot.last_heard.elapsed() > FIRMWARE_SILENCE {
            format!("{mac} no longer requests a network boot; restart it")
        } else {
            format!("{}: {}", boot.firmware, boot.stage)
        };
        Ok((progress, boot.advice()))
    }

    fn install(
        &self,
        computer: &mut Computer,
        found: &Found,
        config: &FirstConfig,
        session: &Session<'_>,
    ) -> Result<(), DriverError> {
        step(
            session,
            &format!("the installer runs at {}, with the key {}", found.address, found.fingerprint()),
        );
        if computer.picked_key.as_ref().is_some_and(|picked| *picked != found.host_key) {
            let question = format!(
                "The installer has a new key. Does the screen of {} show {}?",
                self.mac,
                found.fingerprint()
            );
            if !terminal::confirm(&question, &computer.boot_deadline(session))? {
                return Err(DriverError::failed("the installer's key has changed since it was picked")
                    .hint("if you have restarted the computer, confirm its new key on a terminal"));
            }
            computer.picked_key = Some(found.host_key.clone());
        }
        let hardware = Installer::connect(found, session)?.hardware()?;
        hardware.to_string().lines().for_each(|line| step(session, &format!("  {line}")));
        owner::check_free(session.place, &found.macs)?;
        let arch =
            Arch::from_name(&hardware.arch).filter(|arch| self.arch.is_none_or(|wanted| wanted == *arch));
        computer.arch = arch.ok_or_else(|| {
            DriverError::failed(format!("the computer is {:?}, not {}", hardware.arch, computer.arch))
                .hint("name its architecture with `--arch`")
        })?;
        let choice = self.choose_disk(computer, &hardware, session)?;

        // Reconnect, because the user may have taken a long time to answer the prompt.
        let installer = Installer::connect(found, session)?;
        installer::pin(found, session.place)?;
        computer.mac = Some(found.macs[0]);
        computer.cards.clone_from(&found.macs);
        computer.model.clone_from(&found.model);
        computer.address = Some(self.options.address.unwrap_or(found.address));
        computer.disk = Some(choice.stable_name().to_owned());
        computer.config_digest.clone_from(&config.digest);
        computer.advance(Stage::Writing, session.place)?;
        step(session, &format!("installing on {}", choice.disk.path));
        // Always wipe the machine's own disk. It may look empty while an installation from an interrupted command is
        // still writing to it.
        let wipe = choice.is_own || choice.needs_consent();
        let release = self.lan.server.as_ref().map(Server::release_url);
        installer.install(
            &choice.disk.path,
            wipe,
            release.as_deref(),
            &computer.kernel_arguments,
            &config.text,
        )
    }

    fn choose_disk<'a>(
        &self,
        computer: &Computer,
        hardware: &'a Hardware,
        session: &Session<'_>,
    ) -> Result<Choice<'a>, DriverError> {
        let choice = disk::choose(&hardware.disks, self.options.disk.as_deref(), computer.disk.as_deref())
            .map_err(|reason| {
                DriverError::failed(format!("no disk was chosen: {reason}"))
                    .evidence(hardware.disks.iter().map(ToString::to_string).collect())
                    .hint("name the disk with `--metal-disk`")
            })?;
        if let Some(warning) = disk::boot_order_warning(hardware, choice.disk) {
            session.observer.notice(Event::Warning(warning));
        }
        if !choice.needs_consent() || self.options.may_erase {
            return Ok(choice);
        }
        let question =
            format!("For `{}`, erase this disk of {}: {}?", session.place.name, self.mac, choice.disk);
        if terminal::confirm(&question, &computer.boot_deadline(session))? {
            return Ok(choice);
        }
        Err(DriverError::failed(format!("{} is not empty, and was left as it is", choice.disk.path))
            .evidence(vec![choice.disk.to_string()])
            .hint("`--metal-erase` erases it"))
    }

    fn wait_for_first_boot(&self, computer: &mut Computer, session: &Session<'_>) -> Result<(), DriverError> {
        let address = computer.ssh_address(session.place)?.ip();
        step(session, &format!("waiting for it to boot from its disk, at {address}"));
        let deadline = computer.boot_deadline(session);
        let mut is_restarted = false;
        let has_booted = deadline.until(|| match self.observe(computer, session)? {
            Some(Running::Machine) => Ok(true),
            Some(Running::Installer(found)) if !installer::is_pinned(&found.host_key, session.place) => Err(
                DriverError::failed("it has booted the installer again instead of its disk").hint(format!(
                    "put the disk first in its boot order, and restart it\nhint: {}",
                    start_over(session)
                )),
            ),
            Some(Running::Installer(found)) if !is_restarted => {
                // Some controllers keep a boot device that was set for one boot.
                if let Some(controller) = computer.controller(session)?
                    && let Err(error) = controller.set_next_boot(BootDevice::Disk)
                {
                    session.observer.notice(Event::Warning(error.message));
                }
                // An error may only mean that the shutdown cut the connection. If the reboot really failed, the next
                // round tries again.
                is_restarted =
                    Installer::connect(&found, session).and_then(|installer| installer.reboot()).is_ok();
                Ok(false)
            }
            _ => Ok(false),
        })?;
        if has_booted {
            return Ok(());
        }
        let message = format!("the installed system did not answer within {} s", deadline.seconds());
        let late = DriverError::new(ErrorKind::TimedOut, message).hint(format!(
            "look at its screen; if another system has booted, put {} first in the boot order, and restart it\n\
             hint: if the screen shows another address, pass it as `--metal-address`\nhint: {}",
            computer.disk.as_deref().unwrap_or("its disk"),
            start_over(session)
        ));
        match system(computer, session) {
            Ok(Running::Machine) => Ok(()),
            Ok(_) => Err(late.source("the former system still runs")),
            Err(error) => Err(late.source(error)),
        }
    }
}

/// Looks for the installed system at `addresses`, and records the address at which it accepts the login.
fn find_system(
    addresses: impl Iterator<Item = Ipv4Addr>,
    computer: &mut Computer,
    session: &Session<'_>,
) -> Result<Option<Running>, DriverError> {
    if computer.stage == Stage::Untouched {
        return Ok(None);
    }
    for address in addresses {
        let there = Computer { address: Some(address), ..computer.clone() };
        if power::answers(&there)
            && let Ok(running) = system(&there, session)
        {
            if computer.address != there.address {
                step(session, &format!("it answers at {address}"));
                computer.address = there.address;
                computer.advance(computer.stage, session.place)?;
            }
            return Ok(Some(running));
        }
    }
    Ok(None)
}

/// Finds out which system is running, by logging in with the machine's key.
fn system(computer: &Computer, session: &Session<'_>) -> Result<Running, DriverError> {
    let shell = computer.login(session.place)?;
    let id = shell.run("cat /etc/machine-id")?;
    if id.ends_with(&session.place.id.simple().to_string()) {
        return Ok(Running::Machine);
    }
    if computer.former_id.as_ref().is_some_and(|former| id.ends_with(former)) {
        return Ok(Running::Former(Box::new(shell)));
    }
    Err(DriverError::failed("another machine has taken the computer over"))
}

fn start_over(session: &Session<'_>) -> String {
    format!("to start over, run `rmachine rm {}`, and create it with `--metal-erase`", session.place.name)
}

fn step(session: &Session<'_>, text: &str) {
    session.observer.notice(Event::Step(text.to_owned()));
}
