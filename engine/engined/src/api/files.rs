//! The API handlers for `docker cp`, `export`, `diff` and `commit`.

use std::io::Write;
use std::sync::Arc;

use base64::Engine as _;
use engine_core::{Error, settings, timestamp};
use engine_daemon::{Commit, Container, Daemon, Extract, blocking};
use engine_image::pipe::pipe_out;
use engine_image::{Change, ChangeKind};
use http::StatusCode;
use serde_json::{Value, json};

use super::call::{ApiError, ApiResult, Call};

async fn put_stat(
    d: &Arc<Daemon>,
    call: &mut Call<'_>,
    container: &Arc<Container>,
    shown: &str,
    path: &str,
) -> Result<(), ApiError> {
    let daemon = d.clone();
    let own = container.clone();
    let shown = shown.to_owned();
    let path = path.to_owned();
    let stat = blocking(move || daemon.path_stat(&own, &shown, &path)).await?;
    let stat = json!({
        "name": stat.name,
        "size": stat.size,
        "mode": go_mode(stat.mode),
        "mtime": timestamp::rfc3339(stat.mtime),
        "linkTarget": stat.link_target,
    });
    let text = base64::engine::general_purpose::STANDARD.encode(stat.to_string());
    call.ex.set_header("x-docker-container-path-stat", &text);
    Ok(())
}

/// Converts a POSIX mode to Go's `FileMode`.
fn go_mode(mode: u32) -> u32 {
    let kind = match mode & libc::S_IFMT {
        libc::S_IFDIR => 1 << 31,
        libc::S_IFLNK => 1 << 27,
        libc::S_IFBLK => 1 << 26,
        libc::S_IFCHR => 1 << 26 | 1 << 21,
        libc::S_IFIFO => 1 << 25,
        libc::S_IFSOCK => 1 << 24,
        _ => 0,
    };
    let special = [(libc::S_ISUID, 1 << 23), (libc::S_ISGID, 1 << 22), (libc::S_ISVTX, 1 << 20)];
    let special = special.into_iter().filter(|(bit, _)| mode & bit != 0).fold(0, |all, (_, go)| all | go);
    kind | special | (mode & 0o777)
}

fn path_of(call: &Call<'_>) -> Result<String, ApiError> {
    match call.query.text("path") {
        "" => Err(ApiError::bad("bad parameter: path cannot be empty")),
        path => Ok(path.to_owned()),
    }
}

pub(super) async fn stat(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let path = path_of(call)?;
    let container = d.container(id)?;
    put_stat(d, call, &container, id, &path).await?;
    call.empty(StatusCode::OK).await
}

pub(super) async fn get(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let path = path_of(call)?;
    let container = d.container(id)?;
    put_stat(d, call, &container, id, &path).await?;
    let daemon = d.clone();
    let own = container.clone();
    let shown = id.to_owned();
    stream_tar(call, "application/x-tar", move |out| daemon.pack_path(&own, &shown, &path, out)).await
}

/// Streams the tar that `write` produces. A failure aborts the reply.
async fn stream_tar(
    call: &mut Call<'_>,
    content_type: &str,
    write: impl FnOnce(&mut engine_image::pipe::PipeWriter) -> Result<(), Error> + Send + 'static,
) -> ApiResult {
    let (mut out, mut pieces) = pipe_out();
    // The task ends when the archive is complete or the receiver is dropped.
    tokio::task::spawn_blocking(move || match write(&mut out).and_then(|()| Ok(out.flush()?)) {
        Ok(()) => {}
        Err(error) => out.fail(std::io::Error::other(error.message)),
    });
    let first = pieces.recv().await;
    if let Some(Err(error)) = &first {
        return Err(ApiError::internal(error.to_string()));
    }
    let mut reply = call.ex.stream(StatusCode::OK, content_type).await?;
    let mut next = first;
    while let Some(piece) = next {
        let piece = piece.map_err(|error| ApiError::internal(error.to_string()))?;
        reply.send(&piece).await?;
        next = pieces.recv().await;
    }
    Ok(reply.end().await?)
}

pub(super) async fn put(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let path = path_of(call)?;
    let mut how = Extract::default();
    how.keep_folders = call.query.flag("noOverwriteDirNonDir");
    how.as_user = call.query.flag("copyUIDGID");
    let container = d.container(id)?;
    let archive = super::transfer::body_pipe(call).await?;
    let daemon = d.clone();
    let shown = id.to_owned();
    blocking(move || daemon.extract_into(&container, &shown, &path, how, archive)).await?;
    call.empty(StatusCode::OK).await
}

pub(super) async fn export(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let container = d.container(id)?;
    let daemon = d.clone();
    stream_tar(call, "application/octet-stream", move |out| daemon.export(&container, out)).await
}

pub(super) async fn changes(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let container = d.container(id)?;
    let daemon = d.clone();
    let shown = |change: &Change| {
        let kind = match change.kind {
            ChangeKind::Modified => 0,
            ChangeKind::Added => 1,
            ChangeKind::Deleted => 2,
        };
        json!({ "Path": change.path, "Kind": kind })
    };
    let changes: Vec<Value> =
        blocking(move || Ok(daemon.changes(&container)?.iter().map(shown).collect())).await?;
    let body = if changes.is_empty() { Value::Null } else { json!(changes) };
    call.ok_json(&body).await
}

pub(super) async fn commit(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let bytes = call.json_bytes().await?;
    let given: Value = if bytes.is_empty() { Value::Null } else { super::call::parse_json(&bytes)? };
    let container = d.container(call.query.text("container"))?;
    let reference = match call.query.text("repo") {
        "" => None,
        repo => Some(
            engine_image::reference::with_optional_tag(repo, call.query.text("tag"))
                .map_err(engine_image::ImageError::from)?,
        ),
    };
    let changes: Vec<String> = call.query.all("changes").map(str::to_owned).collect();
    let own = container.view().config.clone();
    let base =
        match given.get("Config").or(Some(&given)).filter(|c| c.as_object().is_some_and(|o| !o.is_empty())) {
            Some(value) => engine_api::lenient::from_value(value)?,
            None => own.clone(),
        };
    let mut config: engine_image::RunConfig = super::build::apply_changes(base, &changes)?;
    settings::merge_image(&mut config, &own);
    let mut commit = Commit::default();
    commit.reference = reference;
    commit.config = config;
    commit.author = call.query.text("author").to_owned();
    commit.comment = call.query.text("comment").to_owned();
    commit.pause = call.query.flag_or("pause", true);
    let id = d.commit(&container, commit).await?;
    call.reply_json(StatusCode::CREATED, &json!({ "Id": id.to_string() })).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_in_go() {
        assert_eq!(go_mode(libc::S_IFDIR | 0o755), 1 << 31 | 0o755);
        assert_eq!(go_mode(libc::S_IFREG | libc::S_ISUID | 0o755), 1 << 23 | 0o755);
    }
}
