//! Finds licence texts, and detects duplicates.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};

use super::cannot_read;

/// The words that identify a licence file when one of them occurs in its name.
const WORDS: [&str; 8] =
    ["authors", "copying", "copyright", "licence", "license", "licenses", "notice", "unlicense"];
/// The extensions of source code files, which are never licence files, whatever their name.
const CODE: [&str; 7] = ["c", "h", "json", "py", "rs", "sh", "toml"];
/// The directories of a crate whose contents are never compiled into a program.
const NOT_LINKED: [&str; 3] = ["benches", "examples", "tests"];

const APACHE_START: &str = "TERMS AND CONDITIONS FOR USE, REPRODUCTION, AND DISTRIBUTION";
const APACHE_END: &str = "END OF TERMS AND CONDITIONS";

/// Returns the relative path and the text of each licence file at any depth below `dir`, sorted by path.
pub(super) fn find(dir: &Path) -> io::Result<Vec<(String, String)>> {
    let mut found = Vec::new();
    let mut pending = vec![PathBuf::new()];
    while let Some(parent) = pending.pop() {
        for entry in fs::read_dir(dir.join(&parent)).map_err(cannot_read(dir))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().to_ascii_lowercase();
            if name.starts_with('.') || NOT_LINKED.contains(&name.as_str()) {
                continue;
            }
            let path = parent.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                pending.push(path);
            } else if is_licence(&name) || parent.as_os_str() == "LICENSES" {
                found.push((path.display().to_string(), read(&entry.path())?));
            }
        }
    }
    found.sort();
    Ok(found)
}

fn is_licence(name: &str) -> bool {
    let is_code = name.rsplit_once('.').is_some_and(|(_, extension)| CODE.contains(&extension));
    !is_code && name.split(['-', '_', '.']).any(|word| WORDS.contains(&word))
}

pub(super) fn read(path: &Path) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&fs::read(path).map_err(cannot_read(path))?).into_owned())
}

/// SPDX's texts of the licences and exceptions that `expression` names.
pub(super) fn standard(expression: &str) -> Vec<(String, String)> {
    let known = || spdx::text::LICENSE_TEXTS.iter().chain(spdx::text::EXCEPTION_TEXTS);
    expression
        .split([' ', '(', ')', '+'])
        .filter_map(|word| known().find(|(name, _)| *name == word))
        .map(|(name, text)| ((*name).to_owned(), (*text).to_owned()))
        .collect()
}

/// Returns the ID of a licence text. Texts that differ only in white space have the same ID.
pub(super) fn id(text: &str) -> String {
    let words: Vec<&str> = text.split_ascii_whitespace().collect();
    hex::encode(&Sha256::digest(words.join(" "))[..6])
}

/// Splits a copy of the Apache License into two texts: its terms, and the lines around them. Dozens of copies differ
/// only in those lines, so the terms need to be listed only once. Any other file is returned unchanged.
pub(super) fn split_off_apache_terms((name, text): (String, String)) -> Vec<(String, String)> {
    let Some(start) = text.find(APACHE_START) else { return vec![(name, text)] };
    let Some(length) = text[start..].find(APACHE_END) else { return vec![(name, text)] };
    let end = start + length + APACHE_END.len();
    let frame = format!("{}[The terms are listed as a separate text.]{}", &text[..start], &text[end..]);
    vec![(format!("{name}, terms"), text[start..end].to_owned()), (name, frame)]
}
