//! Fetches and verifies manifests and indexes, and selects an image by platform.

use reqwest::{Method, StatusCode, header};
use serde::{Deserialize, Serialize};

use super::registry_error;
use super::session::Session;
use crate::digest::Digest;
use crate::error::{ImageError, Result};
use crate::go_json;
use crate::platform::Platform;
use crate::reference::Reference;

pub(super) const SCHEMA2: &str = "application/vnd.docker.distribution.manifest.v2+json";
pub(super) const LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
pub(super) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(super) const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub(super) const CONFIG: &str = "application/vnd.docker.container.image.v1+json";
pub(super) const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
/// The accepted media types of an image's configuration. The last four come from old registries and tools.
const CONFIGS: [&str; 6] =
    [CONFIG, OCI_CONFIG, "application/octet-stream", "application/json", "text/html", ""];
const LARGEST: usize = 4 << 20;
/// The number of tags after which listing stops, in case a registry paginates endlessly. No real repository has this
/// many.
const MAX_TAGS: usize = 100_000;

/// A manifest's reference to one part of an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Descriptor {
    #[serde(default)]
    pub media_type: String,
    #[serde(default)]
    pub size: u64,
    pub digest: Digest,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<String>,
}

/// An image's manifest, Docker's or OCI's. Field order is Docker's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Manifest {
    pub schema_version: u32,
    #[serde(default)]
    pub media_type: String,
    pub config: Descriptor,
    #[serde(default)]
    pub layers: Vec<Descriptor>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Index {
    #[serde(default)]
    manifests: Vec<IndexItem>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct IndexItem {
    digest: Digest,
    /// The entry's platform, which the image specification makes optional.
    #[serde(default)]
    platform: Option<Platform>,
}

impl Index {
    /// Chooses the best entry for a platform: exact matches first, then compatible platforms, then entries without a
    /// platform. Ties follow the index's order.
    fn choose(&self, wanted: &Platform) -> Option<&IndexItem> {
        let rank = |item: &IndexItem| match &item.platform {
            Some(platform) => wanted.rank(platform),
            None => Some(usize::MAX),
        };
        let fitting = self.manifests.iter().filter_map(|item| Some((rank(item)?, item)));
        fitting.min_by_key(|(rank, _)| *rank).map(|(_, item)| item)
    }
}

/// The result of resolving a reference at its registry, for `GET /distribution/NAME/json`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    pub media_type: String,
    pub digest: Digest,
    pub size: u64,
    pub platforms: Vec<Platform>,
}

/// The verified bytes of a manifest, with its media type.
pub(super) struct Raw {
    pub digest: Digest,
    pub media_type: String,
    pub bytes: Vec<u8>,
}

impl Session {
    /// Returns a tag's manifest digest, or `None` if the registry does not send it. Avoids downloading the manifest,
    /// because registries limit such downloads.
    pub(super) async fn digest_of(&self, name: &str) -> Result<Option<Digest>> {
        let url = self.url(&format!("manifests/{name}"));
        let accept = accepted();
        let response =
            self.request(Method::HEAD, &url, |request| request.header(header::ACCEPT, &accept)).await?;
        if !response.status().is_success() {
            return Ok(None);
        }
        Ok(response.header("docker-content-digest").and_then(|digest| digest.parse().ok()))
    }

    /// Fetches the manifest or index for a tag or digest.
    pub(super) async fn manifest(&self, name: &str, expected: Option<&Digest>) -> Result<Raw> {
        let url = self.url(&format!("manifests/{name}"));
        let accept = accepted();
        let response = self.get_document(&url, |request| request.header(header::ACCEPT, &accept)).await?;
        if response.status() != StatusCode::OK {
            return Err(response.into_error().await);
        }
        let kind = response.header(header::CONTENT_TYPE);
        let named = kind.and_then(|kind| kind.split(';').next()).unwrap_or_default().trim().to_owned();
        let bytes = response.bytes(LARGEST).await?;
        let media_type = media_type(named, &bytes);
        let digest = Digest::of(&bytes);
        if expected.is_some_and(|expected| *expected != digest) {
            return Err(registry_error(format!("manifest verification failed for digest {name}"), 500));
        }
        Ok(Raw { digest, media_type, bytes })
    }

