//! Configs and secrets. The swarm cannot change their data, so each is named by its content, and an edit creates a new
//! object and updates the services that use it.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::fields::{at, items, push, text};
use crate::project::Project;
use crate::service::Draft;
use crate::{CONTENT_LABEL, Deployment, Directory, Entry, FileKind, NAMESPACE_LABEL, Service, StoredFile};

const KINDS: [FileKind; 2] = [FileKind::Config, FileKind::Secret];
const SECRETS_DIRECTORY: &str = "/run/secrets/";
/// How much of a plain name is kept. With a hyphen and the digest, a name then has the 64 characters that are allowed.
const PLAIN_LENGTH: usize = 51;
const DIGEST_BYTES: usize = 6;

/// Translates a service's `configs` and `secrets`.
pub(crate) fn refer(project: &mut Project<'_>, draft: &mut Draft<'_>) {
    for kind in KINDS {
        let section = format!("{}s", kind.name());
        for reference in items(&draft.model[&section]) {
            let key = text(&reference["source"]);
            // Compose fills in the default target of a secret, which Docker's client leaves relative.
            let target = match text(&reference["target"]) {
                target if target.is_empty() => key.clone(),
                target if kind == FileKind::Secret && target == format!("{SECRETS_DIRECTORY}{key}") => {
                    key.clone()
                }
                target => target,
            };
            let Some((name, default_mode)) = define(project, draft, kind, &key, &target) else { continue };
            let mode = match &reference["mode"] {
                Value::Null => Some(default_mode.into()),
                Value::String(octal) => u64::from_str_radix(octal.trim_start_matches("0o"), 8).ok(),
                number => number.as_u64(),
            };
            let [uid, gid] = ["uid", "gid"].map(|id| reference[id].as_str().unwrap_or("0"));
            if mode.is_none() || uid.parse::<u32>().is_err() || gid.parse::<u32>().is_err() {
                let problem = format!("the mode or the owner of {key} is not a number");
                project.report.refuse(
                    &draft.path(&section),
                    problem,
                    "write them as in `mode: 0440` and `uid: \"33\"`",
                );
            }
            add_reference(
                draft,
                kind,
                &name,
                json!({ "Name": target, "UID": uid, "GID": gid, "Mode": mode }),
            );
        }
    }
}

/// Adds the object that a service refers to, and returns its name and its default mode. Returns `None` if there is no
/// such object, because of a problem or because the path travels as a [`Directory`].
fn define(
    project: &mut Project<'_>,
    draft: &Draft<'_>,
    kind: FileKind,
    key: &str,
    target: &str,
) -> Option<(String, u32)> {
    let section = format!("{}s", kind.name());
    let path = format!("{section}.{key}");
    let definition = &project.model[&section][key];
    let plain_name = project.name_of(key, definition);
    let mut mode = 0o444;
    let data = if definition["external"] == true {
        add(
            &mut project.deployment,
            StoredFile { kind, name: plain_name.clone(), plain_name: plain_name.clone(), spec: None },
        );
        return Some((plain_name, mode));
    } else if let Some(file) = definition["file"].as_str().map(Path::new) {
        let entry = project.files.entry(file);
        let is_large_config = kind == FileKind::Config
            && matches!(entry, Ok(Entry::File { size, .. }) if size > max_size(kind));
        if is_large_config || matches!(entry, Ok(Entry::Directory | Entry::File { size: 0, .. })) {
            let directory = Directory {
                path: file.to_owned(),
                service: draft.key.to_owned(),
                target: absolute(kind, target),
            };
            project.deployment.directories.push(directory);
            project
                .report
                .note(&path, "no config or secret can hold it, so it travels unencrypted, with its own mode");
            return None;
        }
        if matches!(entry, Ok(Entry::File { mode, .. }) if mode & 0o100 != 0) {
            mode = 0o555;
        }
        read(project, file, &path)?
    } else if let Some(variable) = definition["environment"].as_str() {
        let Some(value) = project.files.variable(variable) else {
            project.report.refuse(
                &path,
                format!("the variable {variable} is not set"),
                "export it, or add it to .env",
            );
            return None;
        };
        value.into_bytes()
    } else {
        text(&definition["content"]).into_bytes()
    };
    if data.is_empty() {
        let problem = format!("a {} cannot be empty", kind.name());
        project.report.refuse(&path, problem, "give it a value, or name an empty file in `file`");
    } else if data.len() as u64 > max_size(kind) {
        let problem = format!("a {} must be smaller than {} KiB", kind.name(), (max_size(kind) + 1) >> 10);
        project.report.refuse(&path, problem, "mount the file read-only in `volumes`");
    }
    if plain_name != project.scoped(key) {
        project.report.note(&format!("{path}.name"), "the name gets a digest of the content at its end");
    }
    let mut spec = json!({ "Data": BASE64_STANDARD.encode(data), "Labels": definition["labels"] });
    if let Some(driver) = definition["template_driver"].as_str() {
        if driver != "golang" {
            project.report.refuse(
                &format!("{path}.template_driver"),
                format!("there is no driver {driver}"),
                "use golang",
            );
        }
        spec["Templating"]["Name"] = driver.into();
    }
    Some((store(&mut project.deployment, kind, &plain_name, spec), mode))
}

/// The most data that the swarm stores in one object.
pub(crate) fn max_size(kind: FileKind) -> u64 {
    match kind {
        FileKind::Config => (1000 << 10) - 1,
        FileKind::Secret => (500 << 10) - 1,
    }
}

