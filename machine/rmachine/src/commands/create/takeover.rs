//! Handles `--hostos` for a driver that boots another Linux, by giving `machine-takeover` the flags, images and prompts
//! that it needs.

use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use hostos_api::manifest::Flavor;
use machine_control::confirm::{Answer, or_refuse};
use machine_control::context::Context;
use machine_control::engine::socket_address;
use machine_control::failure::Failure;
use machine_control::keys::sync_keys;
use machine_control::machine::Machine;
use machine_control::progress::Printer;
use machine_control::{drivers, ssh};
use machine_core::driver::{DriverError, Session};
use machine_driver::{Arch, Scope};
use machine_provision::{Shell, check_unclaimed, wait_for_login};
use machine_store::Image;
use machine_takeover::{Request, drivers_of, has_begun};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::Create;
use super::workstation::for_driver;
use crate::image;

/// The lock under which a machine adds an image or prompts the user. Machines are created in parallel, but must do
/// these things one at a time.
static TURN: Mutex<()> = Mutex::new(());
/// The login timeout for an existing host, whose sshd may be restarting. It is short, because hosts ban clients that
/// keep trying a wrong key.
const EXISTING_HOST_TIMEOUT: Duration = Duration::from_secs(2);
/// The name of an empty marker file in a machine's directory. The file records that the server existed before the
/// machine was created.
const OLDER_SERVER: &str = "older-server";

/// Returns whether the driver's machines come with another Linux instead of our image.
pub(super) fn has_other_system(machine: &Machine) -> bool {
    machine.driver.has_own_ssh() && machine.kind.bare_metal().is_none()
}

/// Checks in advance that `--hostos` can work, so that `create` fails before a server is paid for.
pub(super) fn check(context: &Context, args: &Create, machine: &Machine) -> Result<(), Failure> {
    let name = &machine.record.name;
    let scope = machine.kind.info().scope;
    if !args.hostos {
        if has_begun(&machine.place) {
            return Err(Failure::new(format!("an interrupted create of \"{name}\" had `--hostos`"))
                .hint("finish it with that flag"));
        }
    } else if scope == Scope::Record {
        return Err(Failure::new(format!("the driver `{}` has no `--hostos`", args.driver))
            .hint("use the driver `generic`, which logs in to the host"));
    } else if !has_other_system(machine) {
        if args.hostos_disk.is_some() || args.hostos_image.is_some() {
            return Err(Failure::new(format!("the driver `{}` boots our image by itself", args.driver))
                .hint("leave out `--hostos-disk` and `--hostos-image`, and use the driver's own flags"));
        }
    } else if let Some(named) = &args.hostos_image {
        drivers_of(&image::choose(context, Some(named), args.arch)?)?;
    } else if scope == Scope::Machine {
        drivers_of(&args.image(context, None, Flavor::Vm, Some(machine.driver.arch()))?)?;
    }
    let is_external = drivers::BUILT_IN.iter().all(|kind| kind.info().name != args.driver);
    if args.hostos && !args.yes && is_external && has_other_system(machine) {
        // With an external driver, we cannot be sure that the server is newly created.
        let loss = format!(
            "`--hostos` erases the system disk of the server that `{}` provides for `{name}`",
            args.driver
        );
        or_refuse(Answer::Open, refusal(&loss))?;
    }
    Ok(())
}

/// Installs our image if `--hostos` is given and the driver provides another system. The driver then adopts the
/// installed host.
pub(super) fn run(
    context: &Context,
    args: &Create,
    machine: &Machine,
    printer: &Printer,
) -> Result<(), Failure> {
    if !args.hostos || !has_other_system(machine) {
        return Ok(());
    }
    // Flush the keys to disk first, because they may be the only keys that the new system accepts.
    sync_keys(context, &machine.place.dir)?;
    let endpoint = ssh::endpoint(machine)?;
    let address = socket_address(&endpoint.host, endpoint.port)?;
    let takeover = Takeover { context, args, machine, address, user: endpoint.user };
    let session = Session {
        place: &machine.place,
        observer: printer,
        cancel: context.cancel(),
        ready_limit: args.ready_limit(),
    };
    let is_installed = machine_takeover::run(&takeover, &session)?;
    if !is_installed {
        printer.step("it runs our image already, and keeps its release and its data");
        if args.hostos_disk.is_some() || args.hostos_image.is_some() {
            printer.step("warning: `--hostos-disk` and `--hostos-image` do not apply");
        }
        if args.ignition.is_some() {
            printer.step("warning: only the engine's files of `--ignition` apply");
        }
    }
    Ok(())
}

