//! Pushes images. A blob is skipped if the target repository already has it. If another repository of the same registry
//! has the blob, it is mounted from there instead of uploaded.
//!
//! The images of a multi-platform build are pushed as one image index.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::stream::{self, Stream, StreamExt, TryStreamExt};
use reqwest::{Body, Method, RequestBuilder, StatusCode, header};
use serde_json::json;
use stall_timeout::StallTimeout;
use tokio::sync::OnceCell;

use super::manifest::{CONFIG, Descriptor, LIST, Manifest, OCI_CONFIG, OCI_INDEX, OCI_MANIFEST, SCHEMA2};
use super::retry::Retries;
use super::session::{NO_CREDENTIALS, Session};
use super::{Auth, Registry, registry_error};
use crate::digest::Digest;
use crate::error::{ImageError, Result};
use crate::event::{Event, Sink};
use crate::platform::Platform;
use crate::reference::Reference;
use crate::store::{BlobInfo, Image, Layer, Store};
use crate::transfer::LAYER_GZIP;

const OCI_LAYER_GZIP: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
const OCI_LAYER_ZSTD: &str = "application/vnd.oci.image.layer.v1.tar+zstd";
const PIECE: usize = 256 * 1024;
/// The number of attempts for each part of a push, as in Docker.
const ATTEMPTS: u32 = 5;
/// The maximum number of repositories from which mounting a layer is attempted.
const MAX_MOUNTS: usize = 4;

impl Registry {
    /// Pushes one tag, or all tags of the repository if the reference has no tag.
    pub async fn push(
        &self,
        store: &Store,
        reference: &Reference,
        auth: &Auth,
        sink: &Arc<dyn Sink>,
    ) -> Result<()> {
        sink.event(Event::status(format!("The push refers to repository [{}]", reference.name())));
        let known: Vec<Reference> = store.references().into_iter().map(|(known, _)| known).collect();
        if !known.iter().any(|known| known.name() == reference.name()) {
            let name = reference.familiar_name();
            return Err(ImageError::NotFound(format!(
                "An image does not exist locally with the tag: {name}"
            )));
        }
        let known = known.into_iter();
        let wanted: Vec<Reference> = match reference.is_name_only() {
            true => known.filter(|known| known.name() == reference.name() && known.tag().is_some()).collect(),
            false => known.filter(|known| known == reference).collect(),
        };
        if wanted.is_empty() {
            let name = reference.familiar_name();
            return Err(ImageError::NotFound(match reference.is_name_only() {
                true => format!("An image does not exist locally with the tag: {name}"),
                false => format!("tag does not exist: {reference}"),
            }));
        }
        for reference in wanted {
            self.push_one(store, &reference, auth, sink).await.map_err(push_failure)?;
        }
        Ok(())
    }

    async fn push_one(
        &self,
        store: &Store,
        reference: &Reference,
        auth: &Auth,
        sink: &Arc<dyn Sink>,
    ) -> Result<()> {
        let image = store.resolve(reference).and_then(|id| store.image(&id));
        let image = image.ok_or_else(|| ImageError::NoSuchImage(reference.to_string()))?;
        let images = store.platforms_of(image.clone());
        for image in &images {
            for layer in self.layers_of(store, image)?.iter().rev() {
                sink.event(Event::layer(layer.diff_id.short(), "Preparing"));
            }
        }
        let session = Session::open(self, reference.domain(), reference.path(), auth, "pull,push").await?;
        let push = Push {
            registry: self.clone(),
            store: store.clone(),
            session,
            sink: sink.clone(),
            repository: reference.clone(),
        };
        let (media_type, bytes) = match &images[..] {
            [image] => self.push_blobs(&push, image).await?,
            _ => self.push_platforms(&push, &images).await?,
        };
        let digest = Digest::of(&bytes);
        let size = bytes.len();
        let tag = reference.tag().unwrap_or("latest");
        push.manifest(tag, media_type, &bytes).await?;
        store.tag(&image.id, &reference.with_digest(digest))?;
        if images.len() == 1 {
            store.note_pulled(&digest, &Platform::best_here().to_string(), &image.id)?;
        }
        sink.event(Event::status(format!("{tag}: digest: {digest} size: {size}")));
        let value = json!({"Tag": tag, "Digest": digest, "Size": size});
        sink.event(Event::Aux { push: true, value });
        Ok(())
    }

