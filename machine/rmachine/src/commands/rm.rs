//! `rmachine rm`: removes machines. With `-f`, it also removes the remains of broken machines.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};

use clap::Args;
use machine_cluster::keys::MEMBER;
use machine_cluster::membership::{Departure, Purpose, add_departures};
use machine_cluster::{cluster, daemons, firewall, kubernetes, roster, switch, turn};
use machine_control::capabilities::Capabilities;
use machine_control::confirm::Answer;
use machine_control::context::Context;
use machine_control::drivers;
use machine_control::failure::Failure;
use machine_control::joined::provider;
use machine_control::machine::{Machine, known};
use machine_control::planner::{Approval, Consent, Plan};
use machine_control::progress;
use machine_control::tasks::{each, try_each};
use machine_core::cluster::Cluster;
use machine_core::files::{LOGIN_KEY, LOGIN_PUBLIC_KEY};
use machine_driver::Scope;
use machine_store::{StoreError, write_atomic};
use machine_types::MachineName;
use machine_workstation::{autostart, socket};
use uuid::Uuid;

use super::force::Confirmed;
use crate::aftermath::Aftermath;
use crate::volumes::departure::{Action, DestroyVolumes, Request};

/// Flags of `rm`.
#[derive(Debug, Args)]
pub(crate) struct Rm {
    /// Names of machines
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Remove the machine even if volumes that services use are lost, and its local files even if the driver fails;
    /// implies -y
    #[arg(long, short)]
    force: bool,
    #[command(flatten)]
    confirmed: Confirmed,
    /// Also erase a physical computer's system disk, and power the computer off
    #[arg(long)]
    erase: bool,
    #[command(flatten)]
    destroy: DestroyVolumes,
}

pub(crate) fn run(context: &Context, args: &Rm) -> Result<ExitCode, Failure> {
    progress::follow_docker_machine();
    let consent = args.confirmed.consent_or(args.force);
    let names: Vec<MachineName> = args.names.iter().filter_map(|word| word.parse().ok()).collect();
    let _turns = turn::take_around(context, if consent.is_dry_run { &[] } else { &names }, "rm")?;
    let _keys = kubernetes::borrowed::keys_around(context, &names);
    let mut plan = Plan::default();
    let removal = Removal::check(context, &args.names, args.force, consent, &mut plan)?;
    let removal = Removal { erase: args.erase, ..removal };
    if args.erase {
        try_each(&removal.machines, |name| check_erase(context, name, args.force))?;
    }
    let machines = removal.machines.clone();
    let action = if args.erase { Action::Erase } else { Action::Remove };
    let request = Request { is_forced: args.force, ..Request::new(&machines, action, &args.destroy.words) };
    let volumes = request.plan(context)?;
    volumes.add_to(&mut plan, &args.destroy.words);
    if !machines.is_empty() {
        add_question(context, args, &mut plan);
    }
    let Some(approval) = plan.approve(consent)? else { return Ok(ExitCode::SUCCESS) };
    volumes.evacuate(context)?;
    let aftermath = Aftermath::of(context, &machines);
    let mut errors = Vec::from_iter(removal.perform(context, &approval).err());
    if errors.is_empty() || !machines.iter().any(|name| context.store.exists(name)) {
        errors.extend(volumes.settle(context).err());
    }
    aftermath.settle(context, consent.answer);
    Failure::join(errors).map_or(Ok(ExitCode::SUCCESS), Err)
}

/// Removes these machines and their remains, without contacting clusters that they do not belong to. Returns the names
/// of the machines whose servers may still exist at a provider.
pub(crate) fn remove_all(
    context: &Context,
    names: &[MachineName],
    approval: &Approval,
) -> Result<Vec<String>, Failure> {
    let words: Vec<String> = names.iter().map(ToString::to_string).collect();
    let mut removal = Removal::check(context, &words, true, Answer::Yes.into(), &mut Plan::default())?;
    removal.departures.iter_mut().for_each(Departure::discard_store);
    removal.perform(context, approval)
}

