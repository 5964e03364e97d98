//! The read-only phase of `create`: finds existing machines and runs the driver's checks.

use clap::parser::ValueSource;
use machine_cluster::{cluster, switch};
use machine_control::context::Context;
use machine_control::drivers;
use machine_control::failure::Failure;
use machine_control::machine::{self, Machine};
use machine_control::progress::Printer;
use machine_core::driver::{MachineDir, Session};
use machine_core::files;
use machine_driver::{CreateRequest, DriverKind, Scope};
use machine_store::StoreError;
use machine_types::{AuthOptions, CONFIG_VERSION, EngineOptions, HostOptions, MachineName, Progress, Record};
use machine_workstation::sleep;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use uuid::Uuid;

use super::workstation::ThisWorkstation;
use super::{Create, membership, undo};

/// A new or unfinished machine that has passed its checks.
pub(crate) struct Prepared {
    pub(super) machine: Machine,
    printer: Printer,
    /// The private key to log in with, if the user supplied it.
    login_key: Option<Vec<u8>>,
    resumed: bool,
}

/// Returns the machines in `names` that are still to be created. If some of the machines are unfinished, the command is
/// resuming an interrupted create, so finished machines are skipped. Otherwise, naming a finished machine is an error.
pub(super) fn left_to_create(
    context: &Context,
    args: &Create,
    names: &[MachineName],
) -> Result<Vec<MachineName>, Failure> {
    let mut finished = Vec::new();
    let mut unfinished = false;
    let cluster = args.cluster_name().map(|name| cluster::find(context, &name)).transpose()?.flatten();
    for name in names {
        if !context.store.has(name)? || context.store.is_unrecorded(name) {
            // A machine without a record may still be listed by its cluster as an incomplete member.
            let member = cluster.as_ref().and_then(|cluster| cluster.members.get(name));
            unfinished |= member.is_some_and(|member| !member.complete);
            continue;
        }
        let found = context.store.load(name).map_err(|error| match error {
            StoreError::NewerFormat { .. } => error.into(),
            _ => Failure::from(error).hint(format!("remove what is left of it with `rmachine rm -f {name}`")),
        })?;
        if found.is_complete() {
            finished.push(name.clone());
        } else {
            unfinished = true;
        }
    }
    let left: Vec<MachineName> = names.iter().filter(|name| !finished.contains(name)).cloned().collect();
    if finished.is_empty() {
        return Ok(left);
    }
    if !unfinished || left.is_empty() {
        let refuse =
            |name: &MachineName| Failure::compat(format!("Docker machine \"{name}\" already exists"));
        let hint = if left.is_empty() {
            let first = &finished[0];
            let change = match Machine::load(context, first) {
                Ok(machine) if machine.driver.resources().is_ok() => {
                    format!("change its memory, CPUs or disk with `rmachine set {first}`, or ")
                }
                _ => String::new(),
            };
            format!(
                "{change}choose another name; if its work is done, remove it first with `rmachine rm {first}`"
            )
        } else {
            let left: Vec<&str> = left.iter().map(MachineName::as_str).collect();
            format!("nothing was created; leave out what exists: `rmachine create … {}`", left.join(" "))
        };
        let mut failures: Vec<Failure> = finished.iter().map(refuse).collect();
        let last = failures.pop().expect("one is finished");
        failures.push(last.hint(hint));
        return Err(Failure::join(failures).expect("one is finished"));
    }
    Ok(left)
}

/// Checks all that can be checked before a machine is created.
pub(crate) fn prepare(
    context: &Context,
    kind: &'static dyn DriverKind,
    args: &Create,
    name: &MachineName,
) -> Result<Prepared, Failure> {
    prepare_from(context, kind, args, name, interrupted_create(context, args, name)?)
}