/// The path in the container of a reference's target.
pub(crate) fn absolute(kind: FileKind, target: &str) -> String {
    match kind {
        _ if target.starts_with('/') => target.to_owned(),
        FileKind::Config => format!("/{target}"),
        FileKind::Secret => format!("{SECRETS_DIRECTORY}{target}"),
    }
}

/// Reads a small file of the workstation, or reports why that is impossible.
pub(crate) fn read(project: &mut Project<'_>, file: &Path, path: &str) -> Option<Vec<u8>> {
    let data = project.files.entry(file).and_then(|entry| match entry {
        Entry::File { size, .. } if size <= max_size(FileKind::Config) => project.files.read(file),
        Entry::File { .. } => Err("it is too large".to_owned()),
        Entry::Missing => Err("it does not exist".to_owned()),
        Entry::Directory | Entry::Other => Err("it is not a regular file".to_owned()),
    });
    if let Err(reason) = &data {
        let problem = format!("{} cannot be read: {reason}", file.display());
        project.report.refuse(path, problem, "create the file, or correct its path or its permissions");
    }
    data.ok()
}

/// Adds an object with the data and the labels in `spec`, and returns its name.
pub(crate) fn store(
    deployment: &mut Deployment,
    kind: FileKind,
    plain_name: &str,
    mut spec: Value,
) -> String {
    spec["Labels"][NAMESPACE_LABEL] = deployment.name.as_str().into();
    spec["Labels"][CONTENT_LABEL] = plain_name.into();
    let name = name_by_content(plain_name, &spec, &[]);
    spec["Name"] = name.as_str().into();
    add(
        deployment,
        StoredFile { kind, name: name.clone(), plain_name: plain_name.to_owned(), spec: Some(spec) },
    );
    name
}

pub(crate) fn add(deployment: &mut Deployment, file: StoredFile) {
    if !deployment.files.iter().any(|known| known.kind == file.kind && known.name == file.name) {
        deployment.files.push(file);
    }
}

fn name_by_content(plain_name: &str, spec: &Value, salt: &[u8]) -> String {
    let mut content = json!([spec["Labels"], spec["Templating"], spec["Data"]]);
    content.sort_all_objects();
    let digest = Sha256::new().chain_update(salt).chain_update(content.to_string()).finalize();
    let valid = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '-' };
    let start: String = plain_name.chars().map(valid).take(PLAIN_LENGTH).collect();
    format!("{start}-{}", hex::encode(&digest[..DIGEST_BYTES]))
}

/// Gives a service a config or secret. `file` has its target, owner and mode.
pub(crate) fn add_reference(draft: &mut Draft<'_>, kind: FileKind, name: &str, file: Value) {
    let [list, name_field, id_field] = kind.fields();
    let list = format!("C.{list}");
    push(&mut draft.spec, &list, json!({ "File": file, name_field: name, id_field: name }));
    if let Some(references) = draft.at(&list).as_array_mut() {
        references.sort_by_key(|reference| text(&reference[name_field]));
    }
}

/// Returns a spec's references to objects of one kind.
pub(crate) fn references(spec: &mut Value, kind: FileKind) -> impl Iterator<Item = &mut Value> {
    at(spec, "C").get_mut(kind.fields()[0]).and_then(Value::as_array_mut).into_iter().flatten()
}

impl Deployment {
    /// Mixes `salt` into the digests in the secrets' names, so that a user who may list secrets but does not know the
    /// salt cannot test guesses of their values. The salt must be the same in each deployment of the stack.
    pub fn salt_secret_names(&mut self, salt: &[u8]) {
        for index in 0..self.files.len() {
            let file = &self.files[index];
            let Some(spec) = &file.spec else { continue };
            if file.kind == FileKind::Secret && file.name != file.plain_name {
                self.rename_file(index, name_by_content(&file.plain_name, spec, salt));
            }
        }
    }

    /// Makes the services use the object that `docker stack deploy` has created under `plain_name`, which spares them a
    /// restart. The caller must know that the object has the wanted data.
    pub fn keep_plain_name(&mut self, kind: FileKind, plain_name: &str) {
        if let Some(index) =
            self.files.iter().position(|file| file.kind == kind && file.plain_name == plain_name)
        {
            self.rename_file(index, plain_name.to_owned());
        }
    }

    fn rename_file(&mut self, index: usize, name: String) {
        let file = &mut self.files[index];
        let former = std::mem::replace(&mut file.name, name);
        if let Some(spec) = &mut file.spec {
            spec["Name"] = file.name.as_str().into();
        }
        for service in &mut self.services {
            rename_references(&mut service.spec, file.kind, &former, &file.name);
        }
    }
}

pub(crate) fn rename_references(spec: &mut Value, kind: FileKind, from: &str, to: &str) {
    let [list, name_field, id_field] = kind.fields();
    for reference in references(spec, kind).filter(|reference| reference[name_field] == from) {
        reference[name_field] = to.into();
        reference[id_field] = to.into();
    }
    if let Some(references) = at(spec, "C").get_mut(list).and_then(Value::as_array_mut) {
        references.sort_by_key(|reference| text(&reference[name_field]));
    }
}

impl Service {
    /// Puts the ids of the configs and secrets into the spec.
    ///
    /// # Errors
    /// Names the first object whose id `id_of` does not know.
    pub fn set_file_ids(&mut self, id_of: &dyn Fn(FileKind, &str) -> Option<String>) -> Result<(), String> {
        for kind in KINDS {
            let [_, name_field, id_field] = kind.fields();
            for reference in references(&mut self.spec, kind) {
                let name = text(&reference[name_field]);
                let id =
                    id_of(kind, &name).ok_or_else(|| format!("the {} {name} does not exist", kind.name()))?;
                reference[id_field] = id.into();
            }
        }
        Ok(())
    }
}