/// Removes a machine whose removal the user has already confirmed. If the cluster has no majority, this function asks
/// again, or fails if there is no terminal. `rm -y` only warns in that case.
pub(super) fn remove_confirmed(context: &Context, name: &MachineName) -> Result<ExitCode, Failure> {
    let mut plan = Plan::default();
    let removal = Removal::check(context, &[name.to_string()], false, Answer::Open.into(), &mut plan)?;
    if let Some(approval) = plan.approve(Answer::Open.into())? {
        removal.perform(context, &approval)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The plan for removing machines. Nothing changes until it is performed.
struct Removal {
    machines: Vec<MachineName>,
    /// The cluster and the id of each machine that a cluster lists, as a member or as a former member.
    listings: BTreeMap<MachineName, (MachineName, Uuid)>,
    departures: Vec<Departure>,
    force: bool,
    erase: bool,
}

impl Removal {
    /// Fails unless every word names a machine that can be removed. With `force`, a missing machine is no error.
    fn check(
        context: &Context,
        words: &[String],
        force: bool,
        consent: Consent,
        plan: &mut Plan,
    ) -> Result<Self, Failure> {
        let mut machines = Vec::new();
        let mut errors = Vec::new();
        for word in words {
            match removable(context, word, force, consent) {
                Ok(Some(name)) => machines.push(name),
                Ok(None) => {}
                Err(failure) => errors.push(failure),
            }
        }
        if !errors.is_empty() && !machines.is_empty() {
            let names = Vec::from_iter(machines.iter().map(MachineName::as_str)).join(" ");
            errors.push(
                Failure::new("no machine was removed")
                    .hint(format!("`rmachine rm {names}` removes the others")),
            );
        }
        Failure::join(errors).map_or(Ok(()), Err)?;
        let purpose = if force { Purpose::ForceDeletion } else { Purpose::Delete };
        let departures =
            add_departures(context, clusters(context, force)?, &machines, consent.answer, purpose, plan)?;
        let listing = |name: &MachineName| Some((name.clone(), roster::listing(context, name)?));
        let listings = machines.iter().filter_map(listing).collect();
        Ok(Self { machines, listings, departures, force, erase: false })
    }

    /// Performs the removal. Returns the names of the machines whose servers may still exist at a provider.
    fn perform(mut self, context: &Context, _: &Approval) -> Result<Vec<String>, Failure> {
        let mut errors = Vec::new();
        self.departures.iter().try_for_each(|it| it.begin(context, self.force))?;
        let departing =
            self.departures.iter().flat_map(|it| it.machines().iter().map(move |name| (it, name)));
        let stay = |(departure, name): (&Departure, &MachineName)| {
            Some((name.clone(), departure.depart(context, name).err()?))
        };
        let staying: Vec<(MachineName, Failure)> = departing.filter_map(stay).collect();
        for (name, failure) in staying {
            let still = format!("`{name}` is still a kv member of its cluster: {}", failure.message);
            if self.force {
                eprintln!("warning: {still}");
            } else {
                self.machines.retain(|machine| *machine != name);
                let hint = "first start or remove the members that are down, and then repeat this command";
                errors.push(Failure::new(still).hint(hint));
            }
        }
        let clusters: BTreeSet<_> = self.listings.values().map(|(cluster, _)| cluster).collect();
        clusters.into_iter().for_each(|cluster| firewall::update(context, cluster));
        let left_over = Mutex::new(Vec::new());
        let removed = each(&self.machines, |name| {
            let server = remove(context, name, self.listings.get(name), self.force, self.erase)?;
            left_over.lock().unwrap_or_else(PoisonError::into_inner).extend(server);
            Ok(())
        });
        let mut left_over = left_over.into_inner().unwrap_or_else(PoisonError::into_inner);
        left_over.sort();
        errors.extend(removed.err());
        switch::end_unused(context);
        if let Err(failure) = autostart::remove_unused_entry(context) {
            eprintln!("warning: {}", failure.message);
        }
        Failure::join(errors).map_or(Ok(left_over), Err)
    }
}

/// Returns the removable machine that an argument names. With `force`, a missing machine is not an error.
fn removable(
    context: &Context,
    word: &str,
    force: bool,
    consent: Consent,
) -> Result<Option<MachineName>, Failure> {
    let missing = || {
        let why = Failure::from(context.store.missing(word));
        Failure::compat(format!("Error removing host \"{word}\": {}", why.message)).hint(why.hint)
    };
    let Ok(name) = word.parse::<MachineName>() else {
        // No machine can have such a name.
        return if force { Ok(None) } else { Err(missing()) };
    };
    if context.store.has(&name)? {
        if let Err(error @ StoreError::NewerFormat { .. }) = context.store.load(&name) {
            return Err(error.into());
        }
        // An unreadable record may be our only reference to a server that still costs money.
        if !force
            && !context.store.is_unrecorded(&name)
            && let Err(failure) = Machine::load(context, &name)
        {
            let hint = format!("`rmachine rm -f {name}` removes what is here, and nothing elsewhere");
            return Err(failure.within(&format!("machine `{name}` is not removed")).hint(hint));
        }
        // Check in advance that a member can be removed, so that it does not leave its cluster only for the removal to
        // fail.
        if let (false, Ok(machine)) = (force, Machine::load(context, &name))
            && machine.record.host_options.cluster.is_some()
        {
            provider::view(machine)
                .and_then(|it| it.check_removal())
                .map_err(|failure| with_force_hint(failure, &name))?;
        }
        return Ok(Some(name));
    }
    // The machine's directory may have been deleted by hand. Its cluster may then still list it as a member, and its
    // process may still be running.
    if clusters(context, force)?.iter().any(|cluster| cluster.members.contains_key(&name)) {
        return Ok(Some(name));
    }
    let ends_orphan =
        || consent == Answer::Yes.into() && drivers::kill_orphans(&context.store.machine(&name)) > 0;
    if ends_orphan() || force { Ok(None) } else { Err(missing()) }
}

/// Loads all clusters. With `force`, an unreadable cluster is not an error.
fn clusters(context: &Context, force: bool) -> Result<Vec<Cluster>, Failure> {
    if force {
        Ok(cluster::readable(context, |failure| eprintln!("warning: {}", failure.message)))
    } else {
        cluster::all(context)
    }
}

fn with_force_hint(failure: Failure, name: &MachineName) -> Failure {
    let anyway = format!("`rmachine rm -f {name}` removes what is here anyway");
    let hint = if failure.hint.is_empty() { anyway } else { format!("{}\nhint: {anyway}", failure.hint) };
    failure.hint(hint)
}

/// Checks that a computer can be erased. The check runs before any machine has left its cluster. With `force`, the
/// computer need not answer.
fn check_erase(context: &Context, name: &MachineName, force: bool) -> Result<(), Failure> {
    let machine = provider::original(Machine::load(context, name)?)?;
    let Some(metal) = machine.kind.bare_metal() else {
        let driver = &machine.record.driver_name;
        return Err(Failure::new(format!(
            "the driver `{driver}` cannot erase `{name}`; nothing was removed"
        ))
        .hint("leave out `--erase`, which is for machines of the driver `metal`"));
    };
    if force {
        return Ok(());
    }
    metal
        .check_erase(&machine.place, &machine.record.driver)
        .map_err(|error| with_force_hint(error.into(), name))
}

/// Removes one machine. Returns the machine's name if a server that its driver created may still exist.
fn remove(
    context: &Context,
    name: &MachineName,
    listing: Option<&(MachineName, Uuid)>,
    force: bool,
    erase: bool,
) -> Result<Option<String>, Failure> {
    let mut left_over = None;
    let _lock = context.lock(name)?;
    if let Err(failure) = remove_resources(context, name, listing.is_some(), erase) {
        if !force {
            return Err(with_force_hint(failure, name));
        }
        eprintln!("warning: {}", failure.message);
        let has_no_provider = Machine::load(context, name)
            .is_ok_and(|machine| machine.kind.hypervisor().is_some() || machine.kind.bare_metal().is_some());
        if let (false, Ok(mut record)) = (has_no_provider, context.store.load(name)) {
            // `gc` needs the provider's driver for a server that another workstation created.
            if let Ok(server) = Machine::load(context, name).and_then(provider::view)
                && server.record != record
            {
                record = server.record;
                context.store.save(&record)?;
            }
            if Capabilities::of(&record).cached_from.is_some() {
                left_over = Some(name.to_string());
                eprintln!("hint: `{name}` still exists at its provider; delete it there");
            } else {
                if Machine::load(context, name).is_ok_and(|it| it.kind.info().scope == Scope::Machine) {
                    left_over = Some(name.to_string());
                }
                context.store.keep_as_leftover(&record)?;
                eprintln!("hint: `{name}` may still exist at its provider; `rmachine gc` tries again");
            }
        }
    }
    // Until now, the cluster has listed the machine, so that any administrator could finish an interrupted removal.
    listing.map_or(Ok(()), |(cluster, id)| roster::request_removal(context, cluster, *id))?;
    keep_rotated_key(context, name)?;
    super::pxe::revoke_approval(context, name)?;
    socket::forget(context, name);
    context.store.remove(name)?;
    progress::report(&format!("Successfully removed {name}"));
    Ok(left_over)
}

/// Copies the login key that rmachine generated for an adopted host to `kept-keys/` in the store, because the host
/// outlives the machine's record. If a key rotation has replaced the owner's ssh key, this copy may be the only key
/// that the host still accepts.
fn keep_rotated_key(context: &Context, name: &MachineName) -> Result<(), Failure> {
    let Ok(machine) = Machine::load(context, name) else { return Ok(()) };
    let public = std::fs::read_to_string(machine.place.dir.join(LOGIN_PUBLIC_KEY)).unwrap_or_default();
    let is_generated = public.trim_end().ends_with(&format!(" rmachine {name}"));
    let source = machine.place.dir.join(LOGIN_KEY);
    if machine.kind.info().scope != Scope::Daemons || !is_generated || !source.exists() {
        return Ok(());
    }
    let key = std::fs::read(&source)
        .map_err(|error| Failure::because(format!("could not read {}", source.display()), &error))?;
    let dir = context.store.root().join("kept-keys");
    context.store.make_dir(&dir)?;
    let path = dir.join(format!("{name}-{}", machine.record.id.simple()));
    write_atomic(&path, &key, 0o600)?;
    eprintln!("hint: the host of `{name}` may accept no other ssh key than {}", path.display());
    Ok(())
}

/// Stops a machine, and removes all of its resources that are outside its directory.
fn remove_resources(
    context: &Context,
    name: &MachineName,
    is_listed: bool,
    erase: bool,
) -> Result<(), Failure> {
    let dir = context.store.machine(name);
    if !context.store.has(name)? {
        drivers::kill_orphans(&dir);
        return Ok(());
    }
    let mut machine = match Machine::load(context, name) {
        Ok(machine) if erase => provider::original(machine)?,
        Ok(machine) => provider::view(machine)?,
        Err(failure) => {
            drivers::kill_unrecorded(&dir)?;
            return if context.store.load(name).is_ok() { Err(failure) } else { Ok(()) };
        }
    };
    if erase && let Some(metal) = machine.kind.bare_metal() {
        if metal.erase(&machine.place, &machine.record.driver)? {
            eprintln!("`{name}` is erasing its disk, and powers off when that is done; do not cut its power");
        }
        return Ok(());
    }
    // A host that outlives its record must not keep the cluster's keys.
    let lives_on = machine.kind.info().scope == Scope::Daemons || machine.kind.bare_metal().is_some();
    if lives_on && (is_listed && machine.can_be_provisioned() || dir.join(MEMBER[0]).exists()) {
        kubernetes::departure::uninstall(&machine);
        daemons::stop(&machine);
    }
    if machine.origin().is_some() {
        machine.check_removal()?;
    }
    machine.remove_resources(context.cancel())?;
    if lives_on {
        machine_cluster::former_members::give_up_login(context, &machine);
    }
    Ok(())
}

/// Adds docker-machine's question, and says what stays of a computer.
fn add_question(context: &Context, args: &Rm, plan: &mut Plan) {
    plan.step(format!("About to remove {}", args.names.join(", ")));
    let is_computer = |word: &String| {
        known(word).and_then(|name| Machine::load(context, &name)).is_ok_and(|it| provider::is_computer(&it))
    };
    if !args.names.iter().all(is_computer) {
        plan.step("WARNING: This action will delete both local reference and remote instance.");
    }
    if args.erase {
        plan.step("WARNING: Each computer's system disk will be erased.");
    } else if args.names.iter().any(is_computer) {
        plan.step(
            "WARNING: Without `--erase`, a real computer keeps running with its data, and you lose its login key."
        );
    }
    // A declined `rm` succeeds, as in docker-machine. With `--erase` it fails, so that no script assumes that the disk
    // was erased.
    let declined = if args.erase {
        Failure::new("nothing was erased").hint("`-y` erases without the question")
    } else {
        Failure::new("").code(0)
    };
    plan.always_ask("Are you sure?", declined);
}
