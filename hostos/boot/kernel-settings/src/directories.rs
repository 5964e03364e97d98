//! Reads directories of configuration files that override each other. If several files have the same name, the first
//! directory wins. Files are read in the order of their names.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::Problem;

/// The parent directories in order of precedence: the administrator's, this boot's, then the system's.
const ABOVE: [&str; 4] = ["etc", "run", "usr/local/lib", "usr/lib"];

/// Lists the `*.conf` files of a kind such as `sysctl.d`, in reading order. An empty file or a link to /dev/null masks
/// a file of the same name.
pub(crate) fn files(root: &Path, kind: &str) -> Vec<PathBuf> {
    let mut by_name: BTreeMap<String, PathBuf> = BTreeMap::new();
    for above in ABOVE {
        for entry in fs::read_dir(root.join(above).join(kind)).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.ends_with(".conf") && !name.starts_with('.') {
                by_name.entry(name).or_insert_with(|| entry.path());
            }
        }
    }
    by_name.into_values().filter(|path| fs::metadata(path).map_or(true, |meta| meta.is_file())).collect()
}

/// Returns a file's lines as pairs of the location (`FILE:LINE`) and the text, skipping empty lines and comments. If
/// the file cannot be read, adds the error to `problems`.
pub(crate) fn lines(path: &Path, problems: &mut Vec<Problem>) -> Vec<(String, String)> {
    let shown = path.display().to_string();
    match text_input::read(path) {
        Ok(text) => content(&text, &shown),
        Err(error) => {
            problems.push(Problem { place: shown, message: format!("could not read it: {error}") });
            Vec::new()
        }
    }
}

/// Returns a text's lines as pairs of the location (`FILE:LINE`) and the text, skipping empty lines and comments.
/// `shown` is the file name to use in the locations.
pub(crate) fn content(text: &str, shown: &str) -> Vec<(String, String)> {
    let lines = text.lines().enumerate().map(|(index, line)| (format!("{shown}:{}", index + 1), line.trim()));
    lines
        .filter(|(_, line)| !line.is_empty() && !line.starts_with(['#', ';']))
        .map(|(place, line)| (place, line.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_counts_once_and_decides_the_order() {
        let root = tempfile::tempdir().expect("a temporary directory");
        let write = |path: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().expect("has one")).expect("a directory");
            fs::write(path, "a=1").expect("a file");
        };
        for path in [
            "usr/lib/sysctl.d/50-a.conf",
            "usr/lib/sysctl.d/90-c.conf",
            "usr/lib/sysctl.d/10-masked.conf",
            "etc/sysctl.d/50-a.conf",
            "run/sysctl.d/50-a.conf",
            "run/sysctl.d/60-b.conf",
            "etc/sysctl.d/README",
        ] {
            write(path);
        }
        let masked = root.path().join("etc/sysctl.d/10-masked.conf");
        std::os::unix::fs::symlink("/dev/null", masked).expect("a link");
        let found = files(root.path(), "sysctl.d");
        let found: Vec<_> =
            found.iter().map(|path| path.strip_prefix(root.path()).expect("below it")).collect();
        let expected = ["etc/sysctl.d/50-a.conf", "run/sysctl.d/60-b.conf", "usr/lib/sysctl.d/90-c.conf"];
        assert_eq!(found, expected.map(Path::new));
    }
}
