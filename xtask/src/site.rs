//! Builds the manual as a site with mdBook. The site works from a `file://` URL, and loads nothing from the network.
//!
//! [`book`] collects the pages, [`commands`] writes a page for each command, and [`sidebar`] orders them. None of them
//! has a list of pages: everything follows from the links of `docs/README.md`. The site's tests in a browser are in
//! `tests/dashboard-tests`.

mod book;
mod commands;
mod sidebar;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use self::book::Book;
use crate::{cargo, image, release};

/// The site's directory below an installation's prefix, where `rmachine manual` looks for it.
pub(crate) const INSTALLED: &str = "share/doc/rmachine/manual";

/// The files that the site takes from mdBook's output, besides the pages. The copyright file of Debian's package covers
/// them, but not the fonts and the other scripts.
const FROM_MDBOOK: [&str; 9] = [
    "index.html",
    "css/chrome.css",
    "css/general.css",
    "css/variables.css",
    "elasticlunr.min.js",
    "mark.min.js",
    "searcher.js",
    "searchindex.js",
    "toc.js",
];

/// Returns the directory into which `cargo xtask docs` writes the site.
pub(crate) fn default_dir() -> PathBuf {
    cargo::target_dir().join("docs/manual")
}

/// Replaces the directory `output` with the site. Beside each page is its Markdown, which `rmachine manual` prints where
/// there is no browser.
pub(crate) fn build(output: &Path) -> Result<()> {
    let book = Book::collect(&cargo::root())?;
    let work = tempfile::tempdir()?;
    let source = work.path().join("src");
    write(&work.path().join("book.toml"), include_bytes!("site/book.toml"))?;
    write(&work.path().join("theme/index.hbs"), include_bytes!("site/index.hbs"))?;
    write(&source.join("SUMMARY.md"), sidebar::summary(&book).as_bytes())?;
    for (path, page) in &book.pages {
        write(&source.join(path), page.as_bytes())?;
    }
    let cache = image::package_cache();
    let report = |step: &str| eprintln!("    {step}");
    let (mut mdbook, package) =
        images::debian13_program("mdbook", "usr/bin/mdbook", &["libgcc-s1"], &cache, &report)?;
    cargo::run(mdbook.env("RUST_LOG", "warn").arg("build").arg(work.path()))?;

    release::replace(output)?;
    let copy =
        |file: &Path| release::install_file(&work.path().join("book").join(file), &output.join(file), 0o644);
    for file in FROM_MDBOOK {
        copy(Path::new(file))?;
    }
    for (path, page) in &book.pages {
        copy(&Path::new(path).with_extension("html"))?;
        write(&output.join(path), page.as_bytes())?;
    }
    for (path, picture) in &book.pictures {
        write(&output.join(path), picture)?;
    }
    write(&output.join("manual.css"), include_bytes!("site/manual.css"))?;
    release::install_file(&package.join("usr/share/doc/mdbook/copyright"), &output.join("NOTICES.txt"), 0o644)
}

fn write(path: &Path, content: &[u8]) -> Result<()> {
    let dir = path.parent().context("a file is in a directory")?;
    fs::create_dir_all(dir)
        .and_then(|()| fs::write(path, content))
        .with_context(|| format!("could not write {}", path.display()))
}
