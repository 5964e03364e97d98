//! Implements the CRI image service, using the same image store as the Docker API.
//!
//! **A local tag is not looked up in a registry.** A tag is local if its image has no digest in the tag's repository.
//! That is the case if the image was built, loaded, imported or tagged here, and never pulled from or pushed to that
//! repository. kubelet pulls a `latest` tag for every container. Without this rule, the pull of a freshly built
//! `app:latest` would fail, or replace it with an unrelated image of the same name. All other names are looked up in
//! their registry at each pull, with the pod's credentials.
//!
//! kubelet deletes unused images when the disk fills. To protect the images that kubelet did not pull, they are
//! reported as `pinned`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use engine_grpc::Status;
use engine_image::registry::Auth;
use engine_image::{DiffId, Image, ImageId, Reference, Store};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::proto::{self, ImageSpec, Int64Value, Text, UInt64Value};
use crate::{Cri, Result, failure, invalid, now};

/// The file name of the image provider's socket in the exec root. On each connection, the provider reads a line with an
/// image name, may load that image from another machine, and then closes the connection.
const PROVIDER_SOCKET: &str = "cri-images.sock";
/// The idle timeout of the image provider. Each byte that the provider sends resets it.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(600);

type References = [(Reference, ImageId)];

pub(crate) async fn list(
    cri: &Arc<Cri>,
    request: proto::ListImagesRequest,
) -> Result<proto::ListImagesResponse> {
    let store = cri.daemon.image_store();
    let name = request.filter.and_then(|filter| filter.image).unwrap_or_default().image;
    let all = if name.is_empty() { store.images() } else { store.lookup(&name).into_iter().collect() };
    let parents: BTreeSet<ImageId> = all.iter().filter_map(|image| image.parent).collect();
    let references = store.references();
    // Hide the unnamed intermediate images of builds.
    let shown =
        all.iter().filter(|it| !parents.contains(&it.id) || names(&references, &it.id).next().is_some());
    Ok(proto::ListImagesResponse { images: shown.map(|image| describe(cri, image, &references)).collect() })
}

/// Returns an image's status. The response is empty if the image is missing.
pub(crate) async fn status(
    cri: &Arc<Cri>,
    request: proto::ImageRequest,
) -> Result<proto::ImageStatusResponse> {
    let store = cri.daemon.image_store();
    let image = store.lookup(&request.image.unwrap_or_default().image).ok();
    Ok(proto::ImageStatusResponse { image: image.map(|image| describe(cri, &image, &store.references())) })
}

pub(crate) async fn pull(cri: &Arc<Cri>, request: proto::PullImageRequest) -> Result<Text> {
    let name = request.image.unwrap_or_default().image;
    let reference = Reference::parse(&name).map_err(|error| invalid(format!("image {name:?}: {error}")))?;
    let reference = reference.with_default_tag();
    if reference.digest().is_none() {
        // If there is no image provider, or the query fails, the name is resolved on this machine as usual.
        let _ = query_provider(cri, &reference).await;
    }
    let local = local_image(&cri.daemon.image_store().references(), &reference);
    let id = match local {
        Some(id) => id,
        None => {
            let auth = credentials(request.auth.unwrap_or_default());
            let pulled = cri.daemon.pull_for_pod(reference, auth).await;
            pulled.map_err(|error| Status::failed(format!("could not pull {name}: {error}")))?
        }
    };
    Ok(Text { text: id.to_string() })
}

pub(crate) async fn remove(cri: &Arc<Cri>, request: proto::ImageRequest) -> Result<()> {
    let cri = cri.clone();
    let work = move || {
        let _lock = cri.image_removal.lock().expect("no code panics holding it");
        match cri.daemon.image_store().lookup(&request.image.unwrap_or_default().image) {
            Ok(image) => cri.daemon.remove_image_for_pods(&image.id).map_err(failure),
            Err(_) => Ok(()),
        }
    };
    tokio::task::spawn_blocking(work).await?
}

/// Reports the image store's directory and usage. kubelet queries that file system for capacity and inodes itself.
pub(crate) async fn filesystem(cri: &Arc<Cri>, (): ()) -> Result<proto::ImageFsInfoResponse> {
    let store = cri.daemon.image_store();
    let images = store.images();
    let layers: BTreeSet<&DiffId> = images.iter().flat_map(|image| &image.config.rootfs.diff_ids).collect();
    let bytes = layers.into_iter().filter_map(|layer| store.layer(layer)).map(|layer| layer.size).sum();
    let usage = proto::FilesystemUsage {
        timestamp: now(),
        fs_id: Some(Text { text: store.root().to_string_lossy().into_owned() }),
        used_bytes: Some(UInt64Value { value: bytes }),
        inodes_used: Some(UInt64Value { value: 0 }),
    };
    Ok(proto::ImageFsInfoResponse { image_filesystems: vec![usage] })
}

