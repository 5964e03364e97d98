//! Orders mounts so that none hides another.
//!
//! A spec lists parent mounts before their children, judging by the literal target paths. That is not enough, because a
//! symbolic link in the image can make `/var/run` the parent of `/run/app.sock`.

use std::os::fd::AsFd;
use std::path::{Component, Path, PathBuf};

use crate::rootpath::{NETWORK_FILES, SafeRoot};
use crate::spec::Mount;
use crate::sys;

/// The kernel's limit on symbolic links in one path. A target with more links fails when it is mounted.
const MAX_LINKS: u32 = 40;

/// Returns the indices of `mounts`, in the order in which to mount them into `root`.
pub fn mount_order(root: &SafeRoot, mounts: &[Mount]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..mounts.len()).collect();
    let has_link = |mount: &Mount| {
        !NETWORK_FILES.contains(&mount.target.as_str())
            && root
                .real_directory(&mount.target)
                .is_err_and(|error| error.raw_os_error() == Some(libc::ELOOP))
    };
    if !mounts.iter().any(has_link) {
        return order;
    }
    let mut targets: Vec<PathBuf> = Vec::new();
    for mount in mounts {
        let read_link = |path: &Path| {
            let is_covered = targets.iter().any(|earlier| path.starts_with(earlier));
            if is_covered || NETWORK_FILES.map(Path::new).contains(&path) {
                return None;
            }
            sys::readlinkat(root.handle_nofollow(path).ok()?.as_fd(), "".as_ref()).ok()
        };
        let target = resolve(PathBuf::from("/"), Path::new(&mount.target), &read_link, &mut 0);
        targets.push(target);
    }
    order.sort_by_key(|index| targets[*index].components().count());
    order
}

/// Resolves `path` relative to `base`, following links. The path need not exist.
fn resolve(
    mut base: PathBuf,
    path: &Path,
    read_link: &dyn Fn(&Path) -> Option<PathBuf>,
    links: &mut u32,
) -> PathBuf {
    for component in path.components() {
        if component == Component::ParentDir {
            base.pop();
            continue;
        }
        base.push(component);
        if let Some(link) = read_link(&base)
            && *links < MAX_LINKS
        {
            *links += 1;
            base.pop();
            base = resolve(base, &link, read_link, links);
        }
    }
    base
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parents_come_first_whatever_links_lead_to_them() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("var/lib")).unwrap();
        for (link, to) in [("var/run", "../run"), ("data", "/srv/a/b"), ("var/lib/x", "/x"), ("loop", "loop")]
        {
            std::os::unix::fs::symlink(to, dir.path().join(link)).unwrap();
        }
        let root = SafeRoot::open(dir.path()).unwrap();
        for (targets, expected) in [
            (["/run/app", "/var/run"], [1, 0]),
            (["/run", "/var/run/app"], [0, 1]),
            (["/data", "/srv/a"], [1, 0]),
            (["/var/lib", "/var/lib/x"], [0, 1]),
            (["/loop", "/a/b"], [0, 1]),
        ] {
            let mounts = targets.map(|target| Mount { target: target.into(), ..Mount::default() });
            assert_eq!(mount_order(&root, &mounts), expected, "{targets:?}");
        }
    }
}
