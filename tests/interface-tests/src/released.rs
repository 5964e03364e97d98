//! Compares the workspace around the current directory with the records in `tests/released`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::{Interface, Sources};

/// The recorded releases, oldest first. Each record holds only what that release added.
const RELEASES: [&str; 5] = ["099d3b7", "8b7df3c8", "b5a5d753", "25b80520", "2ee22a2e"];

#[test]
fn every_released_item_is_still_there() {
    if let Some(checkout) = std::env::var_os("RECORD_ITEMS") {
        record(Path::new(&checkout));
    }
    let here = std::env::current_dir().expect("a current directory");
    let workspace = here.ancestors().find(|dir| dir.join("Cargo.lock").is_file()).expect("a workspace");
    let today = Interface::of(&Sources::of_workspace(workspace));
    let mut exceptions = lines("changed-items.txt");
    let mut broken = String::new();
    for release in RELEASES {
        let recorded = lines(&format!("{release}/items.txt"));
        assert!(recorded.len() > 1000, "the record of {release} is cut short");
        for line in recorded.iter().filter(|line| !today.keeps(line)) {
            let is_known = exceptions.remove(line);
            broken.extend((!is_known).then(|| format!("{release}: {line}\n")));
        }
    }
    assert!(
        broken.is_empty(),
        "released items were removed or changed; keep them, hidden if need be:\n{broken}"
    );
    assert!(exceptions.is_empty(), "changed-items.txt no longer needs {exceptions:#?}");
}

fn record(checkout: &Path) {
    let index = RELEASES.iter().position(|release| checkout.ends_with(release));
    let index = index.expect("the checkout's directory is named after one of RELEASES");
    let interface = Interface::of(&Sources::of_workspace(checkout));
    let earlier = RELEASES[..index].iter().flat_map(|release| lines(&format!("{release}/items.txt")));
    let earlier: BTreeSet<String> = earlier.map(|line| interface.respelled(&line)).collect();
    let added = interface.lines().filter(|line| !earlier.contains(*line));
    let text: String = added.flat_map(|line| [line, "\n"]).collect();
    fs::write(file(RELEASES[index]).join("items.txt"), text).expect("the release has a directory");
}

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("released").join(name)
}

fn lines(name: &str) -> BTreeSet<String> {
    let text = fs::read_to_string(file(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
}