/// Returns the image name and repository digest for a container's status. If either is missing, the image ID is
/// returned in its place.
pub(crate) fn names_for_container(store: &Store, id: &ImageId, requested: &ImageSpec) -> (String, String) {
    let references = store.references();
    let given = [&requested.user_specified_image, &requested.image].into_iter();
    let given = given.filter(|text| **text != id.to_string()).find_map(|text| Reference::parse(text).ok());
    let first_tag = || names(&references, id).find(|name| name.digest().is_none()).cloned();
    let name = given.map(Reference::with_default_tag).or_else(first_tag);
    let is_of_name = |other: &Reference| name.as_ref().is_none_or(|name| name.name() == other.name());
    let digest = names(&references, id).find(|other| other.digest().is_some() && is_of_name(other));
    let text = |reference: Option<&Reference>| reference.map_or_else(|| id.to_string(), Reference::canonical);
    (text(name.as_ref()), text(digest))
}

fn names<'a>(references: &'a References, id: &'a ImageId) -> impl Iterator<Item = &'a Reference> {
    references.iter().filter(move |(_, target)| target == id).map(|(name, _)| name)
}

/// Returns the image of a local tag, which is not looked up in a registry.
fn local_image(references: &References, tag: &Reference) -> Option<ImageId> {
    let (_, id) = references.iter().find(|(name, _)| name == tag && name.digest().is_none())?;
    let is_in_registry =
        names(references, id).any(|name| name.digest().is_some() && name.name() == tag.name());
    (!is_in_registry).then_some(*id)
}

async fn query_provider(cri: &Cri, reference: &Reference) -> std::io::Result<()> {
    let mut provider =
        tokio::net::UnixStream::connect(cri.daemon.config().exec_root.join(PROVIDER_SOCKET)).await?;
    provider.write_all(format!("{}\n", reference.canonical()).as_bytes()).await?;
    while tokio::time::timeout(PROVIDER_TIMEOUT, provider.read(&mut [0; 256])).await?? > 0 {}
    Ok(())
}

fn credentials(given: proto::AuthConfig) -> Auth {
    let fields = serde_json::json!({
        "username": given.username,
        "password": given.password,
        "auth": given.auth,
        "identitytoken": given.identity_token,
        "registrytoken": given.registry_token,
    });
    Auth::from_json(fields.to_string().as_bytes()).unwrap_or_default()
}

fn describe(cri: &Cri, image: &Image, references: &References) -> proto::Image {
    let texts = |digests: bool| {
        let chosen = names(references, &image.id).filter(|name| name.digest().is_some() == digests);
        chosen.map(Reference::canonical).collect()
    };
    let user =
        image.config.config.as_ref().and_then(|config| config.user.split(':').next()).unwrap_or_default();
    let uid = user.parse().ok().map(|value| Int64Value { value });
    proto::Image {
        id: image.id.to_string(),
        repo_tags: texts(false),
        repo_digests: texts(true),
        // kubelet rejects a size of 0.
        size: image.size.max(1),
        username: if uid.is_some() { String::new() } else { user.into() },
        uid,
        spec: Some(ImageSpec { image: image.id.to_string(), ..ImageSpec::default() }),
        pinned: !cri.daemon.is_only_for_pods(&image.id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_local_unless_its_image_has_a_digest_in_its_repository() {
        let [built, pulled] = [ImageId::of(b"built"), ImageId::of(b"pulled")];
        let name = |text: &str| Reference::parse(text).unwrap();
        let by_digest = format!("nginx@{}", ImageId::of(b"manifest"));
        let references = [
            (name("app:latest"), built),
            (name("nginx:patched"), built),
            (name("nginx:latest"), pulled),
            (name(&by_digest), pulled),
            (name("web:latest"), pulled),
        ];
        let local = |text| local_image(&references, &name(text));
        assert_eq!(local("docker.io/library/app:latest"), Some(built));
        assert_eq!(local("nginx:patched"), Some(built));
        assert_eq!(local("web:latest"), Some(pulled));
        assert_eq!([local("nginx:latest"), local(&by_digest), local("app:2")], [None; 3]);
    }

    #[test]
    fn credentials_may_come_encoded() {
        let auth = credentials(proto::AuthConfig { auth: "dXNlcjpzZWNyZXQ=".into(), ..Default::default() });
        assert_eq!((auth.username.as_str(), auth.password.as_str()), ("user", "secret"));
    }
}
