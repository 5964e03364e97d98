//! Checks, by making random edits to a tree, that selections with equal digests produce equal copies.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::AsFd;
use std::os::unix::fs::{PermissionsExt, symlink};

use engine_image::overlay::open_directory;

use super::*;
use crate::plan::op::Selection;

const PATHS: [&str; 9] = ["a", "b", "a.txt", "a/a", "a/b", "a/b.txt", "a/a/a.txt", "a/a/b", "b/a"];

struct Random {
    state: u64,
}

impl Random {
    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        self.state =
            self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        items[(self.state >> 33) as usize % items.len()]
    }
}

/// Makes a random change to one path. Does nothing if the path's parent directory is missing or is a link.
fn edit(root: &Path, random: &mut Random) -> &'static str {
    let name = random.pick(&PATHS);
    let path = root.join(name);
    if !path.parent().is_some_and(|parent| parent.is_dir() && parent.canonicalize().unwrap() == parent) {
        return name;
    }
    let action = random.pick(&["mode", "mode", "remove", "file", "file", "directory", "directory", "link"]);
    if action == "mode" {
        if path.symlink_metadata().is_ok_and(|it| !it.is_symlink()) {
            fs::set_permissions(&path, fs::Permissions::from_mode(random.pick(&[0o700, 0o755]))).unwrap();
        }
    } else if action != "directory" || !path.is_dir() {
        let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
        match action {
            "file" => fs::write(&path, random.pick(&["x", "y", ""])).unwrap(),
            "directory" => fs::create_dir(&path).unwrap(),
            "link" => symlink(random.pick(&["a", "b", "a.txt", "/a/a"]), &path).unwrap(),
            _ => {}
        }
    }
    name
}

fn describe(path: &Path) -> String {
    let metadata = path.symlink_metadata().unwrap();
    let content = if metadata.is_dir() {
        let names = dirfd::entries(open_directory(path).unwrap().as_fd()).unwrap();
        names.iter().map(|name| format!("{name:?}: {}", describe(&path.join(name)))).collect()
    } else {
        fs::read_link(path)
            .map_or_else(|_| fs::read_to_string(path).unwrap(), |link| link.display().to_string())
    };
    format!("({:o} {content})", metadata.permissions().mode())
}

#[test]
fn a_digest_stands_for_one_copy() {
    if !rustix::process::geteuid().is_root() {
        return must_run::skip("needs root");
    }
    let selection = |path: &str, pivot: Option<&str>, exclude: &[&str]| Selection {
        wildcards: true,
        pivot: pivot.map(str::to_owned),
        exclude: exclude.iter().map(|it| (*it).to_owned()).collect(),
        ..Selection::of(0, path)
    };
    let selections = [
        selection(".", None, &[]),
        selection("a", None, &[]),
        selection("b/a", None, &[]),
        selection("*/*.txt", None, &[]),
        selection("a", None, &["**/*.txt"]),
        selection(".", None, &["a", "!a/a/b"]),
        selection("**/*.txt", Some(""), &[]),
        selection("a/b", Some("a"), &[]),
        selection("a", Some("*"), &[]),
    ];
    let place = tempfile::tempdir().unwrap();
    let tree = place.path().canonicalize().unwrap().join("tree");
    let out = place.path().join("out");
    fs::create_dir(&tree).unwrap();
    let root = open_directory(&tree).unwrap();
    let kept = Checksums::default();
    let mut random = Random { state: 1 };
    let mut copies = BTreeMap::new();
    let mut hits = 0;
    let rounds = std::env::var("FILE_EDITS").map_or(100, |text| text.parse().unwrap());
    let mut before = String::new();
    for round in 0..rounds {
        // Many edits are impossible in the tree as it is, or change nothing.
        let mut edited = (0..100).map(|_| {
            kept.invalidate(Path::new(edit(&tree, &mut random)));
            describe(&tree)
        });
        before = edited.find(|now| *now != before).unwrap();
        for (number, selection) in selections.iter().enumerate() {
            let Ok(selected) = Selected::find(root.as_fd(), selection) else { continue };
            let digest = kept.digest(root.as_fd(), &selected).unwrap();
            let context = format!("round {round}, {selection:?} in {before}");
            assert_eq!(digest, Checksums::default().digest(root.as_fd(), &selected).unwrap(), "{context}");
            fs::create_dir(&out).unwrap();
            let copied = Copier::new(open_directory(&out).unwrap().as_fd(), "/to/").copy(
                root.as_fd(),
                &selected,
                false,
            );
            let copy = copied.ok().map(|()| describe(&out));
            fs::remove_dir_all(&out).unwrap();
            if let Some(earlier) = copies.insert((number, digest), copy.clone()) {
                assert_eq!(earlier, copy, "{context}");
                hits += 1;
            }
        }
    }
    assert!(copies.len() > rounds && hits > rounds, "{} digests, {hits} hits", copies.len());
}

#[test]
fn nesting_is_limited_before_the_stack_is() {
    let place = tempfile::tempdir().unwrap();
    fs::create_dir_all(place.path().join("d/".repeat(DEEPEST + 2))).unwrap();
    let root = open_directory(place.path()).unwrap();
    let selected = Selected::find(root.as_fd(), &Selection::default()).unwrap();
    let error = Checksums::default().digest(root.as_fd(), &selected).unwrap_err();
    assert_eq!(error.to_string(), "directories are nested more than 256 deep");
}
