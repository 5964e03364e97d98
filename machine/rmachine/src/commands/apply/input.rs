//! Loads a cluster file and all the files that it names. They are checked as far as is possible without contacting a
//! cluster or a provider.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use apply_core::file::{self, File, Group, Place};
use hostos_config::Diagnostic;
use machine_control::failure::Failure;
use machine_control::{drivers, ignition};
use machine_core::firewall::Ports;
use machine_types::MachineName;

use super::host::{self, JOINED, Workstation};
use super::{backups, options, ports, stacks, units};
use crate::commands::create::{self, Create};
use crate::commands::upgrade::comparison::has_no_image;
use crate::image;

pub(super) struct Input {
    /// The file's path, as the user typed it.
    path: String,
    pub(super) file: File,
    /// The options of each entry of `machines`, normalised for comparison.
    pub(super) options: Vec<BTreeMap<String, String>>,
    pub(super) backups: Option<backup_core::Settings>,
    pub(super) ports: BTreeSet<Ports>,
    pub(super) stacks: Vec<stacks::Stack>,
    /// The file's units, in the order in which they are submitted to the cluster.
    pub(super) units: Vec<units::Unit>,
}

impl Input {
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let bytes = host::read(path).map_err(|problem| {
            Failure::new(problem)
                .hint("`rmachine cluster export --cluster NAME DIR` writes the file of an existing cluster")
        })?;
        let mut directory = std::path::absolute(path)
            .map_err(|error| Failure::because("there is no working directory", &error))?;
        directory.pop();
        let path = path.display().to_string();
        let file = file::parse(&bytes, &Workstation { directory: directory.clone() })
            .map_err(|error| in_file(&path, error))?;
        let mut input = Self {
            path,
            file,
            options: Vec::new(),
            backups: None,
            ports: BTreeSet::new(),
            stacks: Vec::new(),
            units: Vec::new(),
        };
        input.options = input
            .file
            .groups
            .iter()
            .map(|group| input.check_group(group, &directory))
            .collect::<Result<_, _>>()?;
        input.backups = backups::read(&input)?;
        input.ports = ports::read(&input)?;
        input.stacks = stacks::read(&input)?;
        input.units = units::read(&input)?;
        Ok(input)
    }

    /// Adds a position in the file to a failure.
    pub(super) fn at(&self, place: &Place, failure: Failure) -> Failure {
        in_file(&self.path, Diagnostic { hint: failure.hint, ..place.error(failure.message) })
    }

    /// Annotates a failure with the position of `flag` in the cluster file. If the machine's entry does not set that
    /// flag, the position of the entry is used.
    pub(super) fn at_setting(&self, group: &Group, flag: &str, failure: Failure) -> Failure {
        self.at(group.setting(flag).map_or(&group.at, |setting| &setting.at), failure)
    }

    pub(super) fn group_of(&self, name: &MachineName) -> Option<&Group> {
        self.file.groups.iter().find(|group| group.names.contains(name))
    }

    fn check_group(&self, group: &Group, directory: &Path) -> Result<BTreeMap<String, String>, Failure> {
        if group.driver == JOINED {
            return Ok(BTreeMap::new());
        }
        let kind = drivers::find(&group.driver)?;
        let create = Create::of_group(&self.file, group, &group.names)
            .map_err(|it| self.at(&group.at, without_usage(&it)))?;
        create.check(kind).map_err(|failure| self.at(&group.at, failure))?;
        let value = |flag| group.setting(flag).map(|setting| setting.values[0].as_str());
        let config = value("ignition")
            .map(|path| ignition::read_with(path.as_ref(), value("files-dir").map(Path::new)));
        let config = config.transpose().map_err(|failure| self.at_setting(group, "ignition", failure))?;
        create::engine::check(kind, &create, config.as_ref())
            .map_err(|it| self.at_setting(group, "engine-opt", it))?;
        if let Some((release, place)) = &group.release
            && release != image::CURRENT
            && value("hostos") == Some("false")
        {
            return Err(self.at(place, has_no_image(group.names[0].as_str())));
        }
        Ok(options::desired(group, &create, config.as_ref(), directory))
    }
}

fn in_file(path: &str, error: Diagnostic) -> Failure {
    let error = Diagnostic { file: path.to_owned(), path: String::new(), ..error };
    Failure::new(error.to_string()).hint(error.hint).code(Failure::CHECK_FAILED)
}

/// Shortens an error from parsing flags to its first paragraph, which drops the usage text.
pub(super) fn without_usage(failure: &Failure) -> Failure {
    let lines = failure.message.trim_start_matches("error: ").lines().map(str::trim);
    Failure::new(lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" "))
}
