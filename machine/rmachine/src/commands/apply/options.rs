//! Normalises a machine's options from the cluster file and from the machine's record, and classifies how each option
//! can be changed.
//!
//! A built-in driver stores each flag in a record field with a similar name. The driver may complete or convert the
//! value, which then seems to differ from the file. Such a spurious difference must not destroy a machine, so a stored
//! flag can cause a replacement only if it is in [`DEFINING`].

use std::collections::BTreeMap;
use std::path::Path;

use apply_core::Change;
use apply_core::file::{Group, flags};
use clap::{Arg, Command};
use hostos_api::Arch;
use hostos_config::Config;
use machine_control::drivers;
use machine_control::failure::Failure;
use machine_control::machine::Machine;
use machine_control::ssh::shell;
use machine_core::resources::Resources;
use machine_core::size;
use machine_driver::{Scope, Sizing};
use serde_json::Value;

use super::host::{self, flags_of};
use crate::commands::create::Create;
use crate::commands::set::{Set, engine};

/// The names of the options that set a machine's size: its memory in MiB, its number of CPUs, and its disk in MB.
pub(super) const SIZES: [&str; 3] = ["memory", "cpus", "disk"];
/// The flags that choose a server's size or location, and whose values drivers store unchanged. The names omit the
/// driver's prefix.
const DEFINING: [&str; 8] =
    ["server-type", "server-location", "instance-type", "root-size", "volume-type", "size", "region", "zone"];
/// Flags that control how `create` runs and do not describe the machine.
const TRANSIENT: [&str; 7] = [
    "timeout",
    "files-dir",
    "generic-take-over",
    "metal-erase",
    "metal-interface",
    "metal-address",
    "metal-controller-password-file",
];

/// Returns the options that the file requests. `directory` is the directory of the cluster file.
pub(super) fn desired(
    group: &Group,
    create: &Create,
    config: Option<&Config>,
    directory: &Path,
) -> BTreeMap<String, String> {
    let mut options = BTreeMap::from([("driver".to_owned(), group.driver.clone())]);
    let engine_options = create.engine_options();
    for setting in group.settings.iter().filter(|it| !TRANSIENT.contains(&it.flag.as_str())) {
        let key = canonical(&setting.flag);
        let text = setting.values.join("\n");
        let converted = match key.as_str() {
            "memory" => size::mebibytes(&text).ok().map(|size| size.to_string()),
            "disk" => size::megabytes(&text).ok().map(|size| size.to_string()),
            "arch" => text.parse::<Arch>().ok().map(|arch| arch.to_string()),
            "ignition" => config.map(Config::to_json),
            _ if setting.may_be_path => {
                Some(setting.values.iter().map(|it| portable(it, directory) + "\n").collect())
            }
            _ => {
                engine::lists(&engine_options).find(|(flag, _)| *flag == key).map(|(_, list)| list.join("\n"))
            }
        };
        // As with `create`, a common flag overrides the driver's own.
        options.entry(key).or_insert(plain_number(converted.unwrap_or(text)));
    }
    options
}

/// Converts a path to a value that is the same in every checkout. If `path` is a readable file, the value is the file's
/// content. Otherwise it is the path relative to `directory`.
fn portable(path: &str, directory: &Path) -> String {
    let path = Path::new(path);
    if path.is_file()
        && let Ok(text) = host::read_text(path)
    {
        return text;
    }
    path.strip_prefix(directory).unwrap_or(path).display().to_string()
}

/// Returns the main name of a flag. If `flag` is an alias of one of the flags of `rmachine set`, the result is that
/// flag's name. Otherwise it is `flag` itself.
pub(super) fn canonical(flag: &str) -> String {
    let flags = flags_of::<Set>();
    let found = flags.iter().find(|it| it.get_all_aliases().is_some_and(|aliases| aliases.contains(&flag)));
    found.and_then(Arg::get_long).unwrap_or(flag).to_owned()
}

/// Returns the options of a machine that this workstation has created. Each option is mapped to its current value and
/// to the kind of change that a different value would require.
pub(super) fn observed(
    machine: &Machine,
    has_own_linux: bool,
) -> Result<BTreeMap<String, (String, Change)>, Failure> {
    let is_metal = machine.kind.bare_metal().is_some();
    let is_disposable = machine.kind.info().scope == Scope::Machine && !is_metal;
    let renewal = if is_disposable { Change::Replace } else { Change::Never };
    let mut options = BTreeMap::new();
    let mut add = |key: &str, value: String, change| {
        drop(options.insert(key.to_owned(), (plain_number(value), change)))
    };
    for (flag, values) in stored_flags(machine) {
        let name = own_name(machine, &flag);
        // Addresses are skipped because they change. Lists are skipped because they may have one item for each machine
        // of the file's entry.
        if !flags::is_list(&flag) && !flags::may_be_path(&flag) && !name.ends_with("address") {
            let is_defining = DEFINING.contains(&name) && !values.is_empty();
            let values = if values.is_empty() { defaults(&flag) } else { values };
            add(flags::key(&flag), values.concat(), if is_defining { renewal } else { Change::Never });
        }
    }
    add("driver", machine.record.driver_name.clone(), Change::Replace);
    add("arch", machine.driver.arch().to_string(), Change::Never);
    add("ignition", config(machine)?.unwrap_or_default(), if is_metal { Change::Reinstall } else { renewal });
    if has_own_linux {
        add("hostos", false.to_string(), renewal);
    } else {
        let has_image = !machine.driver.has_own_ssh() || machine_provision::runs_our_image(&machine.place);
        add("hostos", has_image.to_string(), Change::Never);
    }
    for (flag, list) in engine::lists(&machine.record.host_options.engine_options) {
        add(flag, list.join("\n"), Change::Live);
    }
    let resources = machine.driver.resources().ok();
    for (index, (key, next)) in sizes(machine).into_iter().enumerate() {
        match resources {
            // A change is waiting for a restart. Report an empty value, which differs from any desired value.
            Some((now, _)) if numbers(now)[index] != next => add(key, String::new(), Change::Restart),
            Some(_) => add(key, next.to_string(), Change::Restart),
            None => add(key, next.to_string(), Change::Never),
        }
    }
    Ok(options)
}

