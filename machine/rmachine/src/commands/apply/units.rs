//! The units of a cluster's file. They are compared through fleet's API, and changed by `rmachine fleetctl`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Stdio;

use apply_core::{Kind, Object, file};
use fleet_unit::{Placement, TargetState, UnitName, UnitOptions};
use machine_cluster::kv::{Kv, eventually};
use machine_control::failure::Failure;
use machine_control::tasks::runtime;

use super::input::Input;
use super::observe::ANSWER_TIMEOUT;
use super::{Run, host};
use crate::commands::tools;
use crate::manager::deadline;

pub(super) struct Unit {
    name: UnitName,
    path: String,
    options: UnitOptions,
    state: TargetState,
}

impl Unit {
    fn read(entry: &file::Unit) -> Result<Self, String> {
        let path = Path::new(&entry.path);
        let file_name = path.file_name().unwrap_or_default().to_string_lossy();
        let name: UnitName = file_name.parse().map_err(|error| format!("`{file_name}`: {error}"))?;
        let source = match name.template() {
            Some(template) if !path.exists() => path.with_file_name(template.as_str()),
            _ => path.to_owned(),
        };
        let shown = source.display();
        let options =
            UnitOptions::parse(&host::read_text(&source)?).map_err(|error| format!("{shown}: {error}"))?;
        if options.0.is_empty() {
            return Err(format!("{shown} is empty"));
        }
        Placement::of(&name, &options).map_err(|error| format!("{shown}: {error}"))?;
        let state = match (name.is_template(), entry.is_launched) {
            (true, false) => return Err(format!("{name} is a template, which cannot be loaded")),
            (true, true) => TargetState::Inactive,
            (false, false) => TargetState::Loaded,
            (false, true) => TargetState::Launched,
        };
        Ok(Self { name, path: entry.path.clone(), options, state })
    }

    pub(super) fn object(&self) -> Object {
        Object::new(Kind::Unit, self.name.as_str(), self.state.as_str())
    }
}

/// Reads the file's units. Templates come first, and launched units last.
pub(super) fn read(input: &Input) -> Result<Vec<Unit>, Failure> {
    let mut units: Vec<Unit> = Vec::new();
    for entry in input.file.units.iter().flatten() {
        let failed = |problem| input.at(&entry.at, Failure::new(problem));
        let unit = Unit::read(entry).map_err(failed)?;
        if units.iter().any(|other| other.name == unit.name) {
            return Err(failed(format!("{} is listed twice", unit.name)));
        }
        units.push(unit);
    }
    units.sort_by_key(|unit| (!unit.name.is_template(), unit.state == TargetState::Launched));
    Ok(units)
}

/// Returns the content and the target state of each unit of the cluster.
pub(super) fn stored(kv: &Kv) -> Result<BTreeMap<UnitName, (UnitOptions, TargetState)>, Failure> {
    let read = |unit: &serde_json::Value| {
        let options = serde_json::from_value(unit["options"].clone()).ok()?;
        Some((unit["name"].as_str()?.parse().ok()?, (options, unit["desiredState"].as_str()?.parse().ok()?)))
    };
    let units: Option<_> = kv.fleet("/units")?["units"].as_array().into_iter().flatten().map(read).collect();
    units.ok_or_else(|| Failure::new("the fleet lists a unit that cannot be read"))
}

/// Returns the cluster's units. If the cluster file lists a template, any instances that the file does not list are
/// left out, because they belong to `fleetctl scale` or to an autoscaler.
pub(super) fn observe(run: &Run<'_>, kv: &Kv) -> Result<Vec<Object>, Failure> {
    let mut objects = Vec::new();
    for (name, (options, state)) in stored(kv)? {
        let listed = find(run, name.as_str());
        if listed.is_none() && name.template().is_some_and(|template| find(run, template.as_str()).is_some())
        {
            continue;
        }
        let is_current = listed.is_some_and(|unit| !needs_update(kv, unit, &options));
        objects.push(Object::new(Kind::Unit, name.as_str(), if is_current { state.as_str() } else { "" }));
    }
    Ok(objects)
}

