//! Downloads the blobs of an image. Layers are unpacked as they arrive, and a broken download is resumed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use reqwest::{Method, RequestBuilder, StatusCode, header};

use super::manifest::Descriptor;
use super::retry::Retries;
use super::session::Session;
use super::transfers::DownloadKey;
use super::{Registry, registry_error};
use crate::digest::{DiffId, Digest};
use crate::error::{ImageError, Result};
use crate::event::{Event, Sink};
use crate::pipe::{PipeSender, pipe};
use crate::store::{LayerHold, Store};

const LARGEST_CONFIG: usize = 8 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Where the blobs of one pull come from, and where they go.
pub(super) struct Fetch {
    pub registry: Registry,
    pub store: Store,
    pub session: Session,
    /// The repository's name, including its domain.
    pub repository: String,
}

impl Fetch {
    pub(super) async fn config(&self, config: &Descriptor, sink: &dyn Sink) -> Result<Vec<u8>> {
        let mut retries = self.retries(config, sink);
        loop {
            match self.session.config(config).await {
                Ok(bytes) => return Ok(bytes),
                Err(error) => retries.after(error).await?,
            }
        }
    }

    /// Returns a layer from the store, joining a running download or starting a new download if necessary.
    pub(super) async fn layer(
        self: Arc<Self>,
        layer: Descriptor,
        diff_id: DiffId,
        sink: Arc<dyn Sink>,
    ) -> Result<Arc<LayerHold>> {
        if let Some(hold) = self.store.hold_layer(&diff_id) {
            sink.event(Event::layer(layer.digest.short(), "Already exists"));
            return Ok(Arc::new(hold));
        }
        let key = DownloadKey { store: self.store.root().to_owned(), blob: layer.digest, layer: diff_id };
        let start = |watchers| self.clone().download_and_unpack(layer.clone(), diff_id, watchers).boxed();
        let transfers = &self.registry.inner.transfers;
        let hold = transfers.download(&key, &self.session.endpoint.url, &sink, &start).await?;
        sink.event(Event::layer(layer.digest.short(), "Pull complete"));
        self.store.update_layer(&diff_id, |layer| {
            if !layer.seen_in.contains(&self.repository) {
                layer.seen_in.push(self.repository.clone());
            }
        })?;
        Ok(hold)
    }

    async fn download_and_unpack(
        self: Arc<Self>,
        layer: Descriptor,
        diff_id: DiffId,
        sink: Arc<dyn Sink>,
    ) -> Result<LayerHold> {
        let _slot = self.registry.inner.transfers.download_slot(&layer.digest, &*sink).await;
        // The layer may have arrived during the wait, from a differently compressed blob or from `docker load`.
        if let Some(hold) = self.store.hold_layer(&diff_id) {
            return Ok(hold);
        }
        let (sender, reader) = pipe();
        let store = self.store.clone();
        let media_type = layer.media_type.clone();
        let digest = layer.digest;
        let unpacking = tokio::task::spawn_blocking(move || {
            store.take_layer(reader, &media_type, Some(&digest), Some(&diff_id))
        });
        let downloaded = self.download(&layer, &sender, &*sink).await;
        match downloaded {
            Ok(()) => {
                sink.event(Event::layer(digest.short(), "Download complete"));
                sink.event(progress(&layer, "Extracting", layer.size));
                sender.finish().await;
            }
            Err(_) => drop(sender),
        }
        let unpacked = unpacking.await.unwrap_or_else(|_| Err(registry_error("unpacking panicked", 500)));
        downloaded.and(unpacked)
    }

    async fn download(&self, layer: &Descriptor, sender: &PipeSender, sink: &dyn Sink) -> Result<()> {
        let mut retries = self.retries(layer, sink);
        let mut done = 0;
        loop {
            let before = done;
            let Err(error) = self.download_rest(layer, sender, sink, &mut done).await else { return Ok(()) };
            if done > before {
                retries.note_progress();
            }
            retries.after(error).await?;
        }
    }

    async fn download_rest(
        &self,
        layer: &Descriptor,
        sender: &PipeSender,
        sink: &dyn Sink,
        done: &mut u64,
    ) -> Result<()> {
        let offset = *done;
        if offset > 0 && offset == layer.size {
            // The connection broke after the last byte, and an empty range is an error.
            return Ok(());
        }
        let url = self.session.url(&format!("blobs/{}", layer.digest));
        let shape = |request: RequestBuilder| match offset {
            0 => request,
            _ => request.header(header::RANGE, format!("bytes={offset}-")),
        };
        let mut response = self.session.request(Method::GET, &url, shape).await?;
        let mut skip = match response.status() {
            StatusCode::PARTIAL_CONTENT => 0,
            StatusCode::OK => offset,
            _ => return Err(response.into_error().await),
        };
        let mut next_report = Instant::now();
        while let Some(chunk) = response.chunk().await? {
            let skipped = skip.min(chunk.len() as u64);
            skip -= skipped;
            let chunk = chunk.slice(skipped as usize..);
            *done += chunk.len() as u64;
            if layer.size > 0 && *done > layer.size {
                let message = format!("layer {} is larger than its manifest says", layer.digest);
                return Err(registry_error(message, 400));
            }
            if !sender.send(chunk).await {
                // Unpacking has failed. The caller reports the unpacker's error, which is more useful.
                return Ok(());
            }
            if Instant::now() >= next_report {
                next_report = Instant::now() + PROGRESS_INTERVAL;
                sink.event(progress(layer, "Downloading", *done));
            }
        }
        if *done < layer.size {
            return Err(registry_error(format!("Get \"{url}\": unexpected EOF"), 500));
        }
        Ok(())
    }

    fn retries<'a>(&self, blob: &Descriptor, sink: &'a dyn Sink) -> Retries<'a> {
        Retries::new(
            self.registry.inner.config.attempts,
            self.registry.timing.pause,
            blob.digest.short(),
            sink,
        )
    }
}

fn progress(layer: &Descriptor, status: &'static str, current: u64) -> Event {
    Event::Progress { id: Some(layer.digest.short()), status, current, total: layer.size }
}

impl Session {
    /// Downloads and verifies an image's configuration.
    pub(super) async fn config(&self, descriptor: &Descriptor) -> Result<Vec<u8>> {
        let url = self.url(&format!("blobs/{}", descriptor.digest));
        let response = self.request(Method::GET, &url, |request| request).await?;
        if response.status() != StatusCode::OK {
            return Err(response.into_error().await);
        }
        let bytes = response.bytes(LARGEST_CONFIG).await?;
        let found = Digest::of(&bytes);
        if found != descriptor.digest {
            let what = "the image's configuration".into();
            return Err(ImageError::Mismatch { what, expected: descriptor.digest, found });
        }
        Ok(bytes)
    }
}