/// Runs the checks of [`prepare`]. `interrupted` is the record of an unfinished machine, which need not be in the store
/// yet.
pub(crate) fn prepare_from(
    context: &Context,
    kind: &'static dyn DriverKind,
    args: &Create,
    name: &MachineName,
    interrupted: Option<Record>,
) -> Result<Prepared, Failure> {
    let printer = Printer::new(name);
    let resumed = interrupted.is_some();
    let mut record = interrupted.unwrap_or_else(|| new_record(context, args, name));
    let place = machine::directory(&context.store, name, record.id);
    if resumed {
        let is_configured = place.dir.join("server.pem").exists();
        follow_changed_flags(args, &mut record.host_options, is_configured, &printer);
        note_kept_driver_flags(kind, args, &printer);
    }
    let workstation = ThisWorkstation { context, args };
    let request = request(&workstation, kind, &place)?;
    let driver =
        if resumed { kind.resume(&request, record.driver.clone()) } else { kind.configure(&request) }?;
    let login_key = kind.login_key(request.flags)?;
    record.driver = driver.data();
    let mut machine = Machine::new(record, kind, driver, place);
    membership::check_network(context, args, &machine)?;
    if let Some(delay) = args.sleep_after {
        sleep::check(context, &machine, delay)?;
    }
    let is_bare_metal = kind.bare_metal().is_some();
    if !resumed || is_bare_metal {
        // The driver may check the free space in the store's directory. If the create is refused, this directory is all
        // that it leaves behind.
        context.store.make_dir(context.store.root())?;
        machine.driver.check(&Session {
            place: &machine.place,
            observer: &printer,
            cancel: context.cancel(),
            ready_limit: args.ready_limit(),
        })?;
    }
    check_arch(args, &machine, resumed)?;
    super::takeover::check(context, args, &machine)?;
    if is_bare_metal || !machine.driver.arch().is_amd64() {
        // Record the computer or the architecture that the driver's check found, because a resumed create needs it.
        machine.record.driver = machine.driver.data();
    }
    Ok(Prepared { machine, printer, login_key, resumed })
}

/// Builds the driver's request for a new machine.
pub(super) fn request<'a>(
    workstation: &'a ThisWorkstation<'a>,
    kind: &dyn DriverKind,
    place: &'a MachineDir,
) -> Result<CreateRequest<'a>, Failure> {
    let ThisWorkstation { context, args } = workstation;
    Ok(CreateRequest {
        machine: place,
        flags: &args.driver_flags.matches,
        index: args.group().iter().position(|other| other == place.name.as_str()).unwrap_or_default(),
        count: args.group().len(),
        size: super::kubernetes::size(context, kind, args, &place.name)?,
        switch: args.cluster_name().as_ref().map(switch::socket),
        workstation,
    })
}

/// Handles a resumed create whose flags differ from those of the interrupted create. Stores the new flags if the
/// machine is not configured yet, and otherwise warns that it keeps the old flags.
fn follow_changed_flags(args: &Create, stored: &mut HostOptions, is_configured: bool, printer: &Printer) {
    let mut desired = stored.clone();
    if args.engine_options() != EngineOptions::default() {
        desired.engine_options = args.engine_options();
    }
    if args.swarm_options().is_swarm {
        desired.swarm_options = args.swarm_options();
    }
    if !args.tls_san.is_empty() {
        desired.auth_options.server_cert_sans.clone_from(&args.tls_san);
    }
    if !is_configured {
        *stored = desired;
    } else if *stored != desired {
        printer.step(
            "warning: it keeps the `--engine-…`, `--swarm…` and `--tls-san` flags of the interrupted create; \
             to use the new ones, remove it and create it again",
        );
    }
}

/// Says that a resumed create does not apply the driver's flags again, since the machine may exist already.
fn note_kept_driver_flags(kind: &dyn DriverKind, args: &Create, printer: &Printer) {
    let prefix = format!("{}-", args.driver);
    let flags = &args.driver_flags.matches;
    let is_given =
        |id: &str| id.starts_with(&prefix) && flags.value_source(id) == Some(ValueSource::CommandLine);
    let keeps_flags = kind.info().scope == Scope::Machine && kind.bare_metal().is_none();
    if keeps_flags && flags.ids().any(|id| is_given(id.as_str())) {
        printer.step(&format!(
            "warning: it keeps the `--{prefix}…` settings of the interrupted create; if you have changed them, \
             remove it and create it again"
        ));
    }
}

