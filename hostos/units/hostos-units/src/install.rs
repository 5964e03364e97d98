//! Implements `[Install]`: enables, disables and masks units, reports the states of unit files, and applies presets.

use std::cell::OnceCell;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use unit_file::{Specifiers, UnitFile, UnitName};
use units_api::{ErrorKind, UnitFileState, WireError};
use units_core::Options;
use units_core::config::Section;
use units_core::config::general::InstallConfig;
use units_core::host::Fragment;

use crate::lookup;

fn failed(what: String) -> impl FnOnce(io::Error) -> WireError {
    move |error| WireError { kind: ErrorKind::Io, message: format!("{what}: {error}") }
}

fn dir(options: &Options, runtime: bool) -> &Path {
    if runtime { &options.transient_dir } else { &options.persistent_dir }
}

/// Returns the `[Install]` section of a unit or its template, and the path of the unit file.
fn install_of(options: &Options, name: &UnitName) -> Result<(InstallConfig, PathBuf), WireError> {
    let path = match lookup::fragment(options, name) {
        Fragment::File(path) => path,
        Fragment::Masked(path) => {
            let message = format!("Failed to enable unit: Unit file {} is masked.", path.display());
            return Err(WireError { kind: ErrorKind::Masked, message });
        }
        Fragment::Alias(other) => return install_of(options, &other),
        Fragment::Builtin(_) | Fragment::Missing => {
            let message = format!("Failed to enable unit: Unit file {name} does not exist.");
            return Err(WireError { kind: ErrorKind::NotFound, message });
        }
    };
    let mut text = UnitFile::default();
    for file in std::iter::once(&path).chain(&lookup::drop_ins(options, name)) {
        let content = text_input::read(file).map_err(failed(format!("could not read {}", file.display())))?;
        text.merge(UnitFile::parse(&content).map_err(|error| WireError {
            kind: ErrorKind::BadUnit,
            message: format!("{}: {error}", file.display()),
        })?);
    }
    let host = Specifiers::default();
    let config = InstallConfig::parse(&Section::new(&text, "Install", name, &host));
    Ok((config, path))
}

/// Returns the path and target of each symlink that enabling the unit creates.
fn links(base: &Path, name: &UnitName, config: &InstallConfig, path: &Path) -> Vec<(PathBuf, PathBuf)> {
    let name = match (&config.default_instance, name.is_template()) {
        (Some(instance), true) => name.instantiate(instance),
        _ => name.clone(),
    };
    let mut found = Vec::new();
    for alias in &config.alias {
        found.push((base.join(alias), path.to_owned()));
    }
    for (targets, suffix) in [(&config.wanted_by, "wants"), (&config.required_by, "requires")] {
        for target in targets {
            found.push((base.join(format!("{target}.{suffix}")).join(name.as_str()), path.to_owned()));
        }
    }
    found
}

/// Enables units by name or by the absolute path of their file. If a file is outside the unit directories, a symlink to
/// it is first created in a unit directory.
pub(crate) fn enable_files(
    options: &Options,
    units: &[String],
    runtime: bool,
) -> Result<(Vec<UnitName>, Vec<String>), WireError> {
    let mut names = Vec::new();
    let mut outside = Vec::new();
    for unit in units {
        let path = Path::new(unit);
        let file_name = if path.is_absolute() { path.file_name() } else { None };
        let file = file_name.and_then(|name| name.to_str()?.parse().ok());
        let Some(name): Option<UnitName> = file else {
            names.push(units_core::parse_name(unit)?);
            continue;
        };
        let real = path.canonicalize().map_err(failed(format!("Failed to enable unit: {unit}")))?;
        match lookup::fragment(options, &name) {
            Fragment::Missing => outside.push((dir(options, runtime).join(name.as_str()), real)),
            Fragment::File(known) if known.canonicalize().is_ok_and(|known| known != real) => {
                return Err(exists_already(&known));
            }
            _ => {}
        }
        names.push(name);
    }
    let enabled =
        make_links(&outside).and_then(|linked| Ok([linked, enable(options, &names, runtime)?].concat()));
    if enabled.is_err() {
        for (link, _) in &outside {
            let _ = fs::remove_file(link);
        }
    }
    Ok((names, enabled?))
}