/// Returns a message for each launched unit of the file that has failed.
pub(super) fn failures(run: &Run<'_>, kv: &Kv) -> Result<Vec<String>, Failure> {
    let answer = kv.fleet("/state")?;
    let has_failed = |unit: &&Unit| {
        let mut states = answer["states"].as_array().into_iter().flatten();
        states.any(|it| it["name"] == unit.name.as_str() && it["systemdActiveState"] == "failed")
    };
    let launched = run.input.units.iter().filter(|unit| unit.state == TargetState::Launched);
    let sentence =
        |Unit { name, .. }: &Unit| format!("unit {name} has failed: see `rmachine fleetctl journal {name}`");
    Ok(launched.filter(has_failed).map(sentence).collect())
}

pub(super) fn store(run: &Run<'_>, name: &str) -> Result<(), Failure> {
    let unit = find(run, name).expect("only the file's units are stored");
    let kv = Kv::of(run.context, run.cluster)?;
    let present = eventually(run.context, ANSWER_TIMEOUT, || stored(&kv))?;
    let is_instance = unit.name.template().is_some();
    if !is_instance && present.get(&unit.name).is_some_and(|(options, _)| needs_update(&kv, unit, options)) {
        fleetctl(run, &["update", &unit.path])?;
    }
    if unit.name.is_template() {
        return fleetctl(run, &["submit", &unit.path]);
    }
    // Load all new units first, because this unit may require, or share a machine with, a unit that comes later in the
    // plan.
    let new = run.input.units.iter().filter(|other| !present.contains_key(&other.name));
    let mut paths: Vec<&str> = new.map(|other| other.path.as_str()).collect();
    let is_loaded = unit.state == TargetState::Loaded;
    if is_loaded && present.contains_key(&unit.name) {
        // `load --replace` refuses a launched unit.
        paths.push(&unit.path);
    }
    if !paths.is_empty() {
        fleetctl(run, &[&["load", "--no-block"], &paths[..]].concat())?;
    }
    fleetctl(run, &[if is_loaded { "load" } else { "start" }, "--replace", &unit.path])
}

pub(super) fn fleetctl(run: &Run<'_>, words: &[&str]) -> Result<(), Failure> {
    let mut command =
        tokio::process::Command::from(tools::for_cluster(run.context, "fleetctl", run.cluster)?);
    command.args(words).stdin(Stdio::null()).kill_on_drop(true);
    let shown = format!("`fleetctl {}`", words[0]);
    runtime()?.block_on(async {
        tokio::select! {
            status = command.status() => match status {
                Ok(status) if status.success() => Ok(()),
                Ok(_) => Err(Failure::new(format!("{shown} failed for the reason above"))),
                Err(error) => Err(Failure::because("could not start fleetctl", &error)),
            },
            failure = deadline(run.context, &shown, run.timeout) => Err(failure),
        }
    })
}

/// Returns whether a unit needs an update. It does if its content differs from the stored content, or if its rollout is
/// unfinished or has failed. Comparing the content is not enough, because a rollout stores the new content before it
/// updates anything.
fn needs_update(kv: &Kv, unit: &Unit, stored: &UnitOptions) -> bool {
    if !unit.options.same_as(stored) {
        return true;
    }
    // Most units have never had a rollout.
    let Ok(rollout) = kv.fleet(&format!("/rollouts/{}", unit.name)) else { return false };
    rollout["hash"] == unit.options.hash() && (rollout["running"] == true || rollout["failure"].is_string())
}

fn find<'a>(run: &Run<'a>, name: &str) -> Option<&'a Unit> {
    run.input.units.iter().find(|unit| unit.name.as_str() == name)
}