/// Fails if the driver did not honour `--arch`.
fn check_arch(args: &Create, machine: &Machine, resumed: bool) -> Result<(), Failure> {
    let name = &machine.record.name;
    let found = machine.driver.arch();
    let Some(wanted) = args.arch.filter(|wanted| *wanted != found) else { return Ok(()) };
    let failure = if resumed {
        Failure::new(format!("an interrupted create of \"{name}\" was for {found}, not {wanted}"))
            .hint(format!("finish it with `--arch {found}`, or `rmachine rm {name}` first"))
    } else {
        Failure::new(format!(
            "the driver `{}` would make `{name}` an {found} machine, not {wanted}",
            args.driver
        ))
        .hint("leave out `--arch`, or choose another driver")
    };
    Err(failure.code(Failure::CHECK_FAILED))
}

fn interrupted_create(
    context: &Context,
    args: &Create,
    name: &MachineName,
) -> Result<Option<Record>, Failure> {
    if !context.store.has(name)? || context.store.is_unrecorded(name) {
        return Ok(None);
    }
    let found = context.store.load(name)?;
    if found.driver_name != args.driver {
        return Err(Failure::new(format!(
            "an interrupted create of \"{name}\" used the driver `{}`, not `{}`",
            found.driver_name, args.driver
        ))
        .hint(format!("finish it with that driver, or `rmachine rm {name}` first")));
    }
    Ok(Some(found))
}

fn new_record(context: &Context, args: &Create, name: &MachineName) -> Record {
    Record {
        config_version: CONFIG_VERSION,
        name: name.clone(),
        id: Uuid::new_v4(),
        created: OffsetDateTime::now_utc().format(&Rfc3339).expect("the present has a date"),
        progress: Progress::Recorded,
        driver_name: args.driver.clone(),
        driver: serde_json::Value::Null,
        host_options: HostOptions {
            engine_options: args.engine_options(),
            swarm_options: args.swarm_options(),
            auth_options: auth_options(context, name, &args.tls_san),
            ignition: String::new(),
            cluster: args.cluster_name(),
        },
    }
}

impl Prepared {
    /// Writes the record. From then on the machine exists.
    pub(crate) fn begin(self, context: &Context) -> Result<(Machine, Printer), Failure> {
        let Self { machine, printer, login_key, resumed } = self;
        let name = &machine.record.name;
        if resumed {
            let is_bare_metal = machine.kind.bare_metal().is_some();
            printer.step(if is_bare_metal {
                "continuing with its installation"
            } else {
                "going on with an interrupted create"
            });
        } else {
            context.store.remove(name)?;
            // A machine of that name whose directory was deleted by hand must not run beside the new one.
            drivers::kill_orphans(&machine.place.dir);
        }
        context.store.save(&machine.record)?;
        let path = machine.place.dir.join(files::LOGIN_KEY);
        match login_key.map_or(Ok(()), |key| machine_store::write_unsynced(&path, &key, 0o600)) {
            Ok(()) => Ok((machine, printer)),
            Err(error) => Err(undo::undo(context, machine, error.into())),
        }
    }
}

pub(crate) fn auth_options(context: &Context, name: &MachineName, sans: &[String]) -> AuthOptions {
    let certs = &context.certs;
    let dir = format!("machines/{name}");
    AuthOptions {
        cert_dir: "certs".into(),
        ca_cert_path: context.relative(&certs.ca),
        ca_private_key_path: context.relative(&certs.ca_key),
        client_cert_path: context.relative(&certs.client),
        client_key_path: context.relative(&certs.client_key),
        server_cert_path: format!("{dir}/server.pem"),
        server_key_path: format!("{dir}/server-key.pem"),
        store_path: dir,
        server_cert_sans: sans.to_vec(),
    }
}
