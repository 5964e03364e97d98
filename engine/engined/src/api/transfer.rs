//! The endpoints that transfer images: load, save, import, pull and push.

use std::collections::BTreeSet;
use std::sync::Arc;

use engine_daemon::{Daemon, blocking};
use engine_image::pipe::{pipe, pipe_out};
use engine_image::registry::Auth;
use engine_image::{Digest, Event, ImageError, ImportOptions, Platform, Reference, Sink as _};
use http::StatusCode;
use tokio::io::AsyncReadExt;

use super::call::{ApiError, ApiResult, Call};
use super::progress;

/// The size of the chunks in which bodies are passed on.
const PIECE: usize = 256 * 1024;

/// Returns the request body as a blocking reader, which fails if the client disconnects early.
pub(super) async fn body_pipe(call: &mut Call<'_>) -> Result<engine_image::pipe::PipeReader, ApiError> {
    let (sender, reader) = pipe();
    let Some(mut body) = call.ex.take_body().await? else {
        return Err(ApiError::bad("the request has no body"));
    };
    // The task ends when the body ends or the reader is dropped.
    tokio::spawn(async move {
        let mut buffer = vec![0; PIECE];
        loop {
            match body.read(&mut buffer).await {
                Ok(0) => return sender.finish().await,
                Ok(n) if sender.send(bytes::Bytes::copy_from_slice(&buffer[..n])).await => {}
                // The reader is gone. Discard the rest of the body, so that the client gets its response.
                Ok(_) => {
                    // Ignore errors, because the connection may break while the body is discarded.
                    let _ = tokio::io::copy(&mut body, &mut tokio::io::sink()).await;
                    return;
                }
                Err(_) => return,
            }
        }
    });
    Ok(reader)
}

