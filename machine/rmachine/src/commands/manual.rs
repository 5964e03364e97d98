//! `rmachine manual`: shows a page of the manual that came with this program.
//!
//! The packages and `cargo xtask install` install the manual as a site, with each page's Markdown beside it. After
//! `cargo install` there is only the Markdown, in the source that Cargo keeps.
//!
//! The messages of all crates name a page by its path in the checkout, which `cargo xtask tidy` checks.
//! [`with_commands`] replaces that path for the user.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use machine_control::context::Context;
use machine_control::failure::Failure;

use crate::browser;
use crate::image::from_source::OWN_SOURCE;

/// The manual's directory below the prefix of an installation.
const INSTALLED: &str = "share/doc/rmachine/manual";
/// The manual's directory in the source.
const IN_SOURCE: &str = "docs/";
const INDEX: &str = "README";
/// What a page's name may leave out, in the order of preference.
const SECTIONS: [&str; 5] = ["", "guides/", "start/", "reference/", "commands/rmachine-"];

/// Flags of `manual`.
#[derive(Debug, Args)]
pub(crate) struct Manual {
    /// Page to show, such as guides/volumes [default: the index]
    page: Option<String>,
    /// Print the page as Markdown, even if there is a browser
    #[arg(long)]
    print: bool,
}

pub(crate) fn run(_: &Context, args: &Manual) -> Result<ExitCode, Failure> {
    let directory = directory().ok_or_else(|| {
        Failure::new("the manual is not installed")
            .hint("it comes with the package, the archive and `cargo xtask install`")
    })?;
    let page = args.page.as_deref().unwrap_or(INDEX);
    // A link that is copied from a printed page may name a section.
    let path = page.split_once('#').map_or(page, |(path, _)| path);
    let name = path.strip_prefix(IN_SOURCE).unwrap_or(path).trim_end_matches(".md");
    let mut candidates = SECTIONS.iter().map(|section| directory.join(format!("{section}{name}.md")));
    let Some(markdown) = candidates.find(|file| file.is_file()) else {
        return Err(Failure::new(format!("the manual has no page `{page}`"))
            .hint("`rmachine manual` shows the index, which links to every page"));
    };
    let html = markdown.with_extension("html");
    if !args.print && html.is_file() {
        let has_opened = browser::open(&html);
        if has_opened {
            eprintln!("Opening {} in the browser.", html.display());
            return Ok(ExitCode::SUCCESS);
        }
    }
    let text = fs::read(&markdown)
        .map_err(|error| Failure::because(format!("could not read {}", markdown.display()), &error))?;
    quiet_stdout::write(&text);
    Ok(ExitCode::SUCCESS)
}

/// Replaces each path of a page in a failure with the command that shows the page. Other paths stay, since they may be
/// the user's own files.
pub(crate) fn with_commands(mut failure: Failure) -> Failure {
    let Some(directory) = directory() else { return failure };
    let replace = |word: &str| {
        let (name, rest) = word.strip_prefix(IN_SOURCE)?.split_once(".md")?;
        directory.join(format!("{name}.md")).is_file().then(|| format!("`rmachine manual {name}`{rest}"))
    };
    for text in [&mut failure.message, &mut failure.hint] {
        let words = text.split_inclusive([' ', '\n', '(']);
        *text = words.map(|word| replace(word).unwrap_or_else(|| word.to_owned())).collect();
    }
    failure
}

/// Finds the manual in this program's installation, or else in its source.
fn directory() -> Option<PathBuf> {
    let program = std::env::current_exe().ok();
    let installed = program.and_then(|program| Some(program.parent()?.parent()?.join(INSTALLED)));
    let source = OWN_SOURCE.map(|source| PathBuf::from(source).join(IN_SOURCE));
    installed.into_iter().chain(source).find(|directory| directory.is_dir())
}
