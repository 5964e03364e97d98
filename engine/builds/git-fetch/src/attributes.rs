//! Applies the `.gitattributes` settings that affect a checkout on Linux: `ident`, `eol=crlf` and
//! `working-tree-encoding`. This module does no I/O.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use gix_attributes::glob::pattern::Case;
use gix_attributes::glob::{Pattern, wildmatch};
use gix_attributes::parse::Kind;
use gix_attributes::{AssignmentRef, StateRef};
use gix_hash::ObjectId;
use gix_object::bstr::ByteSlice;

/// Attribute values by attribute name, in the form that `git check-attr` prints.
type Values = BTreeMap<String, String>;

/// The attribute rules of a directory and of its parent directories. A later rule wins.
#[derive(Default)]
pub(crate) struct Attributes {
    rules: Vec<(PathBuf, Pattern, Values)>,
    macros: BTreeMap<String, Values>,
}

impl Attributes {
    /// Adds the rules of a directory's `.gitattributes`. As in git, invalid lines are skipped.
    pub(crate) fn enter(&mut self, directory: &Path, file: &[u8]) {
        for (kind, assignments, _) in gix_attributes::parse(file).flatten() {
            let values = self.expand(assignments.flatten());
            match kind {
                Kind::Macro(name) => drop(self.macros.insert(name.as_str().to_owned(), values)),
                Kind::Pattern(_) if values.is_empty() => {}
                Kind::Pattern(pattern) => self.rules.push((directory.to_owned(), pattern, values)),
            }
        }
    }

    pub(crate) fn leave(&mut self, directory: &Path) {
        self.rules.retain(|(home, ..)| home != directory);
    }

    fn expand<'a>(&self, assignments: impl Iterator<Item = AssignmentRef<'a>>) -> Values {
        let mut values = Values::new();
        for AssignmentRef { name, state } in assignments {
            let value = match state {
                StateRef::Set => "set".to_owned(),
                StateRef::Unset => "unset".to_owned(),
                StateRef::Unspecified => "unspecified".to_owned(),
                StateRef::Value(value) => value.as_bstr().to_string(),
            };
            match (name.as_str(), value.as_str()) {
                ("binary", "set") | ("crlf", "unset") => drop(values.insert("text".into(), "unset".into())),
                (name @ ("text" | "eol" | "ident" | "working-tree-encoding"), _) => {
                    values.insert(name.to_owned(), value);
                }
                (name, "set") => values.extend(self.macros.get(name).cloned().unwrap_or_default()),
                _ => {}
            }
        }
        values
    }

    /// Converts the content of the blob `id` according to the attributes of `path`.
    pub(crate) fn convert(&self, path: &Path, id: ObjectId, mut content: Vec<u8>) -> io::Result<Vec<u8>> {
        if self.value(path, "ident") == "set" {
            content = content.replace("$Id$", format!("$Id: {id} $"));
        }
        let is_text = || match self.value(path, "text") {
            "auto" => is_unix_text(&content),
            value => value != "unset",
        };
        if self.value(path, "eol") == "crlf" && is_text() {
            content = content.replace("\r\n", "\n").replace("\n", "\r\n");
        }
        encode(content, self.value(path, "working-tree-encoding"))
    }

    fn value(&self, path: &Path, name: &str) -> &str {
        let found = self.rules.iter().rev().find_map(|(home, pattern, values)| {
            let value = values.get(name)?;
            let path = path.strip_prefix(home).ok()?.as_os_str().as_bytes();
            let name_at = path.rfind_byte(b'/').map(|slash| slash + 1);
            let mode = wildmatch::Mode::NO_MATCH_SLASH_LITERAL;
            pattern
                .matches_repo_relative_path(path.into(), name_at, None, Case::Sensitive, mode)
                .then_some(value)
        });
        found.map_or("unspecified", String::as_str)
    }
}

/// Whether content is text with Unix line ends, by git's heuristic for `text=auto`.
fn is_unix_text(content: &[u8]) -> bool {
    let is_unprintable = |byte: &&u8| byte.is_ascii_control() && !b"\x08\t\n\x0c\x1b".contains(byte);
    let unprintable = content.iter().filter(is_unprintable).count();
    content.find_byteset(b"\0\r").is_none() && unprintable <= (content.len() - unprintable) / 128
}

fn encode(content: Vec<u8>, encoding: &str) -> io::Result<Vec<u8>> {
    let (mark, bytes): (&str, fn(u16) -> [u8; 2]) = match encoding.to_lowercase().replace('-', "").as_str() {
        "unspecified" | "unset" | "" | "utf8" => return Ok(content),
        _ if content.is_empty() => return Ok(content),
        "utf16" | "utf16lebom" => ("\u{feff}", u16::to_le_bytes),
        "utf16le" => ("", u16::to_le_bytes),
        "utf16be" => ("", u16::to_be_bytes),
        _ => {
            return Err(io::Error::other(format!(
                "working-tree-encoding={encoding} is not supported; clone the repository and use the directory"
            )));
        }
    };
    // As in git, what cannot be converted stays as it is.
    let Ok(text) = str::from_utf8(&content) else { return Ok(content) };
    Ok(mark.encode_utf16().chain(text.encode_utf16()).flat_map(bytes).collect())
}
