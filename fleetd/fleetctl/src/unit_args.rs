//! Resolves command-line arguments to unit names, files and templates.

use std::path::{Path, PathBuf};

use fleet_api::Unit;
use fleet_unit::{NameError, Placement, TargetState, UnitName, UnitOptions};

use crate::client::Client;
use crate::error::CliError;

/// Returns the unit name for an argument: its last path component, with `.service` added if it has no type.
pub(crate) fn unit_name(arg: &str) -> Result<UnitName, CliError> {
    let file = with_type(arg);
    let base = file.file_name().map_or_else(|| arg.to_owned(), |name| name.to_string_lossy().into_owned());
    base.parse().map_err(|error| CliError::Usage(format!("{arg}: {error}")))
}

/// Returns the file path for an argument: `dir/web` becomes `dir/web.service`.
fn with_type(arg: &str) -> PathBuf {
    let base = Path::new(arg).file_name().map(|name| name.to_string_lossy().into_owned());
    match base.unwrap_or_default().parse::<UnitName>() {
        Err(NameError::NoType | NameError::UnknownType(_) | NameError::EndsInDot) => {
            PathBuf::from(format!("{arg}.service"))
        }
        Ok(_) | Err(_) => PathBuf::from(arg),
    }
}

/// Reads and checks a unit file.
pub(crate) fn read_unit(path: &Path, name: &UnitName) -> Result<UnitOptions, CliError> {
    Ok(read_with_warnings(path, name)?.0)
}

/// Reads and checks a unit file for submission, and prints its warnings to standard error.
fn read_new_unit(path: &Path, name: &UnitName) -> Result<UnitOptions, CliError> {
    let (options, warnings) = read_with_warnings(path, name)?;
    warnings.iter().for_each(|warning| eprintln!("WARNING: {}: {warning}", path.display()));
    Ok(options)
}

/// Reads and checks a unit file, and returns it with its warnings.
pub(crate) fn read_with_warnings(
    path: &Path,
    name: &UnitName,
) -> Result<(UnitOptions, Vec<String>), CliError> {
    let shown = path.display().to_string();
    let text = text_input::read(path)
        .map_err(|error| CliError::Read { path: shown.clone(), reason: error.to_string() })?;
    let refused = |reason: String| CliError::UnitFile { path: shown.clone(), reason };
    let options = UnitOptions::parse(&text).map_err(|error| refused(error.to_string()))?;
    if options.0.is_empty() {
        return Err(refused("the unit file is empty".into()));
    }
    Placement::of(name, &options).map_err(|error| refused(error.to_string()))?;
    Ok((options, fleet_unit::lint(name, &text)))
}

/// Reads the unit file that an argument refers to. Returns `None` if the file does not exist.
pub(crate) fn file_content(arg: &str, name: &UnitName) -> Result<Option<UnitOptions>, CliError> {
    let file = with_type(arg);
    if file.exists() { read_new_unit(&file, name).map(Some) } else { Ok(None) }
}

/// Replaces the file name in the argument `arg` with the unit name `name`, so that a hint keeps the directory that the
/// user typed. For example, `units/web@1` and `web@.service` give `units/web@.service`.
pub(crate) fn beside(arg: &str, name: &str) -> String {
    Path::new(arg).with_file_name(name).display().to_string()
}

/// Returns whether an instance has its own file beside the template's file. A link to the template does not count.
pub(crate) fn has_own_file(instance: &str, template: &str) -> bool {
    let template = with_type(template);
    let Ok(own) = template.with_file_name(instance).canonicalize() else { return false };
    match std::fs::read(&template) {
        Ok(text) => std::fs::read(own).ok() != Some(text),
        Err(_) => own.file_name() != template.file_name(),
    }
}

