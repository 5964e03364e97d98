//! Translates between the entries of the cluster's machine list and the records in the storage path.
//!
//! A machine that another workstation created gets a record with the `joined` driver, and that record is only a cache.
//! The record of a machine created here holds keys and may refer to a server that costs money. A sync therefore never
//! deletes such a record, and moves it aside only after a rotation has invalidated its keys.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use machine_control::capabilities::Capabilities;
use machine_control::context::Context;
use machine_control::failure::Failure;
use machine_control::joined::{JOINED, Membership, Origin, provider};
use machine_control::keys::own_keys;
use machine_control::machine::Machine;
use machine_control::ssh;
use machine_core::cluster::{Cluster, Member};
use machine_core::files::{KNOWN_HOSTS, KUBERNETES, LOGIN_KEY, LOGIN_PUBLIC_KEY};
use machine_provision::{Shell, quote};
use machine_ssh::{KeyPair, LoginKey};
use machine_store::{Lock, StoreError, write_atomic};
use machine_types::{MachineName, Record};
use machine_workstation::socket;
use serde_json::json;
use uuid::Uuid;

pub(crate) use super::list::Entry;
use super::list::{Entries, List};
use crate::leave::remove_file;
use crate::{cluster, detached, joined, keys};

/// The file in a machine's directory that holds the machine's list entry. It is used for machines created by another
/// workstation.
const ENTRY: &str = "listed.json";
/// The file in a machine's directory that holds its ssh host key, if that key was created on this workstation.
pub(crate) const HOST_KEY: &str = "ssh_host_ed25519_key";
const OUR_IMAGE: &str = "hostos";

impl Entry {
    /// Returns how the machine is reached with the cluster's certificates alone.
    pub(crate) fn membership(&self, cluster: &MachineName) -> Membership {
        let mut membership = Membership::new(cluster.clone(), self.id.clone(), self.member.address);
        membership.serves_store = !self.member.worker;
        membership.origin.clone_from(&self.origin);
        membership
    }
}

/// Returns the entries of a cluster's members. A new machine is described before it gets its request to join, so that
/// any workstation can finish or remove it if its joining is interrupted.
pub(super) fn describe_all(context: &Context, record: &Cluster) -> Entries {
    let entry = |(name, member): (&MachineName, &Member)| {
        let machine = Machine::load(context, name).ok().filter(|it| Some(it.record.id) == member.machine)?;
        let is_ready = member.complete || member.worker || machine.place.dir.join(keys::MEMBER[0]).exists();
        Some((machine.record.id, is_ready.then(|| describe(&machine, member))??))
    };
    record.members.iter().filter_map(entry).collect()
}

pub(crate) fn describe(machine: &Machine, member: &Member) -> Option<Entry> {
    let directory = &machine.place.dir;
    let mut entry = Entry {
        name: machine.record.name.clone(),
        id: machine.record.id.simple().to_string(),
        member: Member { founder: false, ..member.clone() },
        origin: None,
        login_key: None,
        is_host_key_copied: false,
        is_disowned: false,
        files: BTreeMap::new(),
    };
    let capabilities = machine.capabilities();
    if !capabilities.can_be_provisioned {
        return Some(Entry { id: capabilities.fleet_id, ..entry });
    }
    if let Some(mut origin) = capabilities.origin {
        // The machine may have joined again with another cluster address.
        origin.host = machine.driver.address().filter(|host| *host != member.address.to_string());
        entry = Entry { member: entry.member, origin: Some(origin), ..stored_entry(directory)? };
    } else {
        entry.origin = Some(origin(machine, member));
        entry.login_key = public_login_key(directory);
        entry.is_host_key_copied = directory.join(HOST_KEY).exists();
    }
    entry.files = shared_files(directory);
    if !machine.driver.has_own_ssh() {
        entry.files.insert(OUR_IMAGE.into(), String::new());
    }
    Some(entry)
}

