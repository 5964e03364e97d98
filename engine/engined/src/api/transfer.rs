//! Images on their way in and out: load, save, import, pull, push.

use std::io::Write;
use std::sync::Arc;

use engine_core::Error;
use engine_image::pipe::{pipe, pipe_out};
use engine_image::{Event, ImageError, ImportOptions, Platform, Sink};
use http::StatusCode;
use tokio::io::AsyncReadExt;

use super::call::{ApiError, ApiResult, Call};
use super::progress;
use crate::daemon::Daemon;

/// Bodies are handed on in pieces of this size.
const PIECE: usize = 256 * 1024;

/// The request's body for code that blocks. Ends broken if the client goes away in the middle.
pub(super) async fn body_pipe(call: &mut Call<'_>) -> Result<engine_image::pipe::PipeReader, ApiError> {
    let (sender, reader) = pipe();
    let Some(mut body) = call.ex.take_body().await? else {
        return Err(ApiError::bad("the request has no body"));
    };
    // Ends with the body, or when the reader is dropped.
    tokio::spawn(async move {
        let mut buffer = vec![0; PIECE];
        loop {
            match body.read(&mut buffer).await {
                Ok(0) => return sender.finish().await,
                Ok(n) if sender.send(bytes::Bytes::copy_from_slice(&buffer[..n])).await => {}
                // The unwanted rest is read away, so that the client gets its answer.
                Ok(_) => {
                    // The connection may break meanwhile.
                    let _ = tokio::io::copy(&mut body, &mut tokio::io::sink()).await;
                    return;
                }
                Err(_) => return,
            }
        }
    });
    Ok(reader)
}

/// A file from the net for code that blocks. Ends broken if it does not come whole.
pub(super) async fn url_pipe(d: &Daemon, url: &str) -> Result<engine_image::pipe::PipeReader, ApiError> {
    let mut download = d.registry().download(url).await?;
    let (sender, reader) = pipe();
    let url = url.to_owned();
    // Ends with the file, or when the reader is dropped.
    tokio::spawn(async move {
        loop {
            match download.chunk().await {
                Ok(Some(piece)) => {
                    if !sender.send(piece).await {
                        return;
                    }
                }
                Ok(None) => return sender.finish().await,
                Err(error) => return tracing::warn!(%url, error = %error.report(), "a download broke off"),
            }
        }
    });
    Ok(reader)
}

pub(super) async fn load(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let quiet = call.query.flag_or("quiet", true);
    let platform = call.query.platform("platform")?;
    let archive = body_pipe(call).await?;
    let d = d.clone();
    progress::stream(call, false, |sink| async move {
        let loading = d.clone();
        let reporter = sink.clone();
        let work = move || loading.store.load_for(archive, platform, quiet, &*sink).map_err(Error::from);
        match tokio::task::spawn_blocking(work).await.map_err(|e| Error::internal(e.to_string()))? {
            Ok(ids) => {
                for id in ids {
                    sync_image(&d, id).await?;
                    d.emit_image("load", &id, &id.to_string());
                }
            }
            // Part of the stream even when nothing came before it, where clients look for it.
            Err(error) => reporter.event(Event::Error { message: error.message, code: None }),
        }
        Ok(())
    })
    .await
}

pub(super) async fn save_one(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    save(d, call, vec![name.to_owned()]).await
}

pub(super) async fn save_many(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let names = call.query.all("names").map(str::to_owned).collect();
    save(d, call, names).await
}

async fn save(d: &Arc<Daemon>, call: &mut Call<'_>, names: Vec<String>) -> ApiResult {
    let items = d.store.plan_save(&names)?;
    if let Some(platform) = call.query.platform("platform")? {
        names.iter().try_for_each(|name| d.image_for(name, Some(&platform)).map(drop))?;
    }
    let (mut out, mut pieces) = pipe_out();
    let store = d.store.clone();
    let ids: Vec<_> = names.iter().filter_map(|n| d.store.lookup(n).ok()).map(|i| i.id).collect();
    // Ends with the archive, or when the receiver is dropped.
    tokio::task::spawn_blocking(move || match store.save(&items, &mut out) {
        // A receiver that is gone needs no end.
        Ok(()) => drop(out.flush()),
        Err(error) => out.fail(std::io::Error::other(error.report())),
    });
    for id in ids {
        d.emit_image("save", &id, &id.to_string());
    }
    let mut reply = call.ex.stream(StatusCode::OK, "application/x-tar").await?;
    while let Some(piece) = pieces.recv().await {
        // A failure cuts the reply, so that the client does not take it for whole.
        reply.send(&piece?).await?;
    }
    Ok(reply.end().await?)
}