/// Resolves an argument to a unit, and submits the unit if the cluster lacks it. The search order is the stored unit,
/// its file, the stored template, and the template's file.
///
/// `replace`, if given, lists the target states in which a stored unit may be replaced by a file that differs from it.
/// If the file differs and the unit is in another state, the unit stays unchanged and the result is `None`.
pub(crate) async fn submitted(
    client: &Client,
    arg: &str,
    replace: Option<&[TargetState]>,
) -> Result<Option<Unit>, CliError> {
    let name = unit_name(arg)?;
    let file = with_type(arg);
    if let Some(unit) = client.unit(name.as_str()).await? {
        return keep_or_replace(client, &file, &name, unit, replace).await;
    }
    let options = content(client, &file, &name).await?;
    let unit = Unit {
        name: name.to_string(),
        desired_state: TargetState::Inactive.to_string(),
        options: options.0,
        ..Unit::default()
    };
    client.put_unit(&unit).await?;
    say!("Unit {name} inactive");
    Ok(Some(unit))
}

async fn keep_or_replace(
    client: &Client,
    file: &Path,
    name: &UnitName,
    unit: Unit,
    replace: Option<&[TargetState]>,
) -> Result<Option<Unit>, CliError> {
    let local = local_content(file, name)?;
    let differs = local.as_ref().is_some_and(|(local, _)| !local.same_as(&UnitOptions(unit.options.clone())));
    match (local, replace) {
        (None, Some(_)) => Err(CliError::Usage(match name.template() {
            Some(template) => {
                format!("neither {} nor {template} is a file: nothing to replace with", file.display())
            }
            None => format!("{} is not a file: nothing to replace with", file.display()),
        })),
        (Some((options, _)), Some(allowed)) if differs => {
            let state = unit.desired_state.parse().unwrap_or(TargetState::Inactive);
            if !allowed.contains(&state) {
                eprintln!(
                    "Warning: can not replace Unit({name}) in state '{state}', use the appropriate command"
                );
                return Ok(None);
            }
            let new = Unit { options: options.0, ..unit };
            client
                .put_unit(&Unit { current_state: String::new(), machine_id: String::new(), ..new.clone() })
                .await?;
            say!("Unit {name} replaced");
            Ok(Some(new))
        }
        (Some(_), Some(_)) => {
            say!("Found same Unit({name}) in Registry, nothing to do");
            Ok(Some(unit))
        }
        (Some((_, kind)), None) if differs => {
            eprintln!(
                "WARNING: Unit {name} in registry differs from local {kind} {}. Add --replace to override.",
                file.display()
            );
            Ok(Some(unit))
        }
        (_, None) => Ok(Some(unit)),
    }
}

/// Reads the local file of an existing unit, for comparison with the stored content. If the unit has no file of its
/// own, reads its template's file. Returns the options and the kind of file, for use in messages, or `None` if neither
/// file exists.
fn local_content(file: &Path, name: &UnitName) -> Result<Option<(UnitOptions, &'static str)>, CliError> {
    if file.exists() {
        return Ok(Some((read_unit(file, name)?, "unit file")));
    }
    let template = name.template().map(|template| file.with_file_name(template.as_str()));
    match template.filter(|template| template.exists()) {
        Some(template) => Ok(Some((read_unit(&template, name)?, "template unit file"))),
        None => Ok(None),
    }
}

/// Finds the content for a unit that does not exist yet.
async fn content(client: &Client, file: &Path, name: &UnitName) -> Result<UnitOptions, CliError> {
    if file.exists() {
        return read_new_unit(file, name);
    }
    let Some(template) = name.template() else {
        return Err(CliError::Usage(format!("unable to find Unit({name}) in Registry or on filesystem")));
    };
    let beside = file.with_file_name(template.as_str());
    if let Some(unit) = client.unit(template.as_str()).await? {
        let options = UnitOptions(unit.options);
        if beside.exists() && !read_unit(&beside, name)?.same_as(&options) {
            eprintln!(
                "WARNING: Unit {template} in registry differs from local template unit file {}. \
                 Add --replace to override.",
                file.display()
            );
        }
        return Ok(options);
    }
    if beside.exists() {
        return read_new_unit(&beside, name);
    }
    let message =
        format!("unable to find Unit({name}) or template Unit({template}) in Registry or on filesystem");
    Err(CliError::Usage(message))
}

/// Returns whether a unit is global.
pub(crate) fn is_global(unit: &Unit) -> bool {
    let Ok(name) = unit.name.parse::<UnitName>() else { return false };
    Placement::of(&name, &UnitOptions(unit.options.clone())).is_ok_and(|placement| placement.global)
}
