//! Checks that the manual's relative links, and the pages that programs mention, lead to existing files and headings.

use super::Files;
use crate::markdown;

/// The architecture overview and its size limit, which keeps it readable. Design reasons belong in module comments.
const MAP: (&str, usize) = ("ARCHITECTURE.md", 12_000);

pub(super) fn check(files: &Files, exists: &dyn Fn(&str) -> bool) -> Vec<String> {
    let mut findings = Vec::new();
    for (path, text) in files.iter().filter(|(path, _)| *path != file!()) {
        let targets = if path.ends_with(".md") { links(path, text) } else { pages_named(text) };
        for target in targets {
            let (file, anchor) = target.split_once('#').unwrap_or((&target, ""));
            let has_anchor = |page: &String| anchor.is_empty() || anchors(page).any(|it| it == anchor);
            if !files.get(file).map_or_else(|| exists(file), has_anchor) {
                findings.push(format!("{path}: there is no {target}"));
            }
        }
    }
    if files.get(MAP.0).is_some_and(|text| text.len() > MAP.1) {
        findings.push(format!(
            "{} has more than {} bytes: move reasons to the modules they explain",
            MAP.0, MAP.1
        ));
    }
    findings
}

/// Returns the targets of a page's relative links, as paths relative to the root of the checkout.
fn links(path: &str, page: &str) -> Vec<String> {
    markdown::links(page).iter().map(|link| markdown::resolve(path, link.target)).collect()
}

/// Each `docs/PAGE.md` or `docs/PAGE.md#ANCHOR` in source code.
fn pages_named(text: &str) -> Vec<String> {
    let is_path = |c: char| c.is_ascii_alphanumeric() || "/-_.#".contains(c);
    let words = text.split(|c| !is_path(c)).map(|word| word.trim_matches(['.', '/']));
    words.filter(|word| word.starts_with("docs/") && word.contains(".md")).map(str::to_owned).collect()
}

/// Returns a page's anchors, as GitHub derives them from headings.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    markdown::prose(page).filter(|(_, line)| line.starts_with('#')).map(|(_, line)| {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn missing_pages_and_headings_are_found() {
        let files = [
            (
                "docs/a/one.md",
                "# The `kv` store\n[a](#the-kv-store) [b](../two.md#two) ![c](x.png) `[d](code)`",
            ),
            (
                "docs/two.md",
                "# Two\n```\n# Comment\n```\n[a](#comment) [b](a/gone.md) [c](https://example.com)",
            ),
            ("src/main.rs", "\"see docs/two.md#two, docs/three.md.\""),
        ];
        let files = files.map(|(path, text)| (path.to_owned(), text.to_owned())).into();
        assert_eq!(
            super::check(&files, &|path| path == "docs/a/x.png"),
            [
                "docs/two.md: there is no docs/two.md#comment",
                "docs/two.md: there is no docs/a/gone.md",
                "src/main.rs: there is no docs/three.md"
            ]
        );
    }
}
