//! The outline of a translation, and the state that its steps share.

use serde_json::Value;

use crate::fields::{entries, text};
use crate::{Deployment, Files, Note, Options, Problem, keys, networks, order, paths, ports, service};

/// Translates the output of `docker compose config --format json`.
///
/// # Errors
/// Returns every reason why the project cannot run in a cluster.
pub fn translate(model: &Value, files: &dyn Files, options: &Options) -> Result<Deployment, Vec<Problem>> {
    let model = &unescape(model);
    let mut report = Report::default();
    let name = text(&model["name"]);
    if name.is_empty() {
        report.refuse("name", "the project has no name", "give it one with --project-name");
    }
    if entries(&model["services"]).is_empty() {
        report.refuse("services", "the project has no service", "add one, or select one with --profile");
    }
    keys::check(model, &mut report);
    let deployment = Deployment { name, ..Deployment::default() };
    let mut project = Project { model, files, options, deployment, report };
    let mounts = paths::Mounts::of(&mut project);
    for (key, _) in entries(&model["services"]) {
        let service = service::translate(&mut project, key, &mounts);
        project.deployment.services.push(service);
    }
    crate::companions::label(&mut project.deployment.services);
    networks::check_fixed_addresses(&mut project);
    ports::check_conflicts(&mut project);
    order::sort(&mut project.deployment.services, &mut project.report);
    if !project.report.problems.is_empty() {
        return Err(project.report.problems);
    }
    Ok(Deployment { notes: project.report.notes, ..project.deployment })
}

pub(crate) struct Project<'a> {
    pub(crate) model: &'a Value,
    pub(crate) files: &'a dyn Files,
    pub(crate) options: &'a Options,
    pub(crate) deployment: Deployment,
    pub(crate) report: Report,
}

impl Project<'_> {
    /// The name of one of the stack's objects.
    pub(crate) fn scoped(&self, key: &str) -> String {
        format!("{}_{key}", self.deployment.name)
    }

    /// The name of a network, volume, config or secret, given its top-level `definition`.
    pub(crate) fn name_of(&self, key: &str, definition: &Value) -> String {
        match definition["name"].as_str() {
            Some(name) => name.to_owned(),
            None if definition["external"] == true => key.to_owned(),
            None => self.scoped(key),
        }
    }
}

#[derive(Default)]
pub(crate) struct Report {
    notes: Vec<Note>,
    problems: Vec<Problem>,
}

impl Report {
    /// Adds a note. Places with the same text share one note, which keeps the plan short.
    pub(crate) fn note(&mut self, path: &str, text: impl Into<String>) {
        let text = text.into();
        match self.notes.iter_mut().find(|note| note.text == text) {
            Some(note) if note.path.split(", ").any(|known| known == path) => {}
            Some(note) => note.path = format!("{}, {path}", note.path),
            None => self.notes.push(Note { path: path.to_owned(), text }),
        }
    }

    pub(crate) fn refuse(&mut self, path: &str, text: impl Into<String>, hint: impl Into<String>) {
        let problem = Problem { path: path.to_owned(), text: text.into(), hint: hint.into() };
        if !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }
}

/// Undoes the doubling of each `$`, with which Compose makes its output a valid input.
pub(crate) fn unescape(value: &Value) -> Value {
    match value {
        Value::String(text) => text.replace("$$", "$").into(),
        Value::Array(items) => items.iter().map(unescape).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(key, value)| (key.replace("$$", "$"), unescape(value))).collect()
        }
        other => other.clone(),
    }
}