fn origin(machine: &Machine, member: &Member) -> Origin {
    let mut origin = Origin::default();
    origin.driver.clone_from(&machine.record.driver_name);
    origin.server = provider::shared_data(machine);
    origin.names.clone_from(&machine.record.host_options.auth_options.server_cert_sans);
    origin.names.extend(machine.driver.private_address());
    origin.ssh_user = machine.driver.login_user().to_owned();
    let Some(ssh) = machine.driver.ssh() else { return origin };
    origin.ssh_user = ssh.user;
    // A port that is forwarded on this workstation is of no use to others.
    if !ssh.host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback()) {
        origin.ssh_port = Some(ssh.port);
        origin.host = machine.driver.address().filter(|host| *host != member.address.to_string());
    }
    origin
}

/// Reads the login key in a directory, and returns the public key as `TYPE BASE64`. Returns `None` if ssh-agent holds
/// the key.
pub(crate) fn public_login_key(directory: &Path) -> Option<String> {
    let line = match LoginKey::parse(&std::fs::read_to_string(directory.join(LOGIN_KEY)).ok()?).ok()? {
        LoginKey::Open(key) => key.public_key().to_string(),
        LoginKey::Locked(key) => key?.to_string(),
        LoginKey::Agent => return None,
    };
    Some(line.split(' ').take(2).collect::<Vec<_>>().join(" "))
}

fn is_shared_file(name: &str) -> bool {
    [KNOWN_HOSTS, KUBERNETES, OUR_IMAGE].contains(&name) || provider::needs_file(name)
}

fn shared_files(directory: &Path) -> BTreeMap<String, String> {
    let all = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let names =
        all.filter_map(|file| file.file_name().into_string().ok()).filter(|name| is_shared_file(name));
    names
        .filter_map(|name| std::fs::read_to_string(directory.join(&name)).ok().map(|text| (name, text)))
        .collect()
}

pub(crate) fn stored_entry(directory: &Path) -> Option<Entry> {
    serde_json::from_slice(&std::fs::read(directory.join(ENTRY)).ok()?).ok()
}

fn store_entry(directory: &Path, entry: &Entry) -> Result<(), Failure> {
    Ok(write_atomic(&directory.join(ENTRY), json!(entry).to_string().as_bytes(), 0o600)?)
}

/// If another workstation created the machine in `directory`, notes in the machine's list entry that the creator's keys
/// have been replaced. Otherwise does nothing.
pub(crate) fn disown(directory: &Path) -> Result<(), Failure> {
    stored_entry(directory)
        .map_or(Ok(()), |entry| store_entry(directory, &Entry { is_disowned: true, ..entry }))
}

/// Prepares the directory of another workstation's machine for a record of this workstation's own. The machine gets a
/// login key of its own, because the user's personal key must stop working when the user is removed.
pub fn take_over(machine: &Machine) -> Result<(), Failure> {
    let directory = &machine.place.dir;
    if !machine.driver.has_own_engine() {
        return Ok(());
    }
    let name = &machine.record.name;
    let pair = KeyPair::generate(&format!("rmachine {name}"))
        .map_err(|error| Failure::because("could not create an ssh key", &error))?;
    let public = format!("{}\n", pair.public.trim());
    let authorise =
        |shell: Shell| Ok(shell.run(&format!("printf '\\n%s' {} >> .ssh/authorized_keys", quote(&public)))?);
    if let Err(failure) = ssh::shell(machine).and_then(authorise) {
        eprintln!(
            "warning: `{name}` must boot the installer, because its system cannot be reset: {}",
            failure.message
        );
    }
    write_atomic(&directory.join(LOGIN_KEY), pair.private.as_bytes(), 0o600)?;
    write_atomic(&directory.join(LOGIN_PUBLIC_KEY), public.as_bytes(), 0o644)?;
    remove_file(directory.join(ENTRY))
}

/// Returns whether another workstation has replaced the keys of a machine that was created here. The machine is then
/// reachable only with the user's login credential. A local machine does not count, because it still needs its driver.
fn has_lost_keys(context: &Context, cluster: &MachineName, machine: &Machine, entry: &Entry) -> bool {
    entry.is_disowned
        && machine.kind.hypervisor().is_none()
        && keys::is_login(&context.store.cluster(cluster))
}