pub(super) async fn create(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    if !call.query.text("fromImage").is_empty() {
        return pull(d, call).await;
    }
    match call.query.text("fromSrc") {
        "" => Err(ApiError::bad("name or fromSrc must be given")),
        "-" => import(d, call, "-").await,
        source => {
            // A bare name is meant as http, as Docker has it.
            let url = if source.contains("://") { source.to_owned() } else { format!("http://{source}") };
            import(d, call, &url).await
        }
    }
}

async fn import(d: &Arc<Daemon>, call: &mut Call<'_>, source: &str) -> ApiResult {
    let (repo, tag) = (call.query.text("repo").to_owned(), call.query.text("tag").to_owned());
    let reference = match repo.as_str() {
        "" => None,
        repo => Some(engine_image::reference::with_optional_tag(repo, &tag).map_err(ImageError::from)?),
    };
    let changes: Vec<String> = call.query.all("changes").map(str::to_owned).collect();
    let config = super::build::apply_changes(engine_image::RunConfig::default(), &changes)?;
    let message = call.query.get("message").map_or_else(|| format!("Imported from {source}"), str::to_owned);
    let platform = match call.query.text("platform") {
        "" => None,
        text => Some(Platform::parse(text)?),
    };
    if platform.as_ref().is_some_and(|platform| platform.os != "linux") {
        return Err(ApiError::bad("operating system is not supported"));
    }
    let options = ImportOptions { reference: reference.clone(), comment: message, config, platform };
    let tree = if source == "-" { body_pipe(call).await? } else { url_pipe(d, source).await? };
    let d = d.clone();
    progress::stream(call, false, |sink| async move {
        let importing = d.clone();
        let work = move || importing.store.import(tree, &options, &*sink as &dyn Sink).map_err(Error::from);
        let id = tokio::task::spawn_blocking(work).await.map_err(|e| Error::internal(e.to_string()))??;
        sync_image(&d, id).await?;
        if let Some(reference) = reference {
            d.emit_image("tag", &id, &reference.familiar_name());
        }
        d.emit_image("import", &id, &id.to_string());
        Ok(())
    })
    .await
}

async fn pull(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let (name, tag) = (call.query.text("fromImage"), call.query.text("tag"));
    let reference = engine_image::reference::with_tag_or_digest(name, tag).map_err(ImageError::from)?;
    // A bare name means all its tags.
    let all = tag.is_empty() && engine_image::Reference::parse(name).is_ok_and(|name| name.is_name_only());
    let platform = match call.query.text("platform") {
        "" => None,
        text => Some(Platform::parse(text)?),
    };
    if reference.domain() == "docker.io" && reference.path() == "library/scratch" {
        return Err(ApiError::bad("'scratch' is a reserved name"));
    }
    let auth = call.registry_auth();
    let d = d.clone();
    progress::stream(call, true, |sink| async move {
        let sink: Arc<dyn Sink> = sink;
        let platform = platform.as_ref();
        let pulled = match all {
            true => d.registry().pull_all(&d.store, &reference, &auth, platform, &sink).await?,
            false => {
                let id = d.registry().pull(&d.store, &reference, &auth, platform, &sink).await?;
                vec![(reference.with_default_tag(), id)]
            }
        };
        for (reference, id) in pulled {
            sync_image(&d, id).await?;
            d.emit_image("pull", &id, &reference.to_string());
        }
        Ok(())
    })
    .await
}

pub(super) async fn push(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let reference = match call.query.text("tag") {
        "" => engine_image::Reference::parse(name),
        tag => engine_image::reference::with_optional_tag(name, tag),
    };
    let reference = reference.map_err(ImageError::from)?;
    if let Some(platform) = call.query.platform("platform")? {
        d.image_for(&reference.to_string(), Some(&platform))?;
    }
    let auth = call.registry_auth();
    let d = d.clone();
    progress::stream(call, true, |sink| async move {
        let sink: Arc<dyn Sink> = sink;
        let (pushing, target) = (d.clone(), reference.clone());
        // On a thread of its own: the registry client's future does not move between threads.
        let work = move || {
            let registry = pushing.registry();
            let push = registry.push(&pushing.store, &target, &auth, &sink);
            tokio::runtime::Handle::current().block_on(push)
        };
        tokio::task::spawn_blocking(work).await.map_err(|e| Error::internal(e.to_string()))??;
        if let Some(id) = d.store.resolve(&reference) {
            d.emit_image("push", &id, &reference.to_string());
        }
        Ok(())
    })
    .await
}

/// A reply ends only once its image would outlive a power cut.
async fn sync_image(d: &Daemon, id: engine_image::ImageId) -> Result<(), Error> {
    let store = d.store.clone();
    Ok(tokio::task::spawn_blocking(move || store.sync_image(&id))
        .await
        .map_err(|error| Error::from_error(&error))??)
}