/// Returns whether the machine runs our daemons on its own Linux instead of on our image. Returns `false` if the
/// machine does not answer.
pub(super) fn has_own_linux(machine: &Machine) -> bool {
    let may_have = machine.driver.has_own_ssh() && !machine_provision::runs_our_image(&machine.place);
    may_have && shell(machine).is_ok_and(|login| machine_provision::has_daemons(&login))
}

/// Returns the config that the user supplied when creating the machine, as Ignition JSON, or `None` if the user
/// supplied no config.
pub(super) fn config(machine: &Machine) -> Result<Option<String>, Failure> {
    let path = &machine.record.host_options.ignition;
    if path.is_empty() {
        return Ok(None);
    }
    let bytes = machine_store::read(&machine.place.store.join(path))?;
    let (config, _) =
        hostos_config::parse(&bytes, path).map_err(|rejected| Failure::new(rejected.to_string()))?;
    Ok(Some(config.to_json()))
}

/// Returns the values of the [`SIZES`] options that the machine will have at its next start, if its driver has these
/// options.
pub(super) fn sizes(machine: &Machine) -> Vec<(&'static str, u64)> {
    match machine.driver.resources() {
        Ok((_, next)) => SIZES.into_iter().zip(numbers(next)).collect(),
        Err(_) if machine.kind.info().sizing == Sizing::CommonFlags => {
            SIZES.into_iter().filter_map(|key| Some((key, stored(machine, key)?.as_u64()?))).collect()
        }
        Err(_) => Vec::new(),
    }
}

/// Returns the driver's flags that are stored in the machine's record, with their values. The data of a driver plugin
/// is not read, because it may hold arbitrary secrets.
pub(super) fn stored_flags(machine: &Machine) -> Vec<(Arg, Vec<String>)> {
    let kind = drivers::BUILT_IN.iter().find(|kind| kind.info().name == machine.record.driver_name);
    let Some(Ok(command)) = kind.map(|kind| kind.add_flags(Command::new("driver"))) else {
        return Vec::new();
    };
    let with_values = |flag: &Arg| {
        let name = own_name(machine, flag);
        let value = stored(machine, name).or_else(|| stored(machine, &format!("{name}-address")))?;
        let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let texts = items.iter().filter(|item| !item.is_null() && *item != "");
        let texts: Vec<_> =
            texts.map(|item| item.as_str().map_or_else(|| item.to_string(), str::to_owned)).collect();
        texts.iter().all(|text| flags::check(flag, text).is_ok()).then(|| (flag.clone(), texts))
    };
    command
        .get_arguments()
        .filter(|flag| !flag.is_hide_set() && !flags::is_secret(flag))
        .filter_map(with_values)
        .collect()
}

/// Returns a flag's default values.
pub(super) fn defaults(flag: &Arg) -> Vec<String> {
    if flags::is_switch(flag) {
        return vec![false.to_string()];
    }
    flag.get_default_values().iter().map(|value| value.to_string_lossy().into_owned()).collect()
}

/// Returns a flag's name without the driver's prefix.
pub(super) fn own_name<'a>(machine: &Machine, flag: &'a Arg) -> &'a str {
    let key = flags::key(flag);
    key.strip_prefix(&format!("{}-", machine.record.driver_name)).unwrap_or(key)
}

/// Looks up a flag in the driver's settings. For example, `ssh-user` matches the field `SSHUser` or `SshUser`.
fn stored<'a>(machine: &'a Machine, name: &str) -> Option<&'a Value> {
    let data = &machine.record.driver;
    let field = name.replace('-', "");
    let places = machine_cloud::stored_settings(data).into_iter().chain([data]);
    let mut fields = places.filter_map(Value::as_object).flatten();
    fields.find(|(key, _)| key.eq_ignore_ascii_case(&field)).map(|(_, value)| value)
}

fn numbers(resources: Resources) -> [u64; 3] {
    [resources.memory.into(), resources.cpus.into(), resources.disk]
}

/// Normalises a number as a flag would parse it, so that `+016` becomes `16`.
fn plain_number(text: String) -> String {
    text.parse::<u64>().map_or(text, |number| number.to_string())
}