/// Creates the symlinks that enable the units. Creates no link if any unit cannot be enabled.
pub(crate) fn enable(options: &Options, names: &[UnitName], runtime: bool) -> Result<Vec<String>, WireError> {
    let mut changes = Vec::new();
    let mut wanted = Vec::new();
    let mut queue: Vec<UnitName> = names.to_vec();
    let mut seen = Vec::new();
    while let Some(name) = queue.pop() {
        if seen.contains(&name) {
            continue;
        }
        let (config, path) = install_of(options, &name)?;
        queue.extend(config.also.iter().filter_map(|also| also.parse().ok()));
        if config.is_empty() {
            changes.push(format!("Unit {name} has no installation config (WantedBy=, RequiredBy=, Also=, Alias=); it is started by others or by hand."));
        }
        let needs_instance = name.is_template() && config.default_instance.is_none() && names.contains(&name);
        let mut targets = config.wanted_by.iter().chain(&config.required_by);
        if needs_instance && let Some(target) = targets.find(|target| !target.contains('@')) {
            let message = format!(
                "Failed to enable unit: {name} is a template, and {target} is not: name an instance."
            );
            return Err(WireError { kind: ErrorKind::BadName, message });
        }
        wanted.extend(links(dir(options, runtime), &name, &config, &path));
        seen.push(name);
    }
    if let Some((file, _)) = wanted.iter().find(|(link, _)| link.exists() && !link.is_symlink()) {
        return Err(exists_already(file));
    }
    changes.extend(make_links(&wanted)?);
    Ok(changes)
}

fn exists_already(file: &Path) -> WireError {
    WireError {
        kind: ErrorKind::Io,
        message: format!("Failed to enable unit: File {} already exists.", file.display()),
    }
}

fn make_links(links: &[(PathBuf, PathBuf)]) -> Result<Vec<String>, WireError> {
    let mut changes = Vec::new();
    for (link, target) in links {
        if fs::read_link(link).is_ok_and(|known| known == *target) {
            continue;
        }
        let what = format!("could not make link {}", link.display());
        if let Some(parent) = link.parent() {
            fs::create_dir_all(parent).map_err(failed(what.clone()))?;
        }
        let _ = fs::remove_file(link);
        symlink(target, link).map_err(failed(what))?;
        changes.push(format!("Created symlink {} \u{2192} {}.", link.display(), target.display()));
    }
    Ok(changes)
}

/// Removes all links to the units.
pub(crate) fn disable(
    options: &Options,
    names: &[UnitName],
    runtime: bool,
) -> Result<Vec<String>, WireError> {
    let mut all = names.to_vec();
    for name in names {
        if let Ok((config, _)) = install_of(options, name) {
            all.extend(config.also.iter().filter_map(|also| also.parse::<UnitName>().ok()));
        }
    }
    let mut changes = Vec::new();
    let base = dir(options, runtime);
    for entry in fs::read_dir(base).into_iter().flatten().flatten() {
        let path = entry.path();
        let file = entry.file_name().to_string_lossy().into_owned();
        if [".wants", ".requires", ".upholds"].iter().any(|suffix| file.ends_with(suffix)) {
            for name in &all {
                remove_link(&path.join(name.as_str()), &mut changes)?;
            }
            let _ = fs::remove_dir(&path);
        } else if path.is_symlink() {
            let target = fs::read_link(&path)
                .ok()
                .and_then(|target| target.file_name().map(std::ffi::OsStr::to_owned));
            let alias_of = |name: &UnitName| target.as_deref() == Some(std::ffi::OsStr::new(name.as_str()));
            if all.iter().any(|name| alias_of(name) && file != name.as_str()) {
                remove_link(&path, &mut changes)?;
            }
        }
    }
    Ok(changes)
}