pub(super) async fn load(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let quiet = call.query.flag_or("quiet", true);
    let platform = call.platform("platform")?;
    // fleetd adds this for a cluster's user who is not an administrator.
    let protected: Option<Vec<String>> =
        call.ex.head.header("x-protected-images").map(|names| names.split(',').map(str::to_owned).collect());
    let archive = body_pipe(call).await?;
    let d = d.clone();
    progress::stream(call, false, |sink| async move {
        Ok(d.load_images_protecting(archive, platform, protected, quiet, sink).await?)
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
    let mut items = d.image_store().plan_save(&names)?;
    // A manager that copies an image to another engine names the layers which that engine has.
    let omitted = call.query.text("omit-layers").split_terminator(',').map(Digest::from_hex);
    let omitted: Result<Vec<_>, _> = omitted.collect();
    let omitted = omitted.map_err(|error| ApiError::bad(format!("invalid omit-layers: {error}")))?;
    items.iter_mut().for_each(|item| item.omit_layers(&omitted));
    if let Some(platform) = call.platform("platform")? {
        names.iter().try_for_each(|name| d.image_for(name, Some(&platform)).map(drop))?;
    }
    let (out, mut pieces) = pipe_out();
    d.save_images(&names, items, out);
    let mut reply = call.ex.stream(StatusCode::OK, "application/x-tar").await?;
    while let Some(piece) = pieces.recv().await {
        // A failure aborts the reply, so that the client does not mistake it for a complete one.
        reply.send(&piece?).await?;
    }
    Ok(reply.end().await?)
}

/// Handles `GET /_node/layers`, which lists the digests of all images' layers.
pub(super) async fn layers(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let images = d.image_store().images();
    let layers: BTreeSet<_> = images.iter().flat_map(|image| &image.config.rootfs.diff_ids).collect();
    call.ok_json(&layers).await
}

pub(super) async fn create(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    if !call.query.text("fromImage").is_empty() {
        return pull(d, call).await;
    }
    match call.query.text("fromSrc") {
        "" => Err(ApiError::bad("name or fromSrc must be given")),
        "-" => import(d, call, "-").await,
        source => {
            // A source without a scheme means HTTP, as in Docker.
            let url = if source.contains("://") { source.to_owned() } else { format!("http://{source}") };
            import(d, call, &url).await
        }
    }
}

async fn import(d: &Arc<Daemon>, call: &mut Call<'_>, source: &str) -> ApiResult {
    let repo = call.query.text("repo").to_owned();
    let tag = call.query.text("tag").to_owned();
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
    let options = ImportOptions { reference, comment: message, config, platform };
    let tree = if source == "-" { body_pipe(call).await? } else { d.download(source).await? };
    let d = d.clone();
    progress::stream(call, false, |sink| async move { Ok(d.import_image(tree, options, sink).await?) }).await
}

/// What a request to pull asks for.
struct Pull {
    reference: Reference,
    all_tags: bool,
    auth: Auth,
    platform: Option<Platform>,
}

impl Pull {
    fn of(call: &Call<'_>) -> Result<Self, ApiError> {
        let name = call.query.text("fromImage");
        let tag = call.query.text("tag");
        let reference = engine_image::reference::with_tag_or_digest(name, tag).map_err(ImageError::from)?;
        // A name without a tag or digest pulls all of the repository's tags.
        let all_tags = tag.is_empty() && Reference::parse(name).is_ok_and(|name| name.is_name_only());
        let platform = match call.query.text("platform") {
            "" => None,
            text => Some(Platform::parse(text)?),
        };
        if reference.domain() == "docker.io" && reference.path() == "library/scratch" {
            return Err(ApiError::bad("'scratch' is a reserved name"));
        }
        Ok(Self { reference, all_tags, auth: call.registry_auth(), platform })
    }
}

async fn pull(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let Pull { reference, all_tags, auth, platform } = Pull::of(call)?;
    let d = d.clone();
    progress::stream(call, true, |sink| async move {
        d.pull(reference, all_tags, auth, platform, sink).await?;
        Ok(())
    })
    .await
}

/// Handles `POST /_node/images/pull`, which pulls images that a manager then copies to a worker.
pub(super) async fn pull_for_copy(d: &Arc<Daemon>, call: &mut Call<'_>) -> ApiResult {
    let Pull { reference, all_tags, auth, platform } = Pull::of(call)?;
    let d = d.clone();
    progress::stream(call, true, |sink| async move {
        let pulled = d.pull_unnamed(reference, all_tags, auth, platform, sink.clone()).await?;
        let mut names = serde_json::Map::new();
        for (reference, id) in pulled {
            let repository = format!("{}@", reference.familiar_name());
            let digests =
                d.image_store().digests_of(&id).into_iter().filter(|it| it.starts_with(&repository));
            names.extend(digests.chain([reference.to_string()]).map(|name| (name, id.to_string().into())));
        }
        sink.event(Event::Aux { push: false, value: names.into() });
        Ok(())
    })
    .await
}

/// Handles `POST /_node/images/{id}/digest`, which gives a copied image the digest by which a manager pulled it.
pub(super) async fn name_copy(d: &Arc<Daemon>, call: &mut Call<'_>, id: &str) -> ApiResult {
    let reference = Reference::parse(call.query.text("name")).map_err(ImageError::from)?;
    let daemon = d.clone();
    let id = id.to_owned();
    blocking(move || daemon.tag_image(&id, &reference)).await?;
    call.empty(StatusCode::CREATED).await
}

pub(super) async fn push(d: &Arc<Daemon>, call: &mut Call<'_>, name: &str) -> ApiResult {
    let reference = match call.query.text("tag") {
        "" => Reference::parse(name),
        tag => engine_image::reference::with_optional_tag(name, tag),
    };
    let reference = reference.map_err(ImageError::from)?;
    if let Some(platform) = call.platform("platform")? {
        let image = d.image_store().lookup(&reference.to_string())?;
        if d.image_store().platforms_of(image).len() > 1 {
            return Err(ApiError::bad(format!(
                "{reference} was built for several platforms, which are pushed together: leave out --platform, or build it for {platform} alone"
            )));
        }
        d.image_for(&reference.to_string(), Some(&platform))?;
    }
    let auth = call.registry_auth();
    let d = d.clone();
    progress::stream(call, true, |sink| async move { Ok(d.push(reference, auth, sink).await?) }).await
}