    /// Sends an image's layers and configuration, and returns its manifest with the media type.
    async fn push_blobs(&self, push: &Push, image: &Image) -> Result<(&'static str, Vec<u8>)> {
        let layers = self.layers_of(&push.store, image)?;
        let sent = stream::iter(layers.iter().rev().map(|layer| push.layer(layer)));
        let sent: Vec<(Digest, Descriptor)> =
            sent.buffered(self.inner.config.uploads.max(1)).try_collect().await?;
        let config = Descriptor {
            media_type: CONFIG.into(),
            size: image.raw.len() as u64,
            digest: image.id,
            urls: Vec::new(),
        };
        push.bytes(&image.raw, &config).await?;
        manifest_of(config, sent.into_iter().rev().map(|(_, descriptor)| descriptor).collect())
    }

    /// Pushes the image of each platform under its manifest's digest. Returns the media type and bytes of an image
    /// index that lists those images.
    async fn push_platforms(&self, push: &Push, images: &[Arc<Image>]) -> Result<(&'static str, Vec<u8>)> {
        let mut index_type = LIST;
        let mut manifests = Vec::new();
        for image in images {
            let (media_type, bytes) = self.push_blobs(push, image).await?;
            let digest = Digest::of(&bytes).to_string();
            push.manifest(&digest, media_type, &bytes).await?;
            if media_type == OCI_MANIFEST {
                index_type = OCI_INDEX;
            }
            let size = bytes.len();
            let platform = image.platform();
            manifests
                .push(json!({"mediaType": media_type, "size": size, "digest": digest, "platform": platform}));
        }
        let index = json!({"schemaVersion": 2, "mediaType": index_type, "manifests": manifests});
        Ok((index_type, index.to_string().into_bytes()))
    }

    fn layers_of(&self, store: &Store, image: &Image) -> Result<Vec<Arc<Layer>>> {
        let diff_ids = image.config.rootfs.diff_ids.iter();
        let missing = |id: &Digest| ImageError::NotFound(format!("layer {id} is missing"));
        diff_ids.map(|id| store.layer(id).ok_or_else(|| missing(id))).collect()
    }
}

/// Returns the other repositories of the same registry that are known to have held this layer, most recent first.
fn mount_sources<'a>(layer: &'a Layer, reference: &'a Reference) -> impl Iterator<Item = &'a str> {
    let seen = layer.seen_in.iter().rev();
    let here = seen.filter_map(|name| name.strip_prefix(reference.domain())?.strip_prefix('/'));
    here.filter(|path| *path != reference.path()).take(MAX_MOUNTS)
}

/// Removes the description of the HTTP request from a missing-credentials error. Docker includes that description only
/// for a pull, not for a push.
fn push_failure(error: ImageError) -> ImageError {
    match error {
        ImageError::Registry { message, status } if message.ends_with(NO_CREDENTIALS) => {
            registry_error(NO_CREDENTIALS, status)
        }
        error => error,
    }
}

/// The result of mounting a layer from another repository.
enum Mount {
    /// The layer was mounted from the named repository.
    Done(String),
    /// The registry started an upload at this URL instead.
    Upload(String),
    Refused,
}

struct Push {
    registry: Registry,
    store: Store,
    session: Session,
    sink: Arc<dyn Sink>,
    repository: Reference,
}

enum Sent {
    Pushed,
    Exists,
    Mounted(String),
}