fn remove_link(path: &Path, changes: &mut Vec<String>) -> Result<(), WireError> {
    if path.is_symlink() {
        fs::remove_file(path).map_err(failed(format!("could not remove {}", path.display())))?;
        changes.push(format!("Removed \"{}\".", path.display()));
    }
    Ok(())
}

/// Links the units to /dev/null.
pub(crate) fn mask(options: &Options, names: &[UnitName], runtime: bool) -> Result<Vec<String>, WireError> {
    let mut changes = Vec::new();
    for name in names {
        let link = dir(options, runtime).join(name.as_str());
        let what = format!("Failed to mask unit: File {}", link.display());
        if link.exists() && !link.is_symlink() {
            return Err(WireError { kind: ErrorKind::Io, message: format!("{what} already exists.") });
        }
        if let Some(parent) = link.parent() {
            fs::create_dir_all(parent).map_err(failed(what.clone()))?;
        }
        let _ = fs::remove_file(&link);
        symlink("/dev/null", &link).map_err(failed(what))?;
        changes.push(format!("Created symlink {} \u{2192} /dev/null.", link.display()));
    }
    Ok(changes)
}

/// Undoes [`mask`].
pub(crate) fn unmask(options: &Options, names: &[UnitName], runtime: bool) -> Result<Vec<String>, WireError> {
    let mut changes = Vec::new();
    for name in names {
        let link = dir(options, runtime).join(name.as_str());
        if fs::read_link(&link).is_ok_and(|target| target == Path::new("/dev/null")) {
            remove_link(&link, &mut changes)?;
        }
    }
    Ok(changes)
}

/// Returns the state of a unit file, such as `enabled` or `static`.
pub(crate) fn state(
    options: &Options,
    directories: &LinkDirectories,
    name: &UnitName,
    path: &Path,
    config: &InstallConfig,
) -> String {
    if path.starts_with(&options.transient_dir) && config.is_empty() {
        return "static".into();
    }
    for (base, word) in [(&options.persistent_dir, "enabled"), (&options.transient_dir, "enabled-runtime")] {
        let made = links(base, name, config, path).into_iter().any(|(link, _)| link.is_symlink());
        if made || directories.have_link(options, base, name) {
            return word.into();
        }
    }
    if config.wanted_by.is_empty() && config.required_by.is_empty() && config.alias.is_empty() {
        return if config.also.is_empty() { "static" } else { "indirect" }.into();
    }
    "disabled".into()
}

/// A lazy cache of the `.wants` and `.requires` directories. Finding these directories means scanning past every unit
/// file, so the result is shared between units.
#[derive(Debug, Default)]
pub(crate) struct LinkDirectories {
    paths: OnceCell<Vec<PathBuf>>,
}

impl LinkDirectories {
    fn have_link(&self, options: &Options, base: &Path, name: &UnitName) -> bool {
        let all = self.paths.get_or_init(|| {
            let bases = [&options.persistent_dir, &options.transient_dir];
            let entries = bases.into_iter().flat_map(fs::read_dir).flatten().flatten();
            let holds_links =
                |path: &PathBuf| path.extension().is_some_and(|end| end == "wants" || end == "requires");
            entries.map(|entry| entry.path()).filter(holds_links).collect()
        });
        all.iter().any(|dir| dir.parent() == Some(base) && dir.join(name.as_str()).is_symlink())
    }
}

/// Lists all unit files on disk.
pub(crate) fn list(options: &Options) -> Vec<UnitFileState> {
    list_with(options, &preset_rules(options))
}

