//! Compares machines' options by their digests. Digests can be compared on any workstation, and also cover options that
//! no record stores.
//!
//! When `apply` creates a machine, it hashes each option of the machine's entry in the cluster file, and saves the
//! digests in the machine's directory. Other administrators get them, and the rest of the machine's options, through
//! the cluster's roster. For release 0.5.0, and for drivers whose data the roster lacks, the creating workstation also
//! publishes digests of all options. An option that has no digest gets a note in the plan.

use std::collections::BTreeMap;

use apply_core::Change;
use apply_core::file::Group;
use apply_core::file::flags::{self, Setting};
use machine_cluster::applied::{Applied, DIGESTS_FILE, MACHINES};
use machine_cluster::cluster;
use machine_control::capabilities::Capabilities;
use machine_control::failure::Failure;
use machine_control::joined::{Origin, provider};
use machine_control::machine::Machine;
use machine_pxe::Mac;
use machine_types::MachineName;
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::{Run, options};

/// Flags of `set` whose values are not in the record.
const SETTABLE: [&str; 4] = ["emulate", "sleep-after", "ssh-agent", "workstation-settings"];
/// The flag that says which computer a machine is.
const COMPUTER: &str = "metal-mac";
/// Flags that may have a separate value for each machine of an entry.
const FOR_EACH: [&str; 4] = [COMPUTER, "metal-controller", "metal-controller-fingerprint", "metal-disk"];

/// The digests of options, by key.
type Digests = BTreeMap<String, String>;
type Observed = BTreeMap<String, (String, Change)>;

/// A machine's options, grouped by the kind of change that each requires.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Published {
    replace: Digests,
    creator: Digests,
    never: Digests,
    /// Whether `apply` created the machine. If so, these digests cover all of the machine's options.
    is_complete: bool,
}

/// Returns the option digests of a machine that the file lists.
pub(super) fn desired(run: &Run<'_>, name: &MachineName) -> Digests {
    desired_values(run, name).into_iter().map(|(key, value)| (key.to_owned(), digest(value))).collect()
}

fn desired_values<'a>(run: &Run<'a>, name: &MachineName) -> BTreeMap<&'a str, &'a str> {
    let mut values = BTreeMap::new();
    for (group, options) in run.input.file.groups.iter().zip(&run.input.options) {
        let Some(index) = group.names.iter().position(|it| it == name) else { continue };
        for (key, value) in options {
            let items: Vec<&str> = value.split(['\n', ',']).collect();
            let is_split = FOR_EACH.contains(&key.as_str()) && items.len() == group.names.len();
            values.insert(key.as_str(), if is_split { items[index] } else { value });
        }
    }
    values
}

/// Returns whether a machine's entry names the computer that the machine is on. Returns `None` if the entry
/// names no computer, or the machine's cards are unknown.
pub(super) fn is_same_computer(run: &Run<'_>, machine: &Machine) -> Option<bool> {
    let mac: Mac = desired_values(run, &machine.record.name).get(COMPUTER)?.parse().ok()?;
    let cards = machine_store::cards::of(&machine.place.dir, &machine.record.driver);
    (!cards.is_empty()).then(|| cards.contains(&mac.to_string()))
}

/// Returns the digests of a machine's current options. `published` holds the values stored below [`MACHINES`].
pub(super) fn observed(
    run: &Run<'_>,
    group: &Group,
    machine: &Machine,
    lacks_image: bool,
    published: &BTreeMap<String, String>,
) -> Result<Observed, Failure> {
    let Capabilities { cached_from, origin, .. } = machine.capabilities();
    let is_cached = cached_from.is_some();
    // Without the provider's variables, the published digests still allow a comparison.
    let original = provider::with_options(run.context, machine).ok().flatten();
    let machine = original.as_ref().unwrap_or(machine);
    let (mut found, is_complete) = if is_cached && machine.driver.has_own_engine() {
        of_other(origin.as_ref(), published.get(&machine.record.id.to_string()))
    } else {
        of_own(machine, lacks_image)?
    };
    if is_cached {
        // Only the creating workstation records these.
        let local = found.iter_mut().filter(|(key, _)| SETTABLE.contains(&key.as_str()));
        local.for_each(|(_, (_, change))| *change = Change::Elsewhere);
    }
    let stored = options::stored_flags(machine);
    for (key, wanted) in desired(run, &machine.record.name) {
        let is_met = group.setting(&key).is_some_and(|setting| {
            let is_stored =
                stored.iter().any(|(flag, values)| flags::key(flag) == key && *values == setting.values);
            is_stored || is_credential(setting) && (is_cached || !found.contains_key(&key))
        });
        if key == COMPUTER
            && let Some(is_same) = is_same_computer(run, machine)
        {
            found.insert(key, (if is_same { wanted } else { String::new() }, Change::Computer));
        } else if is_met && found.get(&key).is_none_or(|(_, change)| *change == Change::Never) {
            found.insert(key, (wanted, Change::Never));
        } else if is_complete {
            // The machine was created without this option. Record it as `false`, which is right for a switch and makes
            // any other value count as a change.
            let change = if is_cached { Change::Never } else { change_of(&key) };
            found.entry(key).or_insert((digest("false"), change));
        }
    }
    Ok(found)
}

