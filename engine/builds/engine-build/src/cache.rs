//! The classic build cache, which finds a local image that was built from the same parent by the same step.
//!
//! With `--cache-from`, only the steps of the named images can be reused. If a named image was built locally, the cache
//! searches its parent images. If it was pulled, the cache searches its history.

use std::sync::Arc;

use engine_image::{DiffId, History, Image, ImageId, RunConfig, Store};

/// Finds the newest image that `step` produced from `parent`. A `parent` of `None` means `scratch`.
pub(crate) fn probe(store: &Store, parent: Option<&ImageId>, step: &RunConfig) -> Option<Arc<Image>> {
    let images = store.images().into_iter().filter(|image| image.parent.as_ref() == parent);
    let same =
        images.filter(|image| image.config.container_config.as_ref().is_some_and(|made| equal(made, step)));
    same.max_by(|a, b| a.config.created.cmp(&b.config.created))
}

/// Finds the result of a step among the ancestors and the histories of the images in `sources`.
pub(crate) fn probe_in(
    store: &Store,
    sources: &[Arc<Image>],
    parent: Option<&ImageId>,
    step: &RunConfig,
) -> Option<Hit> {
    let found = probe(store, parent, step);
    if let Some(image) = found.filter(|image| sources.iter().any(|source| descends(store, source, image.id)))
    {
        return Some(Hit::Image(image.id));
    }
    let parent = parent.and_then(|id| store.image(id));
    let inherited = parent.as_ref().map(|image| image.config.with_full_history().history).unwrap_or_default();
    let steps = inherited.len();
    let layers = parent.as_ref().map_or(&[][..], |image| image.config.rootfs.diff_ids.as_slice());
    let made_by = list(&step.cmd).join(" ");
    let fits = |source: &&Arc<Image>| {
        let history = &source.config.history;
        let begins = history.starts_with(&inherited) && source.config.rootfs.diff_ids.starts_with(layers);
        begins && history.get(steps).is_some_and(|next| next.created_by == made_by)
    };
    let source = sources.iter().find(fits)?;
    if source.config.history.len() == steps + 1 {
        // This is the source image's last step, so the result is the source image itself. Restore its link to its
        // parent.
        if let Some(parent) = &parent
            && let Err(error) = store.set_parent(&source.id, &parent.id)
        {
            tracing::warn!(image = %source.id, error = %error.report(), "could not note the image's parent");
        }
        return Some(Hit::Image(source.id));
    }
    let next = source.config.history[steps].clone();
    let layer = match next.empty_layer {
        true => None,
        false => Some(*source.config.rootfs.diff_ids.get(layers.len())?),
    };
    Some(Hit::Step { next, layer })
}

/// The result of a successful cache lookup.
pub(crate) enum Hit {
    Image(ImageId),
    /// A step in the history of a pulled image. The caller must create an intermediate image for it.
    Step {
        next: History,
        layer: Option<DiffId>,
    },
}

fn descends(store: &Store, source: &Arc<Image>, ancestor: ImageId) -> bool {
    let mut current = Some(source.id);
    while let Some(id) = current {
        if id == ancestor {
            return true;
        }
        current = store.image(&id).and_then(|image| image.parent);
    }
    false
}

/// Whether two steps are the same for the cache. Compares the fields that Docker compares, and also whether the network
/// is disabled. Host names, the working directory and similar fields are ignored.
fn equal(a: &RunConfig, b: &RunConfig) -> bool {
    let no_stdin = !a.open_stdin && !b.open_stdin;
    no_stdin
        && (a.attach_stdout, a.attach_stderr, a.tty) == (b.attach_stdout, b.attach_stderr, b.tty)
        && a.network_disabled == b.network_disabled
        && a.user == b.user
        && list(&a.cmd) == list(&b.cmd)
        && list(&a.env) == list(&b.env)
        && list(&a.entrypoint) == list(&b.entrypoint)
        && a.exposed_ports == b.exposed_ports
        && a.labels.clone().unwrap_or_default() == b.labels.clone().unwrap_or_default()
        && a.volumes.clone().unwrap_or_default() == b.volumes.clone().unwrap_or_default()
}

fn list(values: &Option<Vec<String>>) -> &[String] {
    values.as_deref().unwrap_or_default()
}