fn list_with(options: &Options, rules: &[PresetRule]) -> Vec<UnitFileState> {
    let mut names: std::collections::BTreeSet<UnitName> = std::collections::BTreeSet::new();
    for base in &options.unit_dirs {
        let entries = fs::read_dir(base).into_iter().flatten().flatten();
        names.extend(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()));
    }
    let directories = LinkDirectories::default();
    let describe = |name: UnitName| {
        let state = match lookup::fragment(options, &name) {
            Fragment::Masked(path) if path.starts_with(&options.transient_dir) => "masked-runtime".into(),
            Fragment::Masked(_) => "masked".into(),
            Fragment::Alias(_) => "alias".into(),
            Fragment::File(_) => match install_of(options, &name) {
                Ok((config, path)) => state(options, &directories, &name, &path, &config),
                Err(_) => "bad".into(),
            },
            Fragment::Builtin(_) | Fragment::Missing => return None,
        };
        let preset = match preset(rules, &name) {
            Some(true) => "enabled",
            Some(false) => "disabled",
            None => "",
        };
        Some(UnitFileState { name: name.to_string(), state, preset: preset.into() })
    };
    names.into_iter().filter_map(describe).collect()
}

/// A line of a preset file.
#[derive(Debug)]
struct PresetRule {
    enable: bool,
    pattern: String,
    /// The instances to enable if the rule's pattern names a template. If the list is empty, the rule applies to all
    /// matching units.
    instances: Vec<String>,
}

impl PresetRule {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split_ascii_whitespace();
        let enable = match words.next()? {
            "enable" => true,
            "disable" => false,
            _ => return None,
        };
        Some(Self {
            enable,
            pattern: words.next()?.to_owned(),
            instances: words.map(str::to_owned).collect(),
        })
    }

    fn is_for(&self, name: &UnitName) -> bool {
        if self.instances.is_empty() {
            return unit_file::glob::matches(&self.pattern, name.as_str());
        }
        let own = |instance: &str| self.instances.iter().any(|known| known == instance);
        name.template().is_some_and(|template| template.as_str() == self.pattern)
            && name.instance().is_some_and(own)
    }

    /// Returns the instances that the rule names.
    fn named(&self) -> impl Iterator<Item = UnitName> {
        let template = self.pattern.parse::<UnitName>().ok().filter(UnitName::is_template);
        template
            .into_iter()
            .flat_map(|template| self.instances.iter().map(move |instance| template.instantiate(instance)))
    }
}

/// Reads the rules of all preset files, in order.
fn preset_rules(options: &Options) -> Vec<PresetRule> {
    let mut files: std::collections::BTreeMap<String, PathBuf> = std::collections::BTreeMap::new();
    for base in &options.preset_dirs {
        for entry in fs::read_dir(base).into_iter().flatten().flatten() {
            let file = entry.file_name().to_string_lossy().into_owned();
            if file.ends_with(".preset") {
                files.entry(file).or_insert_with(|| entry.path());
            }
        }
    }
    let mut rules = Vec::new();
    for path in files.values() {
        let text = text_input::read(path).unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), %error, "preset file ignored");
            String::new()
        });
        for (number, line) in text.lines().map(str::trim).enumerate() {
            if line.is_empty() || line.starts_with(['#', ';']) {
                continue;
            }
            match PresetRule::parse(line) {
                Some(rule) => rules.push(rule),
                None => tracing::warn!(path = %path.display(), line = number + 1, "preset line ignored"),
            }
        }
    }
    rules
}

/// Returns whether the presets enable the unit, or `None` if no rule matches.
fn preset(rules: &[PresetRule], name: &UnitName) -> Option<bool> {
    rules.iter().find(|rule| rule.is_for(name)).map(|rule| rule.enable)
}