impl Push {
    async fn layer(&self, layer: &Arc<Layer>) -> Result<(Digest, Descriptor)> {
        let short = layer.diff_id.short();
        let transfers = &self.registry.inner.transfers;
        let _slot = transfers.upload_slot(self.repository.domain(), &layer.diff_id, &*self.sink).await;
        // Reload the layer, because a push that ran during the wait may have recorded a repository to mount it from.
        let layer = &self.store.layer(&layer.diff_id).unwrap_or_else(|| layer.clone());
        let known = layer.blob.clone().or_else(|| layer.pushed.clone());
        let (blob, sent) = match known {
            Some(blob) => {
                let sent = self.known_blob(layer, &blob).await?;
                (blob, sent)
            }
            None => {
                let (file, blob) = self.compress(layer).await?;
                let sent = self.offer(layer, &blob, async || Ok(file.path().to_owned())).await?;
                (blob, sent)
            }
        };
        let event = match &sent {
            Sent::Pushed => Event::layer(short, "Pushed"),
            Sent::Exists => Event::layer(short, "Layer already exists"),
            Sent::Mounted(from) => Event::status_of(short, format!("Mounted from {from}")),
        };
        self.sink.event(event);
        let name = self.repository.name();
        let kept = blob.clone();
        self.store.update_layer(&layer.diff_id, move |layer| {
            if layer.blob.is_none() {
                layer.pushed = Some(kept);
            }
            if !layer.seen_in.contains(&name) {
                layer.seen_in.push(name);
            }
        })?;
        let descriptor = Descriptor {
            media_type: blob.media_type,
            size: blob.size,
            digest: blob.digest,
            urls: Vec::new(),
        };
        Ok((layer.diff_id, descriptor))
    }

    /// Pushes a layer whose compressed digest is known. If the blob was not kept, the layer may have to be compressed
    /// again.
    async fn known_blob(&self, layer: &Arc<Layer>, blob: &BlobInfo) -> Result<Sent> {
        let compressed = tokio::sync::Mutex::new(None);
        let locate_blob = async || {
            if layer.blob.is_some() {
                return Ok(self.store.blob_path(&blob.digest));
            }
            let (file, again) = self.compress(layer).await?;
            if again.digest != blob.digest {
                let what = "the layer, compressed again,".to_owned();
                return Err(ImageError::Mismatch { what, expected: blob.digest, found: again.digest });
            }
            let path = file.path().to_owned();
            *compressed.lock().await = Some(file);
            Ok(path)
        };
        self.offer(layer, blob, locate_blob).await
    }

    async fn offer(
        &self,
        layer: &Layer,
        blob: &BlobInfo,
        locate_blob: impl AsyncFn() -> Result<PathBuf>,
    ) -> Result<Sent> {
        let path = OnceCell::new();
        self.retrying(&layer.diff_id, async || {
            if self.has(&blob.digest).await? {
                return Ok(Sent::Exists);
            }
            let location = match self.mount_from_any(layer, blob).await {
                Mount::Done(source) => return Ok(Sent::Mounted(source)),
                Mount::Upload(location) => location,
                Mount::Refused => self.begin_upload().await?,
            };
            let path = path.get_or_try_init(|| locate_blob()).await?;
            self.upload_file(&location, path, blob, layer.diff_id).await.map(|()| Sent::Pushed)
        })
        .await
    }

    async fn mount_from_any(&self, layer: &Layer, blob: &BlobInfo) -> Mount {
        let mut begun = None;
        for source in mount_sources(layer, &self.repository) {
            match self.mount(&blob.digest, source).await {
                done @ Mount::Done(_) => return done,
                Mount::Upload(location) => {
                    if let Some(unused) = begun.replace(location) {
                        // If this fails, the registry expires the unused upload by itself.
                        let _ = self.session.request(Method::DELETE, &unused, |request| request).await;
                    }
                }
                Mount::Refused => {}
            }
        }
        begun.map_or(Mount::Refused, Mount::Upload)
    }

