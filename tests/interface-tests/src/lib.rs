//! The public items of a crate as lines of text, and the test that compares them with those of earlier releases.
//!
//! It reads the sources, because rustdoc's JSON needs a nightly compiler and a second build. So it does not see what
//! macros generate, and it knows a type by the last part of its path.

mod describe;
mod modules;

pub use modules::Sources;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::{Path, PathBuf};

    use super::Sources;

    /// The crates that a program outside this workspace would use. ARCHITECTURE.md lists them too.
    const CRATES: &str = "blocking-http engine-api fleet-api fleet-unit hostos-api hostos-config kv-api kv-client \
                          kv-discovery machine-core machine-driver machine-types swarm-api unit-file units-api";

    fn workspace() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
    }

    fn items(workspace: &Path) -> BTreeSet<String> {
        let sources = Sources::of_workspace(workspace);
        CRATES.split(' ').flat_map(|name| sources.public_items(name)).collect()
    }

    #[test]
    fn every_released_item_is_still_there() {
        let path = workspace().join("tests/released/items.txt");
        let text = std::fs::read_to_string(&path).expect("the record");
        let mut released: BTreeSet<String> = text.lines().map(str::to_owned).collect();
        if let Some(checkout) = std::env::var_os("RECORD_ITEMS") {
            released.extend(items(Path::new(&checkout)));
            let text: String = released.iter().flat_map(|line| [line, "\n"]).collect();
            std::fs::write(path, text).expect("the record can be written");
        }
        assert!(released.len() > 1000, "the record is cut short");
        let today = items(&workspace());
        let gone: Vec<&str> = released.difference(&today).map(String::as_str).collect();
        assert!(gone.is_empty(), "released items were removed or changed:\n{}", gone.join("\n"));
    }

    fn breaks(before: &str, after: &str) -> bool {
        let items = |text| {
            Sources::of_texts(&[("a", text), ("b", "pub mod m { pub fn f(x: u8) {} }")]).public_items("a")
        };
        !items(before).is_subset(&items(after))
    }

    #[test]
    fn what_breaks_a_caller_is_noticed() {
        for (before, after) in [
            ("pub fn f(x: u8) {}", "pub fn f(x: u16) {}"),
            ("pub fn f() {}", "pub(crate) fn f() {}"),
            ("pub mod m { pub fn f() {} }", "mod m { pub fn f() {} } pub use m::f;"),
            ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }"),
            ("pub struct S { pub a: u8 }", "#[non_exhaustive] pub struct S { pub a: u8 }"),
            ("#[derive(Clone)] pub struct S(u8);", "pub struct S(u8);"),
            ("pub enum E { A }", "pub enum E { A, B }"),
            ("pub trait T { fn a(); }", "pub trait T { fn a(); fn b(); }"),
            ("pub struct S; mod m { impl super::S { pub fn f(&self) {} } }", "pub struct S;"),
        ] {
            assert!(breaks(before, after), "{before} => {after}");
        }
    }

    #[test]
    fn what_breaks_none_passes() {
        for (before, after) in [
            ("pub fn f(y: u8) {}", "pub use b::m::f;"),
            ("pub mod m { pub fn f(x: u8) {} }", "pub use b::m;"),
            ("pub fn f(x: u8) {}", "pub use b::m::*;"),
            ("pub fn f(x: std::path::PathBuf) {}", "pub const fn f(mut x: PathBuf) {} pub fn g() {}"),
            ("pub struct S { pub a: u8, b: u8 }", "pub struct S { pub a: u8, c: u8 }"),
            ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
            ("pub trait T { fn a(); }", "pub trait T { fn a(); fn b() {} }"),
            ("#[derive(Default)] pub struct S(u8);", "pub struct S(u8); impl Default for S {}"),
        ] {
            assert!(!breaks(before, after), "{before} => {after}");
        }
    }
}