/// Enables units according to the presets, as on a machine's first boot, and returns the changes. Skips units that
/// cannot be enabled.
pub fn apply_presets(options: &Options) -> Vec<String> {
    let rules = preset_rules(options);
    let files =
        list_with(options, &rules).into_iter().filter_map(|file| Some((file.name.parse().ok()?, file.state)));
    let mut units: std::collections::BTreeMap<UnitName, String> = files.collect();
    let directories = LinkDirectories::default();
    // Instances of templates usually have no unit files of their own, so their names are taken from the preset rules.
    for name in rules.iter().flat_map(PresetRule::named) {
        if let Ok((config, path)) = install_of(options, &name) {
            let state = state(options, &directories, &name, &path, &config);
            units.entry(name).or_insert(state);
        }
    }
    let mut changes = Vec::new();
    for (name, state) in units {
        let change = match (preset(&rules, &name), state.as_str()) {
            (Some(true), "disabled" | "indirect") => enable(options, &[name], false),
            (Some(false), "enabled") => disable(options, &[name], false),
            _ => continue,
        };
        changes.extend(change.unwrap_or_default());
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enable_disable_mask_and_presets() {
        let temp = tempfile::tempdir().expect("temp dir");
        let options = Options::below(temp.path());
        let units = temp.path().join("units");
        fs::create_dir_all(&units).expect("dir");
        fs::create_dir_all(temp.path().join("presets")).expect("dir");
        fs::write(
            units.join("a.service"),
            "[Service]\nExecStart=/bin/true\n[Install]\nWantedBy=multi-user.target\nAlias=b.service\n",
        )
        .expect("write");
        fs::write(units.join("s.service"), "[Service]\nExecStart=/bin/true\n").expect("write");
        let name: UnitName = "a.service".parse().expect("valid");
        let state_of =
            |wanted: &str| list(&options).into_iter().find(|file| file.name == wanted).map(|file| file.state);
        assert_eq!(state_of("a.service").as_deref(), Some("disabled"));
        assert_eq!(state_of("s.service").as_deref(), Some("static"));
        assert_eq!(enable(&options, std::slice::from_ref(&name), false).expect("links").len(), 2);
        assert!(units.join("multi-user.target.wants/a.service").is_symlink());
        assert_eq!(state_of("a.service").as_deref(), Some("enabled"));
        assert_eq!(state_of("b.service").as_deref(), Some("alias"));
        assert_eq!(disable(&options, std::slice::from_ref(&name), false).expect("links").len(), 2);
        assert_eq!(state_of("a.service").as_deref(), Some("disabled"));
        fs::write(temp.path().join("presets/20-x.preset"), "# c\nenable a.*\ndisable *\n").expect("write");
        assert_eq!(apply_presets(&options).len(), 2);
        assert_eq!(state_of("a.service").as_deref(), Some("enabled"));
        mask(&options, &["m.service".parse().expect("valid")], false).expect("mask");
        assert_eq!(state_of("m.service").as_deref(), Some("masked"));
        unmask(&options, &["m.service".parse().expect("valid")], false).expect("unmask");
        assert_eq!(state_of("m.service"), None);
    }

    /// Checks that preset lines, like the lines that Ignition writes, can name instances of a template. The expected
    /// result comes from `systemctl preset-all` in systemd 252.
    #[test]
    fn presets_name_instances() {
        let temp = tempfile::tempdir().expect("temp dir");
        let options = Options::below(temp.path());
        let write = |path: &str, text: &str| {
            let path = temp.path().join(path);
            fs::create_dir_all(path.parent().expect("has one")).expect("dir");
            fs::write(path, text).expect("write");
        };
        let text = "[Service]\nExecStart=/bin/true\n[Install]\nWantedBy=multi-user.target\n";
        write("units/foo@.service", text);
        // An instance with a file of its own.
        write("units/foo@3.service", text);
        write("units/bar@.service", text);
        write("presets/20-ignition.preset", "enable foo@.service 1 a-b 3\r\ndisable bar@.service 1\r\n");
        write("presets/90-all.preset", "disable *\n");
        apply_presets(&options);
        let wants = temp.path().join("units/multi-user.target.wants");
        let mut links: Vec<_> =
            fs::read_dir(&wants).expect("links").flatten().map(|e| e.file_name()).collect();
        links.sort();
        assert_eq!(links, ["foo@1.service", "foo@3.service", "foo@a-b.service"]);
        assert_eq!(
            fs::read_link(wants.join("foo@1.service")).expect("a link"),
            temp.path().join("units/foo@.service")
        );
        assert_eq!(apply_presets(&options), Vec::<String>::new(), "the second time nothing is left to do");
    }
}