/// Updates the records to match the list, and returns the machines whose records changed. `seen` is the list at the
/// previous sync. If another command is using a machine, that machine is skipped until the next sync. The caller holds
/// the cluster's lock.
pub(super) fn follow(
    context: &Context,
    record: &mut Cluster,
    list: &List,
    seen: &List,
    left: &BTreeSet<Uuid>,
) -> Result<Vec<MachineName>, Failure> {
    let mut changed = Vec::new();
    for id in left {
        changed.extend(forget(context, record, *id, list.former.contains_key(id))?);
    }
    for name in detached::machines(context, &record.name)? {
        let machine = context.store.load(&name)?;
        if seen.former.contains_key(&machine.id)
            && !list.has(&machine.id)
            && let Some(_lock) = try_lock(context, &name)?
        {
            delete_if_cached(context, &machine)?;
            detached::remove(context, &record.name, machine.id)?;
            changed.push(name);
        }
    }
    let has_joined = |member: &Member| {
        member.machine.and_then(|id| list.machines.get(&id)).is_some_and(|it| it.member.complete)
    };
    let before = record.clone();
    record.members.values_mut().filter(|member| has_joined(member)).for_each(|member| member.complete = true);
    if *record != before {
        cluster::save(context, record)?;
    }
    for (id, entry) in &list.machines {
        changed.extend(enter(context, record, *id, entry, true)?);
    }
    for (id, entry) in list.former.iter().filter(|(id, _)| !left.contains(id)) {
        changed.extend(enter(context, record, *id, entry, false)?);
    }
    Ok(changed)
}

fn name_of(record: &Cluster, id: Uuid) -> Option<MachineName> {
    record.members.iter().find(|(_, member)| member.machine == Some(id)).map(|(name, _)| name.clone())
}

pub(super) fn try_lock(context: &Context, name: &MachineName) -> Result<Option<Lock>, Failure> {
    match context.store.lock_machine(name, Duration::ZERO, &|| false) {
        Err(StoreError::Busy { .. }) => Ok(None),
        lock => Ok(Some(lock?)),
    }
}

/// Deletes a machine's record if it only caches what the cluster knows, and returns whether it did. The caller holds
/// the machine's lock.
pub(crate) fn delete_if_cached(context: &Context, record: &Record) -> Result<bool, Failure> {
    if Capabilities::of(record).cached_from.is_none() {
        return Ok(false);
    }
    // This storage path may have created the server before it gave up its keys. `gc` must not take it for a lost one.
    machine_cloud::created::forget(&context.store, record.id);
    socket::forget(context, &record.name);
    context.store.remove(&record.name)?;
    Ok(true)
}

/// Takes a machine out of the cluster's record. `is_former` says that the cluster still lists it as a former member.
pub(super) fn forget(
    context: &Context,
    record: &mut Cluster,
    id: Uuid,
    is_former: bool,
) -> Result<Option<MachineName>, Failure> {
    let Some(name) = name_of(record, id) else { return Ok(None) };
    let Some(_lock) = try_lock(context, &name)? else { return Ok(None) };
    if is_former {
        detached::add(context, &record.name, &[id])?;
    }
    if let Some(mut machine) = context.store.load(&name).ok().filter(|machine| machine.id == id)
        && (is_former || !delete_if_cached(context, &machine)?)
    {
        for file in keys::MEMBER.into_iter().chain([KUBERNETES]) {
            remove_file(context.store.machine(&name).join(file))?;
        }
        machine.host_options.cluster = None;
        context.store.save(&machine)?;
        eprintln!(
            "note: `{name}` was removed from cluster `{0}`; if it still exists, `rmachine cluster join --cluster {0} {name}` adds it \
             again, and `rmachine rm -f {name}` deletes it with its volumes",
            record.name
        );
    }
    record.members.remove(&name);
    cluster::save(context, record)?;
    Ok(Some(name))
}