    /// Returns the image manifest for a platform. If `top` is an index, the manifest is selected from it.
    pub(super) async fn image_manifest(&self, top: Raw, platform: Option<&Platform>) -> Result<Manifest> {
        let mut raw = top;
        for _ in 0..4 {
            if !is_index(&raw) {
                return parse(&raw);
            }
            let index: Index = read(&raw)?;
            let best_here = Platform::best_here();
            let Some(item) = index.choose(platform.unwrap_or(&best_here)) else {
                let shown = platform.cloned().unwrap_or_else(Platform::here);
                let message = format!("no matching manifest for {shown} in the manifest list entries");
                return Err(registry_error(message, 404));
            };
            raw = self.manifest(&item.digest.to_string(), Some(&item.digest)).await?;
        }
        Err(registry_error("manifest lists are nested too deep", 500))
    }
}

/// Determines a manifest's media type. `named` is the type that the server sent, and is used if it is specific.
/// Otherwise the type is detected from the content, because static file servers label every file as plain JSON or text.
fn media_type(named: String, bytes: &[u8]) -> String {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Shape {
        #[serde(default)]
        media_type: String,
        manifests: Option<serde::de::IgnoredAny>,
    }
    if named.starts_with("application/vnd.") {
        return named;
    }
    match go_json::read(bytes) {
        Ok(Shape { media_type, .. }) if !media_type.is_empty() => media_type,
        Ok(Shape { manifests: Some(_), .. }) => OCI_INDEX.into(),
        Ok(_) => OCI_MANIFEST.into(),
        Err(_) => named,
    }
}

fn accepted() -> String {
    [SCHEMA2, LIST, OCI_MANIFEST, OCI_INDEX].join(", ")
}

/// A page of `tags/list`.
#[derive(Deserialize)]
struct Tags {
    /// The tags. Null for a repository whose tags were all deleted.
    tags: Option<Vec<String>>,
}

impl Session {
    pub(super) async fn tags(&self) -> Result<Vec<String>> {
        let mut tags = Vec::new();
        let mut next = Some(self.url("tags/list"));
        while let Some(url) = next {
            let response = self.get_document(&url, |request| request).await?;
            if response.status() != StatusCode::OK {
                return Err(response.into_error().await);
            }
            let link = response.header(header::LINK);
            let more = link.and_then(|link| link.strip_prefix('<')?.split_once('>'));
            let more = more.and_then(|(location, _)| response.url().join(location).ok());
            next = if tags.len() < MAX_TAGS { more.map(String::from) } else { None };
            let page: Tags = go_json::read(&response.bytes(LARGEST).await?)
                .map_err(|error| registry_error(format!("invalid list of tags: {error}"), 500))?;
            tags.extend(page.tags.unwrap_or_default());
        }
        Ok(tags)
    }
}

impl Resolved {
    pub(super) fn of(raw: &Raw) -> Self {
        let index: Option<Index> = if is_index(raw) { read(raw).ok() } else { None };
        let platforms =
            index.map(|index| index.manifests.into_iter().filter_map(|item| item.platform).collect());
        let platforms = platforms.unwrap_or_default();
        Self {
            media_type: raw.media_type.clone(),
            digest: raw.digest,
            size: raw.bytes.len() as u64,
            platforms,
        }
    }
}

pub(super) fn is_index(raw: &Raw) -> bool {
    raw.media_type == LIST || raw.media_type == OCI_INDEX
}

pub(super) fn parse(raw: &Raw) -> Result<Manifest> {
    if raw.media_type.starts_with("application/vnd.docker.distribution.manifest.v1") {
        return Err(registry_error(
            "the image's manifest is of the old schema 1, which is not supported; push the image again with a current Docker",
            500,
        ));
    }
    let manifest: Manifest = read(raw)?;
    let config = manifest.config.media_type.as_str();
    if !CONFIGS.contains(&config) {
        return Err(registry_error(format!("Encountered remote \"{config}\"(unknown) when fetching"), 500));
    }
    Ok(manifest)
}

