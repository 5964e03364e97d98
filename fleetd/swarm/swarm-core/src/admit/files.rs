//! Secrets and configs, and the references of services to them.

use std::collections::BTreeMap;

use swarm_api::{ApiError, FileTarget, Secret, SecretSpec, TaskSpec};

use super::{Result, is_name, require};
use crate::{FileKind, State};

/// A container's use of a secret or config.
#[derive(Clone, Copy, Debug)]
pub struct Reference<'a> {
    pub kind: FileKind,
    pub id: &'a str,
    pub name: &'a str,
    pub file: Option<&'a FileTarget>,
}

impl Reference<'_> {
    /// The absolute path in the container.
    pub(crate) fn path(&self) -> Option<String> {
        let name = &self.file?.name;
        Some(match self.kind {
            _ if name.starts_with('/') => name.clone(),
            FileKind::Secret => format!("/run/secrets/{name}"),
            FileKind::Config => format!("/{name}"),
        })
    }
}

/// Returns a task spec's references to secrets, followed by its references to configs.
pub fn references(spec: &TaskSpec) -> impl Iterator<Item = Reference<'_>> {
    spec.container_spec.iter().flat_map(|container| {
        let secrets =
            container.secrets.iter().map(|it| (FileKind::Secret, &it.secret_id, &it.secret_name, &it.file));
        let configs =
            container.configs.iter().map(|it| (FileKind::Config, &it.config_id, &it.config_name, &it.file));
        secrets.chain(configs).map(|(kind, id, name, file)| Reference { kind, id, name, file: file.as_ref() })
    })
}

/// Checks a new secret or config whose content has `size` bytes.
pub fn check_new(state: &State, kind: FileKind, spec: &SecretSpec, size: usize) -> Result<()> {
    let noun = kind.name();
    let name = &spec.name;
    require(!name.is_empty(), "name must be provided")?;
    require(
        name.len() <= 64 && is_name(name, "-_."),
        "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]",
    )?;
    if let Some(driver) = spec.driver.as_ref().filter(|driver| !driver.name.is_empty()) {
        return Err(ApiError::unsupported(format!(
            "{noun} driver {}: plugins are not supported",
            driver.name
        )));
    }
    if let Some(driver) = &spec.templating {
        require(
            ["", "golang"].contains(&driver.name.as_str()),
            format_args!("unrecognized template type {:?}: use golang", driver.name),
        )?;
    }
    let limit = if kind == FileKind::Secret { 500 << 10 } else { 1000 << 10 };
    require(
        (1..limit).contains(&size),
        format_args!("{noun} data must be larger than 0 and less than {limit} bytes"),
    )?;
    if state.files(kind).values().any(|other| other.spec.name.eq_ignore_ascii_case(name)) {
        return Err(ApiError::exists(format!("{noun} {name} already exists")));
    }
    Ok(())
}

/// Checks that no service uses a secret or config. Tasks that are still stopping do not count as users, because `docker
/// stack rm` removes secrets and configs right after the services.
pub fn check_unused(state: &State, kind: FileKind, file: &Secret) -> Result<()> {
    let users = state
        .services
        .values()
        .filter(|service| references(&service.spec.task_template).any(|it| it.id == file.id));
    let mut users: Vec<_> = users.map(|service| service.spec.name.as_str()).collect();
    users.sort_unstable();
    let noun = kind.name();
    let name = &file.spec.name;
    require(
        users.is_empty(),
        format_args!(
            "{noun} '{name}' is in use by the following service{}: {}",
            plural(&users),
            users.join(", ")
        ),
    )
}

pub(super) fn check_references(state: &State, spec: &TaskSpec) -> Result<()> {
    let mut targets = BTreeMap::new();
    for reference in references(spec) {
        let noun = reference.kind.name();
        let name = reference.name;
        require(!reference.id.is_empty() && !name.is_empty(), format_args!("malformed {noun} reference"))?;
        let file = reference
            .file
            .ok_or_else(|| ApiError::invalid(format!("malformed {noun} reference, no target provided")))?;
        require(
            !file.name.is_empty(),
            format_args!("malformed file {noun} reference, invalid target file name provided"),
        )?;
        for owner in [&file.uid, &file.gid] {
            require(
                owner.is_empty() || owner.parse::<u32>().is_ok(),
                format_args!("{noun} {name}: uid and gid must be numbers, not {owner:?}"),
            )?;
        }
        if let Some(first) = targets.insert(reference.path(), name) {
            return Err(ApiError::invalid(format!(
                "{noun} references '{first}' and '{name}' have a conflicting target: '{}'",
                file.name
            )));
        }
    }
    for kind in [FileKind::Secret, FileKind::Config] {
        let is_missing = |it: &Reference<'_>| {
            it.kind == kind && state.files(kind).get(it.id).is_none_or(|file| file.spec.name != it.name)
        };
        let missing: Vec<_> = references(spec).filter(is_missing).map(|reference| reference.name).collect();
        require(
            missing.is_empty(),
            format_args!("{}{} not found: {}", kind.name(), plural(&missing), missing.join(", ")),
        )?;
    }
    Ok(())
}

fn plural(names: &[&str]) -> &'static str {
    if names.len() == 1 { "" } else { "s" }
}
