//! Provides the cluster file parser with the commands' flags and this workstation's environment variables and files.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use apply_core::file::Host;
use clap::{Arg, Args, Command};
use machine_control::context::variable;
use machine_control::drivers;
use machine_control::failure::{Failure, chain, one_line};
use machine_driver::{Scope, Sizing};
use serde_json::Value;

use super::options::SIZES;
use crate::commands::create::Create;
use crate::kubernetes_flags;

/// The `driver` value for machines that have joined the cluster by other means, and that `apply` cannot create.
pub(super) const JOINED: &str = "joined";
/// The flags of `create` that a cluster file may not use. Each of these flags either gets its value from other keys, or
/// makes no sense in a file.
const EXCLUDED: [&str; 5] = ["driver", "cluster", "managers", "discovery", "yes"];
const MAX_FILE: u64 = 4 << 20;

pub(super) struct Workstation {
    /// The directory of the cluster's file, where its relative paths start.
    pub(super) directory: PathBuf,
}

impl Host for Workstation {
    fn machine_flags(&self, driver: &str) -> Result<Vec<Arg>, String> {
        if driver == JOINED {
            return Ok(Vec::new());
        }
        let kind = drivers::find(driver).map_err(|failure| one_line(&failure))?;
        if kind.info().scope == Scope::Record {
            return Err(format!(
                "the driver `{driver}` only records an engine, and cannot add it to a cluster"
            ));
        }
        let mut flags = flags_of::<Create>();
        flags.retain(|flag| matches!(flag.get_help_heading(), None | Some("Engine")));
        let own = kind.add_flags(Command::new("driver")).map_err(|error| chain(&error))?;
        flags.extend(own.get_arguments().cloned());
        let has_sizes = kind.info().sizing == Sizing::CommonFlags;
        let applies = |name: &str| !EXCLUDED.contains(&name) && (has_sizes || !SIZES.contains(&name));
        flags.retain(|flag| !flag.is_hide_set() && flag.get_long().is_some_and(applies));
        Ok(flags)
    }

    fn kubernetes_flags(&self) -> Vec<Arg> {
        flags_of::<kubernetes_flags::Flags>()
    }

    fn backup_flags(&self) -> Vec<Arg> {
        flags_of::<super::backups::Keys>()
    }

    fn variable(&self, name: &str) -> Option<String> {
        variable(name)
    }

    fn path(&self, written: &str) -> String {
        match (written.strip_prefix("~/"), variable("HOME")) {
            (Some(rest), Some(home)) => format!("{home}/{rest}"),
            _ => self.directory.join(written).display().to_string(),
        }
    }

    fn read(&self, path: &str) -> Result<String, String> {
        read_text(Path::new(path))
    }
}

/// Returns the file's JSON Schema, with the options of the built-in drivers.
pub(super) fn schema() -> Result<Value, Failure> {
    let usable = drivers::BUILT_IN.iter().map(|kind| kind.info()).filter(|info| info.scope != Scope::Record);
    let names: Vec<&str> = usable.map(|info| info.name).chain([JOINED]).collect();
    apply_core::file::schema(&Workstation { directory: PathBuf::new() }, &names).map_err(Failure::new)
}

pub(super) fn flags_of<T: Args>() -> Vec<Arg> {
    T::augment_args(Command::new("flags")).get_arguments().cloned().collect()
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    match std::fs::File::open(path).and_then(|file| file.take(MAX_FILE + 1).read_to_end(&mut bytes)) {
        Ok(length) if length as u64 <= MAX_FILE => Ok(bytes),
        Ok(_) => Err(format!("{} is larger than {} MiB", path.display(), MAX_FILE >> 20)),
        Err(error) => Err(format!("could not read {}: {error}", path.display())),
    }
}

pub(super) fn read_text(path: &Path) -> Result<String, String> {
    text_input::decode(&read(path)?).map(String::from).map_err(|error| format!("{}: {error}", path.display()))
}
