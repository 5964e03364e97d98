//! Collects the site's pages by following the links of the manual's index, and corrects the links for the site.
//!
//! | a link in `docs/` to | leads to |
//! | --- | --- |
//! | a page or a picture | the same file |
//! | another file, such as an example | a page that shows the file, since a browser would only download it |
//! | a directory in `docs/` | a page that lists the directory |
//! | a program's `help.txt` | the pages of its commands |
//! | any other file outside of `docs/` | a page below `source/` |
//!
//! The links of the pages below `source/` are not followed, or the site would contain most of the source code. A link to
//! something that the site lacks becomes plain text. Following links also keeps out the passwords and keys that users
//! create beside the examples.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::commands;
use crate::markdown;

const DOCS: &str = "docs/";
/// The manual's index, as a path in the site.
pub(super) const INDEX: &str = "README.md";

/// The content of the site. All keys are paths in the site.
#[derive(Default)]
pub(super) struct Book {
    /// The Markdown of each page.
    pub(super) pages: BTreeMap<String, String>,
    pub(super) pictures: BTreeMap<String, Vec<u8>>,
    /// The names of all commands, such as `rmachine cluster ls`. Each command precedes its subcommands.
    pub(super) commands: Vec<String>,
}

impl Book {
    /// Reads the manual of the checkout at `root`.
    pub(super) fn collect(root: &Path) -> Result<Self> {
        let mut book = Self::default();
        let mut paths = Vec::new();
        let mut pending = vec![format!("{DOCS}{INDEX}")];
        while let Some(path) = pending.pop() {
            let file = root.join(&path);
            let is_manual = path.starts_with(DOCS);
            if book.has(&path) || (file.is_dir() && !is_manual) {
                continue;
            }
            let unreadable = || format!("could not read {path}, which the manual links to");
            if is_picture(&path) {
                book.pictures.insert(location(&path), fs::read(&file).with_context(unreadable)?);
            } else if program_of(&path).is_some() {
                for (command, page) in commands::pages(&fs::read_to_string(&file).with_context(unreadable)?) {
                    book.pages.insert(commands::location(&command), page);
                    book.commands.push(command);
                }
            } else {
                let page = as_page(&file, &path).with_context(unreadable)?;
                if is_manual {
                    pending.extend(
                        markdown::links(&page).iter().rev().map(|link| destination(&path, link.target).0),
                    );
                }
                book.pages.insert(location(&path), page);
                paths.push(path);
            }
        }
        for path in paths {
            let page = book.with_site_links(&path, &book.pages[&location(&path)]);
            book.pages.insert(location(&path), page);
        }
        Ok(book)
    }

    /// Returns whether the site has a file of the checkout.
    fn has(&self, path: &str) -> bool {
        let location = location(path);
        self.pages.contains_key(&location) || self.pictures.contains_key(&location)
    }

    fn with_site_links(&self, path: &str, page: &str) -> String {
        let own_location = location(path);
        let mut corrected = String::new();
        let mut copied = 0;
        for link in markdown::links(page) {
            corrected += &page[copied..link.range.start];
            copied = link.range.end;
            let (file, anchor) = destination(path, link.target);
            if self.has(&file) {
                corrected +=
                    &format!("[{}]({}{anchor})", link.text, relative(&own_location, &location(&file)));
            } else {
                corrected += link.text;
            }
        }
        corrected + &page[copied..]
    }
}

/// Returns the file of the checkout that a link on `page` leads to, and the link's anchor with its `#`.
fn destination(page: &str, target: &str) -> (String, String) {
    let mut file = markdown::resolve(page, target);
    let anchor = file.split_off(file.find('#').unwrap_or(file.len()));
    (file.trim_end_matches('/').to_owned(), anchor)
}

/// Returns the path in the site for a path in the checkout.
fn location(path: &str) -> String {
    if let Some(program) = program_of(path) {
        return commands::location(program);
    }
    let location = path.strip_prefix(DOCS).map_or_else(|| format!("source/{path}"), str::to_owned);
    if path.ends_with(".md") || is_picture(path) { location } else { location + ".md" }
}

