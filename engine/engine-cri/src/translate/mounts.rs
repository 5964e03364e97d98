//! Builds a container's mounts. They are all bind mounts, because kubelet prepares every volume on the host.

use engine_core::mounts::clean;
use engine_types::RunConfig;
use engine_types::spec::{Mount, Propagation, Spec};

use crate::proto::{self, MountPropagation};
use crate::{Result, invalid};

/// Translates one CRI mount. For an image volume, the caller fills in the source.
pub(crate) fn mount(requested: &proto::Mount) -> Result<Mount> {
    let propagation = match requested.propagation() {
        MountPropagation::PropagationPrivate => Propagation::Rprivate,
        MountPropagation::PropagationHostToContainer => Propagation::Rslave,
        MountPropagation::PropagationBidirectional => Propagation::Rshared,
    };
    let is_image = requested.image.is_some();
    let problem =
        if requested.recursive_read_only && !(requested.readonly && propagation == Propagation::Rprivate) {
            "is recursively read-only, so it must be read-only and have no propagation"
        } else if !requested.uid_mappings.is_empty() || !requested.gid_mappings.is_empty() {
            "maps ids, which is not supported"
        } else if is_image && !(requested.readonly && requested.host_path.is_empty()) {
            "is an image, so it must be read-only and have no host path"
        } else if !is_image && !requested.host_path.starts_with('/') {
            "has no absolute host path"
        } else {
            return Ok(Mount {
                source: (&requested.host_path).into(),
                target: clean(&requested.container_path),
                readonly: requested.readonly,
                readonly_below: requested.recursive_read_only,
                subpath: if is_image { requested.image_sub_path.clone() } else { String::new() },
                propagation,
                ..Mount::default()
            });
        };
    Err(invalid(format!("the mount at {} {problem}", requested.container_path)))
}

/// Returns the image's `VOLUME`s that are not at or below any mount. The other `VOLUME`s are left out because they
/// would hide part of a mount.
pub(crate) fn uncovered_volumes(image: &RunConfig, mounts: &[Mount]) -> Vec<String> {
    let targets = image.volumes.iter().flatten().map(|(target, _)| clean(target));
    targets.filter(|target| !mounts.iter().any(|mount| is_within(target, &mount.target))).collect()
}

/// Returns the image's `VOLUME`s that are below a writable mount. Each entry has the volume's path, the enclosing
/// mount, and the volume's path relative to that mount.
pub(crate) fn nested_volumes<'a>(image: &RunConfig, mounts: &'a [Mount]) -> Vec<(String, &'a Mount, String)> {
    let locate = |target: String| {
        let covering = mounts.iter().filter(|mount| is_within(&target, &mount.target));
        let innermost = covering.max_by_key(|mount| mount.target.len())?;
        let inside = target.strip_prefix(&innermost.target)?.to_owned();
        (!innermost.readonly && !inside.is_empty()).then_some((target, innermost, inside))
    };
    image.volumes.iter().flatten().map(|(target, _)| clean(target)).filter_map(locate).collect()
}

/// Adds kubelet's `mounts` to the spec, replacing any of the engine's own mounts that has the same target. Parents are
/// mounted before their children, so a volume at /etc does not hide the pod's files such as /etc/hosts. Other runtimes
/// do the same.
pub(crate) fn add(spec: &mut Spec, mounts: Vec<Mount>) {
    let is_covered = |target: &str| mounts.iter().any(|mount| mount.target == target);
    spec.mounts.retain(|own| !is_covered(&own.target));
    spec.standard_mounts.cgroup = !is_covered("/sys/fs/cgroup") && !is_covered("/sys");
    let has = |propagation| mounts.iter().any(|mount| mount.propagation == propagation);
    if has(Propagation::Rshared) {
        spec.root_propagation = Propagation::Shared;
    } else if has(Propagation::Rslave) {
        spec.root_propagation = Propagation::Rslave;
    }
    spec.mounts.extend(mounts);
    // Parents before children.
    spec.mounts.sort_by_key(|mount| mount.target.split('/').count());
}

fn is_within(path: &str, directory: &str) -> bool {
    std::path::Path::new(path).starts_with(directory)
}
