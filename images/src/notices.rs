//! Lists the components of a release and their licences. The release's notices, its SBOM and the choice of sources to
//! publish all come from this one list.
//!
//! The licence texts are read from the crates, toolchain and packages that went into the build, so they cannot become
//! outdated. The list is also stored as a file in the release. A rebuild with another kernel starts from the finished
//! release, and could not otherwise find out its components.

pub(crate) mod crates;
pub(crate) mod debian;
#[cfg(test)]
mod tests;
mod texts;
pub(crate) mod toolchain;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

pub use self::crates::PROGRAMS;
pub use self::toolchain::c_library;

/// The path of the notices in a machine's root filesystem.
pub(crate) const IN_ROOT: &str = "usr/share/licenses/NOTICES.txt";
/// The name of the file in a release that holds the notices as text.
pub(crate) const TEXT_FILE: &str = "NOTICES.txt.zst";
/// The file of a release that [`Notices`] is stored in.
pub(crate) const LIST_FILE: &str = "components.json.zst";
/// The compression level of the notices. Higher levels take much longer and save only a few kilobytes.
const ZSTD_LEVEL: i32 = 9;

const PREFACE: &str = include_str!("notices/preface.txt");

/// The components of a release with their licence texts.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Notices {
    components: Vec<Component>,
    /// The licence texts, each stored once under the ID by which components refer to it.
    texts: BTreeMap<String, String>,
}

/// A crate, library, package or set of data in a release.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[non_exhaustive]
pub struct Component {
    /// The component's name, as its upstream project or Debian spells it.
    pub name: String,
    /// The version, with Debian's revision if it has one.
    pub version: String,
    /// The part of the release that contains the component.
    pub part: Part,
    /// The main licence as an SPDX expression. Firmware and works in the public domain have none.
    pub license: Option<String>,
    /// The package URL, by which scanners look up advisories.
    pub purl: Option<String>,
    /// Any other information that a recipient must have, such as how the component was altered.
    pub note: Option<String>,
    /// The source packages that a distributor must provide under the component's licence.
    pub sources: Vec<Source>,
    /// The IDs of the component's licence texts, keyed by the name of the file that each text came from.
    texts: BTreeMap<String, String>,
    /// The files and directories that this notice covers, either in the root filesystem or in the release.
    #[serde(skip)]
    paths: Vec<String>,
}

/// The parts of a release that are packaged or replaced separately.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Part {
    /// The [`PROGRAMS`], with all that is linked into them.
    #[default]
    Programs,
    /// Data files in the root.
    Data,
    /// GRUB and shim.
    BootLoader,
    /// The kernel with its modules, firmware and microcode.
    Kernel,
    /// Programs of other projects in the root.
    Tools,
}

/// A source package of one exact version.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Source {
    pub(crate) name: String,
    pub(crate) version: String,
    /// The Debian release that has the package, or `None` for another distribution's C library.
    pub(crate) suite: Option<String>,
}

impl Source {
    /// Returns the file name under which the source is published. Special characters are replaced, because GitHub would
    /// otherwise rename the file.
    #[must_use]
    pub fn file_name(&self) -> String {
        format!("source-{}_{}.tar", self.name, self.version).replace(['+', '~', ':'], "_")
    }
}

impl Component {
    pub(crate) fn new(part: Part, name: &str, version: &str, license: Option<&str>) -> Self {
        Self {
            part,
            name: name.to_owned(),
            version: version.to_owned(),
            license: license.map(str::to_owned),
            ..Self::default()
        }
    }

    pub(crate) fn with_note(self, note: &str) -> Self {
        Self { note: Some(note.to_owned()), ..self }
    }

    pub(crate) fn covering(self, paths: &[impl ToString]) -> Self {
        Self { paths: paths.iter().map(ToString::to_string).collect(), ..self }
    }
}

impl Notices {
    /// Reads the notices of the release in `dir`. Releases up to 0.4.0 have none.
    pub fn read(dir: &Path) -> io::Result<Self> {
        let path = dir.join(LIST_FILE);
        fs::read(&path).and_then(|file| Self::decode(&file)).map_err(cannot_read(&path))
    }