/// Updates the digests that are saved in a machine's directory, to record that the options in `keys` now have their
/// values from the cluster file.
pub(super) fn update(run: &Run<'_>, name: &MachineName, keys: &[String]) -> Result<(), Failure> {
    let machine = Machine::load(run.context, name)?;
    let Some(mut digests) = created_with(&machine) else { return Ok(()) };
    digests.extend(desired(run, name).into_iter().filter(|(key, _)| keys.contains(key)));
    let path = machine.place.dir.join(DIGESTS_FILE);
    Ok(machine_store::write_atomic(&path, json!(digests).to_string().as_bytes(), 0o600)?)
}

/// Publishes, in the cluster's store, the option digests of the machines that this workstation created. Also removes
/// the digests of former members.
pub(super) fn publish(run: &Run<'_>) -> Result<(), Failure> {
    let Some(record) = cluster::find(run.context, run.cluster)? else { return Ok(()) };
    if !machine_cluster::roster::is_shared(run.context, run.cluster) {
        return Ok(());
    }
    let store = Applied::open(run.context, run.cluster)?;
    let mut stored = store.list(MACHINES)?;
    for (name, member) in &record.members {
        let Some(id) = member.machine.map(|id| id.to_string()) else { continue };
        let present = stored.remove(&id);
        let Ok(machine) = Machine::load(run.context, name) else { continue };
        if machine.driver.has_own_engine() {
            continue;
        }
        let text = Some(json!(for_others(&machine)?).to_string());
        if text != present {
            store.set(MACHINES, &id, text)?;
        }
    }
    stored.keys().try_for_each(|id| store.set(MACHINES, id, None))
}

fn for_others(machine: &Machine) -> Result<Published, Failure> {
    let (found, is_complete) = of_own(machine, false)?;
    let mut published = Published { is_complete, ..Published::default() };
    for (key, (value, change)) in found.into_iter().filter(|(key, _)| !flags::is_secret_key(key)) {
        let digests = match change {
            Change::Replace => &mut published.replace,
            Change::Never => &mut published.never,
            _ => &mut published.creator,
        };
        digests.insert(key, value);
    }
    Ok(published)
}

/// Returns the option digests of a machine that was created on this workstation, and whether they cover all of its
/// options.
fn of_own(machine: &Machine, lacks_image: bool) -> Result<(Observed, bool), Failure> {
    let mut found = options::observed(machine, lacks_image)?;
    for (value, _) in found.values_mut() {
        *value = digest(value);
    }
    let Some(created) = created_with(machine) else { return Ok((found, false)) };
    for (key, value) in created {
        // Prefer the digest from creation, because the record may hold a converted value. For an option that can be
        // changed, keep the record's digest, because only the record reflects manual changes.
        if found.get(&key).is_none_or(|(_, change)| *change == Change::Never) {
            let change = change_of(&key);
            found.insert(key, (value, change));
        }
    }
    Ok((found, true))
}

/// Returns the option digests of a machine that was created elsewhere, and whether they cover all of its options.
/// `text` is the JSON that the creating workstation has published.
fn of_other(origin: Option<&Origin>, text: Option<&String>) -> (Observed, bool) {
    let Some(origin) = origin else { return (Observed::new(), false) };
    let mut published: Published = text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    published.replace.insert("driver".to_owned(), digest(&origin.driver));
    let replacement = if origin.server.is_some() { Change::Replace } else { Change::Elsewhere };
    let mut found = Observed::new();
    for (digests, change) in [
        (published.replace, replacement),
        (published.creator, Change::Elsewhere),
        (published.never, Change::Never),
    ] {
        found.extend(digests.into_iter().map(|(key, value)| (key, (value, change))));
    }
    (found, published.is_complete)
}

fn created_with(machine: &Machine) -> Option<Digests> {
    serde_json::from_slice(&std::fs::read(machine.place.dir.join(DIGESTS_FILE)).ok()?).ok()
}

fn change_of(key: &str) -> Change {
    if SETTABLE.contains(&key) { Change::Live } else { Change::Never }
}

/// Returns whether a setting is a credential, which differs for each administrator.
fn is_credential(setting: &Setting) -> bool {
    setting.is_secret || setting.may_be_path && setting.flag.contains("-key")
}

fn digest(value: &str) -> String {
    hex::encode(Sha256::digest(value))
}