/// Returns the program whose help is in the file `path`. A program's directory has its name.
fn program_of(path: &str) -> Option<&str> {
    path.strip_suffix("/help.txt")?.rsplit('/').next()
}

fn is_picture(path: &str) -> bool {
    [".png", ".jpg", ".svg"].iter().any(|extension| path.ends_with(extension))
}

/// Returns the target of a link from the page `from` to the file `to`.
fn relative(from: &str, to: &str) -> String {
    let directory = &from[..from.rfind('/').map_or(0, |at| at + 1)];
    match to.strip_prefix(directory) {
        Some(below) => below.to_owned(),
        None => "../".repeat(directory.matches('/').count()) + to,
    }
}

/// Returns a file or a directory as Markdown.
fn as_page(file: &Path, path: &str) -> Result<String> {
    let title = path.strip_prefix(DOCS).unwrap_or(path);
    if file.is_dir() {
        return Ok(format!("# {title}\n\n{}", listing(file)?));
    }
    let text = fs::read_to_string(file)?;
    if path.ends_with(".md") {
        return Ok(text);
    }
    Ok(format!("# {title}\n\n````text\n{}\n````\n", text.trim_end()))
}

/// Lists a directory's files, and its subdirectories that have a README.
fn listing(directory: &Path) -> Result<String> {
    let own_name = directory.file_name().unwrap_or_default().display();
    let mut rows = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().display().to_string();
        if entry.path().join(INDEX).exists() {
            rows.push(format!("- [{name}]({own_name}/{name}/{INDEX})\n"));
        } else if entry.file_type()?.is_file() && !name.starts_with('.') {
            rows.push(format!("- [{name}]({own_name}/{name})\n"));
        }
    }
    rows.sort();
    Ok(rows.concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collect(files: &[(&str, &str)]) -> Result<Book> {
        let root = tempfile::tempdir()?;
        for (path, text) in files {
            crate::site::write(&root.path().join(path), text.as_bytes())?;
        }
        Book::collect(root.path())
    }

    #[test]
    fn every_link_leads_into_the_site_or_becomes_text() {
        let book = collect(&[
            ("docs/README.md", "[a](guides/deploy.md#top) [b](examples)"),
            (
                "docs/guides/deploy.md",
                "[c](../../SECURITY.md#x) [d](../../kv/kvd/help.txt) [e](../../kv) ![f](f.png)",
            ),
            ("docs/guides/f.png", "picture"),
            ("docs/examples/disk.bu", "[g](not-a-link)\n"),
            ("docs/examples/database/password", "secret"),
            ("SECURITY.md", "[h](docs/guides/deploy.md) [`i`](kv/lib.rs)"),
            ("kv/lib.rs", ""),
            ("kv/kvd/help.txt", "$ kvd --help\nA store\n"),
        ]);
        let book = book.unwrap();
        let pages = Vec::from_iter(book.pages.iter().map(|(path, page)| (path.as_str(), page.as_str())));
        let expected = [
            ("README.md", "[a](guides/deploy.md#top) [b](examples.md)"),
            ("commands/kvd.md", "# kvd\n\nA store\n"),
            ("examples.md", "# examples\n\n- [disk.bu](examples/disk.bu.md)\n"),
            ("examples/disk.bu.md", "# examples/disk.bu\n\n````text\n[g](not-a-link)\n````\n"),
            ("guides/deploy.md", "[c](../source/SECURITY.md#x) [d](../commands/kvd.md) e ![f](f.png)"),
            ("source/SECURITY.md", "[h](../guides/deploy.md) `i`"),
        ];
        assert_eq!(pages, expected);
        assert_eq!(Vec::from_iter(book.pictures.keys()), ["guides/f.png"]);
    }

    #[test]
    fn a_missing_file_is_named() {
        let error = collect(&[("docs/README.md", "[a](gone.bu)")]).err().unwrap();
        assert_eq!(error.to_string(), "could not read docs/gone.bu, which the manual links to");
    }
}