/// Creates or updates the record of a member, or of a former member.
fn enter(
    context: &Context,
    record: &mut Cluster,
    id: Uuid,
    entry: &Entry,
    is_member: bool,
) -> Result<Option<MachineName>, Failure> {
    if !is_plain(entry) {
        eprintln!(
            "warning: cluster `{}` lists `{}` with an invalid id, host or ssh user",
            record.name, entry.name
        );
        return Ok(None);
    }
    let known = name_of(record, id);
    if let Some(name) = &known {
        // Another workstation may have installed Kubernetes on a machine that was created here.
        let mark = context.store.machine(name).join(KUBERNETES);
        if entry.files.contains_key(KUBERNETES) && !mark.exists() && context.store.exists(name) {
            write_atomic(&mark, b"", 0o600)?;
        }
        if !Machine::load(context, name).is_ok_and(|machine| is_stale(context, &record.name, &machine, entry))
        {
            return Ok(None);
        }
    } else if !is_member && detached::has(context, &record.name, id) {
        return Ok(None);
    }
    let name = match known {
        Some(name) => name,
        None => joined::name_for(context, record, &entry.name, id)?,
    };
    let Some(_lock) = try_lock(context, &name)? else { return Ok(None) };
    let mut membership = entry.membership(&record.name);
    if !context.store.has(&name)? {
        joined::create(context, &name, &membership, entry.member.mac.is_some())?;
    }
    let mut machine = context.store.load(&name)?;
    if machine.id != id || machine.host_options.cluster.as_ref().is_some_and(|other| *other != record.name) {
        return Ok(None);
    }
    machine.host_options.cluster = is_member.then(|| record.name.clone());
    if is_member {
        record.members.insert(name.clone(), entry.member.clone());
        cluster::save(context, record)?;
        detached::remove(context, &record.name, id)?;
    } else {
        detached::add(context, &record.name, &[id])?;
    }
    let follow = |present: &mut Membership| {
        membership.driver_data = present.driver_data.take();
        present.clone_from(&membership);
    };
    if !Membership::update(&mut machine, follow) {
        if !has_lost_keys(context, &record.name, &Machine::of(context, machine.clone())?, entry) {
            context.store.save(&machine)?;
            return Ok(Some(name));
        }
        let former = context.store.machine(&name).join("config.before-rotation.json");
        write_atomic(&former, json!(machine).to_string().as_bytes(), 0o600)?;
        JOINED.clone_into(&mut machine.driver_name);
        machine.driver = json!(membership);
    }
    context.store.save(&machine)?;
    let directory = context.store.machine(&name);
    for (file, text) in entry.files.iter().filter(|(file, _)| is_shared_file(file)) {
        write_atomic(&directory.join(file), text.as_bytes(), 0o600)?;
    }
    own_keys(context, &Machine::load(context, &name)?)?;
    store_entry(&directory, entry)?;
    Ok(Some(name))
}

/// Returns whether an entry's values are safe to put into ssh's configuration and into commands.
fn is_plain(entry: &Entry) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-:@".contains(&byte);
    let words = entry.origin.iter().flat_map(|origin| origin.host.iter().chain([&origin.ssh_user]));
    words.chain([&entry.id]).all(|word| !word.starts_with('-') && word.bytes().all(is_allowed))
}

/// Returns whether a machine's record must be updated from the list. A machine that joined by itself is updated from
/// the fleet instead, and a machine that was created here is updated by its driver.
fn is_stale(context: &Context, cluster: &MachineName, machine: &Machine, entry: &Entry) -> bool {
    if !machine.driver.has_own_engine() {
        return has_lost_keys(context, cluster, machine, entry);
    }
    entry.origin.is_some()
        && (stored_entry(&machine.place.dir).as_ref() != Some(entry)
            || joined::needs_keys(context, &machine.record.name))
}

#[test]
fn no_key_is_shared_and_no_entry_leaves_its_directory() {
    for name in
        [LOGIN_KEY, HOST_KEY, "credentials.json", "config.json", "key.pem", "../account", "uses-/../x"]
    {
        assert!(!is_shared_file(name), "{name}");
    }
    assert!(is_shared_file(&format!("uses-{}", Uuid::max())));
}
