//! Writes the copyright file of a package or the archive, with the notices of everything that it contains.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use images::notices::{Notices, Part};

const HEAD: &str = include_str!("../../../images/packages/copyright");

/// Writes the copyright file of the package `name` below `root`. `notices` are the licence notices of an image that
/// contains the same programs as the package.
pub(super) fn write(root: &Path, name: &str, notices: &Notices) -> Result<()> {
    let has_image = root.join("usr/lib/rmachine/image").exists();
    let notices = notices.of_parts(|part| has_image || part == Part::Programs);
    check_programs(root, &notices)?;
    let dir = root.join("usr/share/doc").join(name);
    fs::create_dir_all(&dir)
        .and_then(|()| fs::write(dir.join("copyright"), HEAD.to_owned() + &notices.to_text()))
        .with_context(|| format!("could not write the copyright file of {name}"))
}

fn check_programs(dir: &Path, notices: &Notices) -> Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let metadata = entry.metadata()?;
        if metadata.is_dir() {
            check_programs(&entry.path(), notices)?;
        } else if metadata.is_file() && metadata.permissions().mode() & 0o100 != 0 {
            let name = entry.file_name().display().to_string();
            ensure!(
                notices.components().iter().any(|component| component.name == name),
                "the program {name} has no licence notice: add it to PROGRAMS in images/src/notices/crates.rs"
            );
        }
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::release) fn notices() -> Notices {
        let stored = serde_json::json!({
            "components": [
                {"name": "hostbox", "version": "1", "part": "programs", "sources": [], "texts": {"LICENSE": "a"},
                 "license": "Apache-2.0"},
                {"name": "firmware", "version": "2+b1", "part": "kernel", "sources": [], "texts": {"copyright": "b"},
                 "purl": "pkg:deb/debian/firmware@2%2Bb1"},
            ],
            "texts": {"a": "Terms of the program", "b": "Terms of the firmware"},
        });
        serde_json::from_value(stored).unwrap()
    }

    #[test]
    fn a_package_has_the_notices_of_its_contents_and_no_program_without_one() {
        let dir = tempfile::tempdir().unwrap();
        let add_program = |name: &str| {
            let path = dir.path().join("usr/bin").join(name);
            crate::release::install_file(&crate::cargo::root().join("LICENSE"), &path, 0o755).unwrap();
        };
        let terms = || {
            write(dir.path(), "a", &notices()).unwrap();
            let text = fs::read_to_string(dir.path().join("usr/share/doc/a/copyright")).unwrap();
            ["Terms of the program", "Terms of the firmware"].map(|terms| text.contains(terms))
        };
        add_program("hostbox");
        assert_eq!(terms(), [true, false]);
        fs::create_dir_all(dir.path().join("usr/lib/rmachine/image")).unwrap();
        assert_eq!(terms(), [true, true]);
        add_program("busybox");
        let error = write(dir.path(), "a", &notices()).unwrap_err();
        assert!(error.to_string().contains("busybox has no licence notice"), "{error}");
    }
}