fn read<T: serde::de::DeserializeOwned>(raw: &Raw) -> Result<T> {
    go_json::read(&raw.bytes)
        .map_err(|error| registry_error(format!("invalid manifest {}: {error}", raw.digest), 500))
}

/// Rewrites a pull's not-found and access errors in Docker's wording, with status 404.
pub(super) fn pull_failure(error: ImageError, reference: &Reference) -> ImageError {
    let ImageError::Registry { message, status } = error else { return error };
    if message.ends_with(super::session::NO_CREDENTIALS) {
        return registry_error(message, 500);
    }
    let name = reference.familiar_name();
    let text = match message.split(':').next().unwrap_or_default() {
        "manifest unknown" => format!("manifest for {reference} not found"),
        "name unknown" => format!("repository {name} not found"),
        "denied" | "unauthorized" => {
            format!("pull access denied for {name}, repository does not exist or may require 'docker login'")
        }
        _ => return registry_error(message, status),
    };
    registry_error(format!("{text}: {message}"), 404)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds an image index with an entry for each of `platforms`, and returns the position of the entry that is
    /// chosen for `wanted`.
    fn chosen(platforms: &[&str], wanted: &str) -> Option<usize> {
        let item = |(at, platform): (usize, &&str)| {
            let platform = (!platform.is_empty()).then(|| {
                let mut parts = platform.split('/').map(str::to_owned);
                let mut next = || parts.next().unwrap_or_default();
                Platform { os: next(), architecture: next(), variant: next() }
            });
            IndexItem { digest: Digest::from_bytes([at as u8; 32]), platform }
        };
        let index = Index { manifests: platforms.iter().enumerate().map(item).collect() };
        let item = index.choose(&Platform::parse(wanted).expect("fine"))?;
        Some(usize::from(item.digest.as_bytes()[0]))
    }

    #[test]
    fn the_entry_that_suits_best_is_chosen() {
        let amd64 = ["linux/amd64/v3", "linux/386", "linux/amd64", "linux/amd64/v2"];
        assert_eq!(chosen(&amd64, "linux/amd64"), Some(2));
        assert_eq!(chosen(&amd64, "linux/amd64/v2"), Some(3));
        assert_eq!(chosen(&amd64, "linux/amd64/v4"), Some(0));
        assert_eq!(chosen(&["linux/arm/v5", "linux/arm/v6", "linux/arm64"], "linux/arm/v7"), Some(1));
        assert_eq!(chosen(&["unknown/unknown", "linux/arm64"], "linux/amd64"), None);
        // An entry without a platform is chosen only if no other entry matches.
        assert_eq!(chosen(&["unknown/unknown", ""], "linux/amd64"), Some(1));
        assert_eq!(chosen(&["", "linux/386"], "linux/amd64"), Some(1));
    }

    #[test]
    fn types_are_detected_by_the_content_where_the_server_does_not() {
        for (named, content, expected) in [
            (LIST, "{}", LIST),
            ("application/json", r#"{"mediaType":"application/vnd.oci.image.index.v1+json"}"#, OCI_INDEX),
            ("text/plain", r#"{"schemaVersion":2,"manifests":[]}"#, OCI_INDEX),
            ("", r#"{"schemaVersion":2,"layers":[]}"#, OCI_MANIFEST),
            ("text/html", "<html>", "text/html"),
        ] {
            assert_eq!(media_type(named.into(), content.as_bytes()), expected, "{named} {content}");
        }
    }

    #[test]
    fn old_types_of_configurations_are_images() {
        let manifest = |config: &str| Raw {
            digest: Digest::of(b""),
            media_type: SCHEMA2.into(),
            bytes: format!(
                r#"{{"schemaVersion":2,"config":{{"mediaType":"{config}","digest":"{}"}}}}"#,
                Digest::of(b"")
            )
            .into_bytes(),
        };
        for config in ["application/json", "text/html", "application/octet-stream", "", CONFIG] {
            assert!(parse(&manifest(config)).is_ok(), "{config}");
        }
        assert!(parse(&manifest("application/vnd.cncf.helm.config.v1+json")).is_err());
    }
}