    /// All components, in the order of the notices.
    #[must_use]
    pub fn components(&self) -> &[Component] {
        &self.components
    }

    /// The notices of only those parts for which `is_wanted` returns true.
    #[must_use]
    pub fn of_parts(&self, is_wanted: impl Fn(Part) -> bool) -> Self {
        let mut selected = Self::default();
        for component in self.components.iter().filter(|component| is_wanted(component.part)) {
            selected.components.push(component.clone());
            for (id, text) in component.texts.values().filter_map(|id| self.texts.get_key_value(id)) {
                selected.texts.insert(id.clone(), text.clone());
            }
        }
        selected
    }

    /// Renders the human-readable document: a list of the components, followed by the licence texts.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut document = PREFACE.to_owned();
        if !self.components.iter().any(|component| component.part == Part::Programs) {
            document +=
                "\nThis release was rebuilt from one without notices, so only its new kernel is listed.\n";
        }
        for component in &self.components {
            document += &format!("\n{} {}\n", component.name, component.version);
            document.extend(component.license.iter().map(|license| format!("  Licence: {license}\n")));
            document.extend(component.note.iter().map(|note| format!("  {note}\n")));
            document
                .extend(component.sources.iter().map(|source| format!("  Source: {}\n", source.file_name())));
            document.extend(component.texts.iter().map(|(name, id)| format!("  {name}: text {id}\n")));
        }
        // Similar texts compress better side by side, because the blocks of a root are small.
        let mut texts = Vec::from_iter(&self.texts);
        texts.sort_by_key(|(_, text)| text.len());
        for (id, text) in texts {
            document += &format!("\n======== text {id} ========\n\n{text}\n");
        }
        document
    }

    /// Adds a component with its licence files, each as a name and a text. `files` must not be empty.
    pub(crate) fn add(&mut self, mut component: Component, files: Vec<(String, String)>) -> io::Result<()> {
        for (name, text) in files.into_iter().flat_map(texts::split_off_apache_terms) {
            let text = text.trim_start_matches(['\r', '\n']).trim_end();
            if !text.is_empty() {
                let id = texts::id(text);
                self.texts.entry(id.clone()).or_insert_with(|| text.replace('\r', ""));
                component.texts.insert(name, id);
            }
        }
        if component.texts.is_empty() {
            return Err(io::Error::other(format!(
                "{} {} has no licence text",
                component.name, component.version
            )));
        }
        self.components.push(component);
        Ok(())
    }

    pub(crate) fn extend(&mut self, other: Self) {
        self.components.extend(other.components);
        for (id, text) in other.texts {
            self.texts.entry(id).or_insert(text);
        }
    }

    /// Fails unless a component covers each of `files`.
    pub(crate) fn check_covers<'a>(&self, mut files: impl Iterator<Item = &'a str>) -> io::Result<()> {
        let covered: Vec<&String> = self.components.iter().flat_map(|component| &component.paths).collect();
        match files.find(|file| !covered.iter().any(|path| Path::new(file).starts_with(path))) {
            Some(file) => Err(io::Error::other(format!(
                "{file} has no licence notice; docs/reference/licences.md explains how to add one"
            ))),
            None => Ok(()),
        }
    }

    /// Returns the notice files to include in a release, each as a name and its content.
    pub(crate) fn files(&self) -> io::Result<[(String, Vec<u8>); 2]> {
        Ok([
            (TEXT_FILE.to_owned(), zstd::bulk::compress(self.to_text().as_bytes(), ZSTD_LEVEL)?),
            (LIST_FILE.to_owned(), zstd::bulk::compress(&serde_json::to_vec(self)?, ZSTD_LEVEL)?),
        ])
    }

    pub(crate) fn decode(file: &[u8]) -> io::Result<Self> {
        Ok(serde_json::from_slice(&zstd::decode_all(file)?)?)
    }
}

pub(crate) fn cannot_read(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))
}