    /// Runs `work`, retrying after a broken connection or a busy registry.
    async fn retrying<T>(&self, part: &Digest, work: impl AsyncFn() -> Result<T>) -> Result<T> {
        let mut retries = Retries::new(ATTEMPTS, self.registry.timing.pause, part.short(), &*self.sink);
        loop {
            match work().await {
                Ok(done) => return Ok(done),
                Err(error) => retries.after(error).await?,
            }
        }
    }

    /// Requests that the registry mount a layer from another repository. That repository may be unreadable or gone, so
    /// a rejection is not a failure, and the layer is uploaded instead.
    async fn mount(&self, digest: &Digest, source: &str) -> Mount {
        let url = self.session.url(&format!("blobs/uploads/?mount={digest}&from={source}"));
        match self.session.mount(&url, source).await {
            Ok(response) if response.status() == StatusCode::CREATED => {
                return Mount::Done(source.to_owned());
            }
            Ok(response) => {
                if response.status() == StatusCode::ACCEPTED
                    && let Some(location) = response.location()
                {
                    return Mount::Upload(String::from(location));
                }
                tracing::info!(%source, layer = %digest, status = %response.status(), "could not mount a layer");
            }
            Err(error) => {
                tracing::info!(%source, layer = %digest, error = %error.report(), "could not mount a layer");
            }
        }
        Mount::Refused
    }

    /// Whether the repository has a blob. If the registry rejects the request, returns false instead of an error: the
    /// response has no body to explain the rejection, and the upload that follows will report the reason.
    async fn has(&self, digest: &Digest) -> Result<bool> {
        let url = self.session.url(&format!("blobs/{digest}"));
        let response = self.session.request(Method::HEAD, &url, |request| request).await?;
        Ok(response.status() == StatusCode::OK)
    }

    /// Starts an upload and returns its URL.
    async fn begin_upload(&self) -> Result<String> {
        let url = self.session.url("blobs/uploads/");
        let response = self
            .session
            .request(Method::POST, &url, |request| request.header(header::CONTENT_LENGTH, 0))
            .await?;
        if response.status() != StatusCode::ACCEPTED {
            return Err(response.into_error().await);
        }
        response
            .location()
            .map(String::from)
            .ok_or_else(|| registry_error("the registry gave no upload location", 500))
    }

    async fn upload_file(&self, location: &str, path: &Path, blob: &BlobInfo, layer: Digest) -> Result<()> {
        let file = Arc::new(File::open(path).map_err(ImageError::file("open", path))?);
        let body = |timeout: &StallTimeout| {
            let timeout = timeout.clone();
            let sink = self.sink.clone();
            let total = blob.size;
            let mut current = 0;
            Body::wrap_stream(pieces(file.clone(), total).inspect_ok(move |piece| {
                timeout.note_progress();
                current += piece.len() as u64;
                sink.event(Event::Progress { id: Some(layer.short()), status: "Pushing", current, total });
            }))
        };
        self.put(location, &blob.digest, blob.size, body).await
    }

    /// Uploads a blob from memory, unless the repository already has it.
    async fn bytes(&self, bytes: &[u8], descriptor: &Descriptor) -> Result<()> {
        self.retrying(&descriptor.digest, async || {
            if self.has(&descriptor.digest).await? {
                return Ok(());
            }
            let location = self.begin_upload().await?;
            self.put(&location, &descriptor.digest, descriptor.size, |_| bytes.to_vec().into()).await
        })
        .await
    }

    async fn put(
        &self,
        location: &str,
        digest: &Digest,
        size: u64,
        body: impl Fn(&StallTimeout) -> Body + Sync,
    ) -> Result<()> {
        let url = format!("{location}{}digest={digest}", if location.contains('?') { '&' } else { '?' });
        let put = |request: RequestBuilder, timeout: &StallTimeout| {
            let request = request.header(header::CONTENT_LENGTH, size);
            request.header(header::CONTENT_TYPE, "application/octet-stream").body(body(timeout))
        };
        let response = self.session.upload(&url, put).await?;
        if response.status() == StatusCode::CREATED || response.status() == StatusCode::NO_CONTENT {
            return Ok(());
        }
        Err(response.into_error().await)
    }

