//! Serves the `/secrets` and `/configs` routes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use swarm_api::{ApiError, Secret, SecretSpec};
use swarm_core::admit::{check_version, files, find};
use swarm_core::{Change, FileKind};

use super::{Call, Response, created, empty, ok};
use crate::{Control, Result, new_id, now};

pub(super) async fn list(control: &Control, call: &Call, kind: FileKind) -> Result<Response> {
    let filters = call.filters(&["id", "name", "names", "label"])?;
    let matches = |file: &&Secret| {
        filters.identity(&file.id, &file.spec.name, &file.spec.labels)
            && filters.exact("names", &file.spec.name)
    };
    let files: Vec<_> =
        control.read(|state| Ok(state.files(kind).values().filter(matches).cloned().collect())).await?;
    let mut shown = Vec::new();
    for file in files {
        shown.extend(reveal_config(control, kind, file).await?);
    }
    ok(&shown)
}

pub(super) async fn inspect(control: &Control, kind: FileKind, term: &str) -> Result<Response> {
    let file = control.read(|state| find::file(state, kind, term).cloned()).await?;
    ok(&reveal_config(control, kind, file).await?.ok_or_else(|| ApiError::not_found(kind.name(), term))?)
}

pub(super) async fn create(control: &Control, call: &Call, kind: FileKind) -> Result<Response> {
    let id = new_id();
    let now = now();
    let (spec, content) = spec_and_content(call)?;
    let file = Secret { id: id.clone(), created_at: now, updated_at: now, spec, ..Secret::default() };
    control.read(|state| files::check_new(state, kind, &file.spec, content.len())).await?;
    control.host.reload_keys().await?;
    control
        .write(&mut |state| {
            files::check_new(state, kind, &file.spec, content.len())?;
            let sealed = control.host.seal(&id, &content)?;
            Ok(vec![
                Change::File(kind, id.clone(), Some(file.clone())),
                Change::Content(id.clone(), Some(sealed)),
            ])
        })
        .await?;
    created(&id)
}

pub(super) async fn update(control: &Control, call: &Call, kind: FileKind, term: &str) -> Result<Response> {
    let (spec, content) = spec_and_content(call)?;
    let version = call.version(kind.name())?;
    let old = control.read(|state| find::file(state, kind, term).cloned()).await?;
    if spec.name != old.spec.name || !content.is_empty() && control.content(&old.id).await? != Some(content) {
        return Err(ApiError::invalid("only updates to Labels are allowed"));
    }
    let new = Secret { updated_at: now(), spec: SecretSpec { labels: spec.labels, ..old.spec }, ..old };
    control
        .write(&mut |state| {
            check_version(&find::file(state, kind, &new.id)?.version, version)?;
            Ok(vec![Change::File(kind, new.id.clone(), Some(new.clone()))])
        })
        .await?;
    Ok(empty(StatusCode::OK))
}

pub(super) async fn remove(control: &Control, kind: FileKind, term: &str) -> Result<Response> {
    control
        .write(&mut |state| {
            let file = find::file(state, kind, term)?;
            files::check_unused(state, kind, file)?;
            Ok(vec![Change::File(kind, file.id.clone(), None), Change::Content(file.id.clone(), None)])
        })
        .await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

/// Parses the body into a spec and its decoded content. The content is removed from the spec, because the spec is
/// stored unencrypted.
fn spec_and_content(call: &Call) -> Result<(SecretSpec, Vec<u8>)> {
    let mut spec: SecretSpec = call.body()?;
    let content = STANDARD.decode(std::mem::take(&mut spec.data).replace(['\r', '\n'], ""));
    Ok((spec, content.map_err(|_| ApiError::bad_request("illegal base64 data in the field Data"))?))
}

/// Adds a config's content to its record. Returns `None` if the config has been removed in the meantime.
async fn reveal_config(control: &Control, kind: FileKind, mut file: Secret) -> Result<Option<Secret>> {
    if kind == FileKind::Config {
        let Some(content) = control.content(&file.id).await? else { return Ok(None) };
        file.spec.data = STANDARD.encode(content);
    }
    Ok(Some(file))
}