/// Returns whether a failed machine must be kept as unfinished instead of being removed. There are two such cases. In
/// the first, the driver's server turns out to have existed before the machine was created. In the second, the takeover
/// of an existing host has begun. That host continues to exist, and resuming its takeover needs the machine's
/// directory.
pub(super) fn must_stay(machine: &Machine) -> bool {
    is_older_server(machine) || is_existing_host(machine) && has_begun(&machine.place)
}

/// Adds a note on the state in which a failed create leaves an existing host. A server that a driver has created needs
/// no note, because it is removed.
pub(super) fn add_closing_note(args: &Create, machine: &Machine, failure: &mut Failure) {
    if args.hostos && (is_existing_host(machine) || is_older_server(machine)) {
        let note = machine_takeover::closing_note(&machine.place).unwrap_or_else(|error| error.message);
        super::undo::add_hint(failure, &note);
    }
}

fn refusal(loss: &str) -> Failure {
    Failure::new(loss).hint("`--yes` allows that").code(Failure::CHECK_FAILED)
}

fn is_older_server(machine: &Machine) -> bool {
    machine.place.dir.join(OLDER_SERVER).exists()
}

fn is_existing_host(machine: &Machine) -> bool {
    machine.kind.info().scope == Scope::Daemons && has_other_system(machine)
}

struct Takeover<'a> {
    context: &'a Context,
    args: &'a Create,
    machine: &'a Machine,
    address: SocketAddr,
    user: String,
}

impl Request for Takeover<'_> {
    fn log_in(&self, session: &Session<'_>) -> Result<Shell, DriverError> {
        if !is_existing_host(self.machine) {
            return wait_for_login(session, self.address, &self.user);
        }
        let brief = Session { ready_limit: EXISTING_HOST_TIMEOUT, ..*session };
        let shell = wait_for_login(&brief, self.address, &self.user)?;
        shell.check_root()?;
        if !self.machine.kind.takes_from_owner(&self.args.driver_flags.matches) {
            check_unclaimed(&shell, session)?;
        }
        Ok(shell)
    }

    fn endpoint(&self) -> (SocketAddr, &str) {
        (self.address, &self.user)
    }

    fn arch(&self) -> Option<Arch> {
        self.args.arch
    }

    fn disk(&self) -> Option<&str> {
        self.args.hostos_disk.as_deref()
    }

    fn named_image(&self) -> Option<&str> {
        self.args.hostos_image.as_deref()
    }

    fn image(&self, flavor: Flavor, arch: Arch) -> Result<Image, DriverError> {
        let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        self.args.image(self.context, self.named_image(), flavor, Some(arch)).map_err(for_driver)
    }

    fn note_uptime(&self, uptime: Duration) -> Result<(), DriverError> {
        // Some plugins can be pointed to an existing server. Mark such a server, so that it is neither erased without
        // confirmation nor removed after a refusal.
        let created = OffsetDateTime::parse(&self.machine.record.created, &Rfc3339);
        let is_new = created.is_ok_and(|created| OffsetDateTime::now_utc() - created >= uptime);
        if is_new || is_existing_host(self.machine) {
            return Ok(());
        }
        let path = self.machine.place.dir.join(OLDER_SERVER);
        machine_store::write_atomic(&path, b"", 0o600).map_err(|error| for_driver(error.into()))
    }

    fn confirm(&self, loss: &str) -> Result<(), DriverError> {
        if !is_existing_host(self.machine) && !is_older_server(self.machine) {
            return Ok(());
        }
        let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
        let answer = if self.args.yes { Answer::Yes } else { Answer::Open };
        or_refuse(answer, refusal(loss)).map_err(for_driver)
    }
}
