//! How a spec pins an image that is in no registry, and how an engine marks the images that the cluster keeps.
//!
//! A spec keeps the image's name, so that people can read it and releases up to 0.5.0 can run it. Its container's label
//! [`PIN_LABEL`] has the image's ids, one for each architecture.

use crate::ContainerSpec;

/// The container label with the ids of the pinned image, separated by commas.
pub const PIN_LABEL: &str = "rmachine.image-id";
/// The container label with the name under which the pinned image was built. While the spec has this name, managers
/// leave the pin alone, whatever is pushed.
pub const SOURCE_LABEL: &str = "rmachine.image-source";
/// The route of a manager's Docker API that returns, for each query parameter `name`, the ids of the image that was
/// last pushed under that name. Names that were never pushed are left out.
pub const PUSHED_PATH: &str = "/swarm/images";

/// The registry in the name of a [`marker`]. No registry can have this name.
const MARKER_REGISTRY: &str = "cluster.invalid/";
/// How many ids of a pin are read. Each costs a search on the machines.
const MOST_ARCHITECTURES: usize = 16;
/// How many digits of an id `docker images` shows.
const SHORT_ID: usize = 12;

/// Returns the ids that a container's image is pinned to.
pub fn pin(container: &ContainerSpec) -> Vec<String> {
    let ids = container.labels.get(PIN_LABEL).into_iter().flat_map(|ids| ids.split(','));
    ids.filter(|id| is_id(id)).take(MOST_ARCHITECTURES).map(str::to_owned).collect()
}

/// Returns whether `text` is an image's full id.
pub fn is_id(text: &str) -> bool {
    text.strip_prefix("sha256:").is_some_and(|digits| digits.len() == 64 && is_hexadecimal(digits))
}

/// Returns whether an image's name can stand for different images over time. A digest or an id cannot.
pub fn is_tag(image: &str) -> bool {
    let is_like_id = image.starts_with("sha256:") || image.len() >= SHORT_ID && is_hexadecimal(image);
    !is_like_id && !image.contains('@')
}

/// Returns the shortest spelling of a name, such as `web` for `docker.io/library/web:latest`.
pub fn short_name(image: &str) -> &str {
    let name = image.strip_prefix("docker.io/").unwrap_or(image);
    let name = name.strip_prefix("library/").unwrap_or(name);
    name.strip_suffix(":latest").unwrap_or(name)
}

/// Returns a [`short_name`] without its tag and its digest.
pub fn repository(image: &str) -> &str {
    let name = short_name(image.split('@').next().unwrap_or_default());
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(repository, _)| repository)
}

/// Returns the tag with which the cluster keeps an image on an engine. The tag protects the image from
/// `docker image prune` after its name has passed to a newer build. When the cluster removes the tag, the engine deletes
/// the image only if it has no other tag and no container.
pub fn marker(image: &str, id: &str) -> String {
    let name = repository(image).rsplit('/').next().unwrap_or_default();
    let name = if image.starts_with("sha256:") { "unnamed" } else { name };
    format!("{MARKER_REGISTRY}{name}:{:.SHORT_ID$}", id.trim_start_matches("sha256:"))
}

/// Returns whether a tag is a [`marker`].
pub fn is_marker(tag: &str) -> bool {
    tag.starts_with(MARKER_REGISTRY)
}

fn is_hexadecimal(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}
