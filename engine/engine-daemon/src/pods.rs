//! The engine services that Kubernetes pods use. engine-cri owns the pods' records and life cycle.
//!
//! Pods share the runtime and the image store with Docker's containers, but are managed separately. Apart from
//! `pod_volumes`, the engine knows only three things about pods: their IDs (the files in [`Daemon::pod_records`]), the
//! images that they use, and the images that were pulled solely for pods. kubelet may garbage-collect only this last
//! group of images. An image can no longer be collected once it is pulled, loaded or tagged through the Docker API.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use engine_core::record::Mounted;
use engine_core::spec::Seccomp;
use engine_core::{Error, Result};
use engine_image::registry::Auth;
use engine_image::{Event, ImageId, Reference, Sink, Usage};
use engine_runtime::Runtime;

use super::{BoxFuture, Daemon};

const RECORDS: &str = "pods/records";
/// The directory with an empty marker file for each image that only pods have pulled.
const PULLED: &str = "pods/pulled";

pub(crate) struct PodImages {
    directory: PathBuf,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    collectable: BTreeSet<ImageId>,
    /// The images of each pod container, and whether that container is running.
    users: BTreeMap<String, (Vec<ImageId>, bool)>,
}

impl PodImages {
    pub(crate) fn read(data_root: &Path) -> PodImages {
        let directory = data_root.join(PULLED);
        let mut known = Known::default();
        for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
            known.collectable.extend(ImageId::from_hex(&entry.file_name().to_string_lossy()));
        }
        PodImages { directory, known: Mutex::new(known) }
    }

    pub(crate) fn users(&self, image: &ImageId) -> Vec<Usage> {
        let known = self.known();
        let users = known.users.iter().filter(|(_, (images, _))| images.contains(image));
        users
            .map(|(container, (_, running))| Usage { container: container.clone(), running: *running })
            .collect()
    }

    pub(crate) fn set_collectable(&self, image: &ImageId, collectable: bool) {
        let mut known = self.known();
        let path = self.directory.join(image.hex());
        let noted = if collectable && known.collectable.insert(*image) {
            fs::create_dir_all(&self.directory).and_then(|()| fs::write(path, ""))
        } else if !collectable && known.collectable.remove(image) {
            fs::remove_file(path)
        } else {
            Ok(())
        };
        if let Err(error) = noted {
            tracing::warn!(%image, %error, "could not record whether kubelet may remove an image");
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().expect("no code panics holding it")
    }
}

impl Daemon {
    /// The runtime, in which pods' programs run beside those of Docker's containers.
    pub fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// Returns the directory that holds a record file for each pod sandbox and pod container. The directory does not
    /// exist until the first pod is created.
    pub fn pod_records(&self) -> PathBuf {
        self.config.data_root.join(RECORDS)
    }

    /// Compiles a system call filter for a process with these capabilities.
    pub fn seccomp_filter(&self, choice: Seccomp<'_>, capabilities: &[String]) -> Result<Vec<u64>> {
        self.seccomp.filter(choice, capabilities)
    }

    /// Records which images a pod's container uses, to protect them from `docker rmi` and prune. Pass an empty list
    /// when the container is gone.
    pub fn note_pod_container(&self, container: &str, images: Vec<ImageId>, running: bool) {
        let users = &mut self.pod_images.known().users;
        if images.is_empty() {
            users.remove(container);
        } else {
            users.insert(container.to_owned(), (images, running));
        }
    }

    /// Populates the directory of an image `VOLUME` with the files that the image has at that path. This call blocks.
    pub fn fill_image_volume(&self, container: &str, target: &str, directory: &Path) -> Result<()> {
        let mount = Mounted { name: target.into(), target: target.into(), ..Mounted::default() };
        self.copy_up(container, &mount, directory).map(drop)
    }

    /// Pulls an image for a pod. If the image was not present before, kubelet may garbage-collect it.
    pub fn pull_for_pod(&self, reference: Reference, auth: Auth) -> BoxFuture<'_, Result<ImageId>> {
        Box::pin(async move {
            let before: Vec<ImageId> = self.store.images().iter().map(|image| image.id).collect();
            let sink: Arc<dyn Sink> = Arc::new(|_: Event| {});
            let store = self.store.lease();
            let id = self.registry().pull(&store, &reference, &auth, None, &sink).await?;
            if !before.contains(&id) {
                self.pod_images.set_collectable(&id, true);
            }
            self.sync_image(id).await?;
            Ok(id)
        })
    }

    /// Whether only pods have pulled the image, and no Docker container or other image needs it.
    pub fn is_only_for_pods(&self, id: &ImageId) -> bool {
        let is_collectable = self.pod_images.known().collectable.contains(id);
        is_collectable && self.docker_users_of_image(id).is_empty() && self.store.children(id).is_empty()
    }

    /// Removes an image with all its names. Pods that use it keep their layers. Blocking.
    pub fn remove_image_for_pods(&self, id: &ImageId) -> Result<()> {
        if let Some(user) = self.docker_users_of_image(id).first() {
            return Err(Error::conflict(format!(
                "image {id} is used by the Docker container {}",
                user.container
            )));
        }
        // A container may have been created since the check above. Report it as running, because only a running
        // container blocks a forced removal.
        let used = |id: &ImageId| {
            let users = self.docker_users_of_image(id).into_iter();
            users.map(|user| Usage { running: true, ..user }).collect()
        };
        let removed = self.store.remove(&id.to_string(), true, false, &used)?;
        self.pod_images.set_collectable(id, false);
        self.emit_removed(Some(id), &removed);
        Ok(())
    }
}
