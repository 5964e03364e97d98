//! Embeds `inline` text, `local` files and other configs in a Butane config. They all count towards one size limit.

use std::cell::Cell;

use hostos_config::Diagnostic;

use super::Translator;
use crate::MAX_SIZE;
use crate::files::{Entry, Files};
use crate::parse::{Format, parse_with};
use crate::yaml::{Node, Place, Result, hint};

const MAX_ENTRIES: usize = 5000;
/// The maximum number of included configs. It also stops a config that merges itself.
const MAX_CONFIGS: usize = 32;

/// Provides the local files that a config includes, and counts how much has been included so far. The counts also cover
/// merged configs.
pub(crate) struct Includes<'f> {
    files: &'f dyn Files,
    bytes: Cell<usize>,
    entries: Cell<usize>,
    configs: Cell<usize>,
}

impl<'f> Includes<'f> {
    pub(crate) fn new(files: &'f dyn Files) -> Self {
        Self { files, bytes: Cell::new(0), entries: Cell::new(0), configs: Cell::new(0) }
    }

    pub(super) fn read(&self, path: &str, at: &Place) -> Result<Vec<u8>> {
        let bytes = self.files.read(path, MAX_SIZE).map_err(|error| unreadable(path, &error, at))?;
        self.count_bytes(bytes.len(), at)?;
        Ok(bytes)
    }

    /// Lists a local directory, sorted by name.
    pub(super) fn list(&self, path: &str, at: &Place) -> Result<Vec<(String, Entry)>> {
        let mut entries = self.files.list(path).map_err(|error| unreadable(path, &error, at))?;
        if !add(&self.entries, entries.len(), MAX_ENTRIES) {
            return Err(at.error(format!("the trees have more than {MAX_ENTRIES} entries")));
        }
        entries.sort_by(|one, other| one.0.cmp(&other.0));
        Ok(entries)
    }

    fn text(&self, node: &Node) -> Result<String> {
        let path = node.text()?;
        let bytes = self.read(path, &node.at)?;
        Ok(text_input::decode(&bytes).map_err(|error| unreadable(path, &error, &node.at))?.into_owned())
    }

    fn count_bytes(&self, size: usize, at: &Place) -> Result<()> {
        if add(&self.bytes, size, MAX_SIZE) {
            return Ok(());
        }
        let error = at.error(format!("the included files have more than {} MiB", MAX_SIZE >> 20));
        Err(hint(error, "refer to large files by URL, with `source`"))
    }
}

/// Adds `amount` to `counter`, and returns whether the sum is within the limit.
fn add(counter: &Cell<usize>, amount: usize, limit: usize) -> bool {
    counter.set(counter.get() + amount);
    counter.get() <= limit
}

fn unreadable(path: &str, error: &dyn std::error::Error, at: &Place) -> Diagnostic {
    at.error(format!("cannot read `{path}`: {error}"))
}

impl Translator<'_> {
    /// Translates the key `inline` or `local` of the resource at `path`.
    pub(super) fn resource(&mut self, key: &str, node: &Node, path: &str) -> Result<()> {
        if self.out.get(&format!("{path}.source")).is_some() {
            return Err(node.at.error("only one of `source`, `inline` and `local` may be given"));
        }
        let is_local = key == "local";
        let mut bytes = if is_local { self.includes.read(node.text()?, &node.at)? } else { node.bytes()? };
        let is_opaque =
            ["compression", "verification"].iter().any(|it| self.out.get(&format!("{path}.{it}")).is_some());
        if path.starts_with("$.ignition.config.") && !is_opaque {
            let name = if is_local {
                node.text()?.into()
            } else {
                format!("the inline config of line {}", node.at.line)
            };
            bytes = self.child_config(bytes, &name, &node.at)?;
        }
        self.out.embed(path, &bytes, &node.at);
        Ok(())
    }

    /// Checks and translates a merged config now, while its local files are available.
    fn child_config(&mut self, bytes: Vec<u8>, name: &str, at: &Place) -> Result<Vec<u8>> {
        if !add(&self.includes.configs, 1, MAX_CONFIGS) {
            return Err(
                at.error(format!("more than {MAX_CONFIGS} configs are included; does one include itself?"))
            );
        }
        let child = parse_with(&bytes, name, self.includes).map_err(|rejected| {
            rejected.first().cloned().unwrap_or_else(|| at.error(rejected.to_string()))
        })?;
        self.out.warnings.extend(child.warnings);
        if child.format == Format::Ignition {
            return Ok(bytes);
        }
        let json = child.config.to_json();
        self.includes.count_bytes(json.len(), at)?;
        Ok(json.into_bytes())
    }

    /// Translates `contents_local` of the unit or drop-in at `path`.
    pub(super) fn unit_contents(&mut self, node: &Node, path: &str) -> Result<()> {
        let contents = format!("{path}.contents");
        if self.out.get(&contents).is_some() {
            return Err(node.at.error("only one of `contents` and `contents_local` may be given"));
        }
        self.out.set(&contents, self.includes.text(node)?, &node.at);
        Ok(())
    }

    /// Translates an item of `ssh_authorized_keys_local` of the user at `path`.
    pub(super) fn ssh_keys(&mut self, file: &Node, path: &str) -> Result<()> {
        let text = self.includes.text(file)?;
        if text.contains("PRIVATE KEY-----") {
            return Err(hint(file.at.error("this file holds a private key"), "name the `.pub` file"));
        }
        for line in text.lines().filter(|line| !line.trim().is_empty()) {
            self.out.push_unique(&format!("{path}.sshAuthorizedKeys"), line, &file.at);
        }
        Ok(())
    }
}