    async fn manifest(&self, tag: &str, media_type: &str, bytes: &[u8]) -> Result<()> {
        let url = self.session.url(&format!("manifests/{tag}"));
        let shape =
            |request: RequestBuilder| request.header(header::CONTENT_TYPE, media_type).body(bytes.to_vec());
        self.retrying(&Digest::of(bytes), async || {
            let response = self.session.request(Method::PUT, &url, shape).await?;
            if response.status().is_success() { Ok(()) } else { Err(response.into_error().await) }
        })
        .await
    }

    /// Compresses a layer with gzip, deterministically.
    async fn compress(&self, layer: &Arc<Layer>) -> Result<(tempfile::NamedTempFile, BlobInfo)> {
        let store = self.store.clone();
        let layer = layer.clone();
        let work = tokio::task::spawn_blocking(move || compress(&store, &layer));
        work.await.unwrap_or_else(|_| Err(registry_error("compressing panicked", 500)))
    }
}

/// Streams a file in pieces. Each read uses an explicit offset instead of the file's position, so that the same file
/// can be sent again after a redirect.
fn pieces(file: Arc<File>, size: u64) -> impl Stream<Item = io::Result<Vec<u8>>> {
    stream::iter((0..size).step_by(PIECE)).then(move |offset| {
        let file = file.clone();
        let read = move || {
            let mut piece = vec![0; (size - offset).min(PIECE as u64) as usize];
            file.read_exact_at(&mut piece, offset).map(|()| piece)
        };
        async move { tokio::task::spawn_blocking(read).await? }
    })
}

fn compress(store: &Store, layer: &Layer) -> Result<(tempfile::NamedTempFile, BlobInfo)> {
    let failed = || ImageError::stream("could not compress a layer");
    let file = tempfile::NamedTempFile::new_in(store.temporary_directory()).map_err(failed())?;
    let hashing =
        crate::digest::Hashing::new(BufWriter::with_capacity(PIECE, file.reopen().map_err(failed())?));
    let mut gzip = flate2::GzBuilder::new().mtime(0).write(hashing, flate2::Compression::new(5));
    store.write_layer_tar(layer, &mut gzip)?;
    let (mut writer, digest, size) = gzip.finish().map_err(failed())?.finish();
    writer.flush().map_err(failed())?;
    Ok((file, BlobInfo { digest, size, media_type: LAYER_GZIP.into() }))
}

/// Encodes a manifest in Docker's format, or in OCI's format if any layer requires that. Returns the manifest's media
/// type and bytes.
fn manifest_of(mut config: Descriptor, mut layers: Vec<Descriptor>) -> Result<(&'static str, Vec<u8>)> {
    let is_oci = layers.iter().any(|layer| layer.media_type.starts_with("application/vnd.oci."));
    for layer in &mut layers {
        if layer.media_type.ends_with("zstd") {
            layer.media_type = OCI_LAYER_ZSTD.into();
        } else {
            layer.media_type = if is_oci { OCI_LAYER_GZIP } else { LAYER_GZIP }.into();
        }
    }
    let media_type = if is_oci { OCI_MANIFEST } else { SCHEMA2 };
    if is_oci {
        config.media_type = OCI_CONFIG.into();
    }
    let manifest = Manifest { schema_version: 2, media_type: media_type.into(), config, layers };
    let mut bytes = Vec::new();
    let indented = serde_json::ser::PrettyFormatter::with_indent(b"   ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, indented);
    serde::Serialize::serialize(&manifest, &mut serializer)
        .map_err(|error| registry_error(format!("could not write a manifest: {error}"), 500))?;
    Ok((media_type, bytes))
}
