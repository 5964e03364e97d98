//! The notices of Debian's packages, from their control fields and copyright files.

use std::io;
use std::path::{Path, PathBuf};

use super::{Component, Part, Source, texts};
use crate::package::field;

/// The names of the texts in Debian's `/usr/share/common-licenses`, each with its SPDX ID. Copyright files only refer
/// to these texts, and a machine does not have that directory, so the notices must include the texts. The GFDL is left
/// out, because no documentation is taken from the packages.
const COMMON_LICENCES: [(&str, &str); 13] = [
    ("Apache-2.0", "Apache-2.0"),
    ("Artistic", "Artistic-1.0-Perl"),
    ("BSD", "BSD-3-Clause"),
    ("CC0-1.0", "CC0-1.0"),
    ("GPL", "GPL-3.0-only"),
    ("GPL-1", "GPL-1.0-only"),
    ("GPL-2", "GPL-2.0-only"),
    ("GPL-3", "GPL-3.0-only"),
    ("LGPL", "LGPL-3.0-only"),
    ("LGPL-2", "LGPL-2.0-only"),
    ("LGPL-2.1", "LGPL-2.1-only"),
    ("LGPL-3", "LGPL-3.0-only"),
    ("MPL-2.0", "MPL-2.0"),
];

/// The control fields of a binary package, and the distribution that it belongs to.
pub(crate) struct Control {
    fields: String,
    distribution: String,
    /// The Debian release, or `None` for a package of a Debian derivative.
    suite: Option<String>,
}

impl Control {
    pub(crate) fn of_debian(fields: &str, suite: &str) -> Self {
        Self::installed(fields.to_owned(), "debian", Some(suite))
    }

    pub(super) fn installed(fields: String, distribution: &str, codename: Option<&str>) -> Self {
        let suite = if distribution == "debian" { codename.map(str::to_owned) } else { None };
        Self { fields, distribution: distribution.to_owned(), suite }
    }

    pub(crate) fn name(&self) -> &str {
        field(&self.fields, "Package").unwrap_or_default()
    }

    pub(super) fn version(&self) -> &str {
        field(&self.fields, "Version").unwrap_or_default()
    }

    pub(super) fn purl(&self) -> String {
        format!("pkg:deb/{}/{}@{}", self.distribution, self.name(), self.version()).replace('+', "%2B")
    }

    pub(crate) fn component(&self, part: Part, name: &str, license: Option<&str>) -> Component {
        Component { purl: Some(self.purl()), ..Component::new(part, name, self.version(), license) }
    }

    /// Returns the source packages that this package was built from. For a signed or cross-compiled package, its own
    /// source package holds only signatures or build scripts. The actual code is in the source package named
    /// `upstream`, at the version given in `Built-Using`.
    pub(crate) fn sources(&self, upstream: &str) -> Vec<Source> {
        let parse = |text: &str| {
            let (name, version) = text.split_once('(').unwrap_or((text, self.version()));
            Source {
                name: name.trim().to_owned(),
                version: version.trim_matches(['=', ' ', ')']).to_owned(),
                suite: self.suite.clone(),
            }
        };
        let mut sources = vec![parse(field(&self.fields, "Source").unwrap_or(self.name()))];
        let built_using = field(&self.fields, "Built-Using").unwrap_or_default();
        sources.extend(built_using.split(',').map(parse).filter(|source| source.name == upstream));
        sources
    }

    /// The licence texts of the package, which is unpacked in `root`.
    pub(crate) fn texts(&self, root: &Path) -> io::Result<Vec<(String, String)>> {
        with_common_licences(&self.copyright_below(root))
    }

    pub(super) fn copyright_below(&self, root: &Path) -> PathBuf {
        root.join("usr/share/doc").join(self.name()).join("copyright")
    }
}

/// Returns a copyright file together with the common licence texts that it refers to.
pub(super) fn with_common_licences(copyright: &Path) -> io::Result<Vec<(String, String)>> {
    let text = texts::read(copyright)?;
    let mut files = Vec::new();
    for rest in text.split("/usr/share/common-licenses/").skip(1) {
        let mut words = rest.split(|it: char| !it.is_ascii_alphanumeric() && it != '-' && it != '.');
        let name = words.next().unwrap_or_default().trim_end_matches('.');
        if let Some((_, id)) = COMMON_LICENCES.iter().find(|(common, _)| *common == name) {
            files.extend(
                texts::standard(id).into_iter().map(|(_, text)| (format!("common-licenses/{name}"), text)),
            );
        }
    }
    files.push(("copyright".to_owned(), text));
    Ok(files)
}
