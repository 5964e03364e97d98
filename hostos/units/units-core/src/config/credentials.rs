//! `LoadCredential=` and `SetCredential=`: secrets for one unit, as files that only its processes read.

use std::path::PathBuf;

use super::Section;

/// The credentials of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Credentials {
    /// The name of each credential to load, with the file or directory to copy.
    pub files: Vec<(String, PathBuf)>,
    /// The name and text of each literal credential, used if no file provides that name.
    pub texts: Vec<(String, String)>,
}

impl Credentials {
    pub(crate) fn parse(section: &Section<'_>) -> Self {
        let mut found = Self::default();
        for value in section.list("LoadCredential") {
            match value.split_once(':') {
                Some((name, path)) if valid(name) && path.starts_with('/') => {
                    found.files.retain(|(known, _)| known != name);
                    found.files.push((name.to_owned(), path.into()));
                }
                // A credential without a path would be inherited from the machine, which has no credentials.
                None if valid(&value) => {}
                _ => section.warn("LoadCredential", &value),
            }
        }
        for value in section.list("SetCredential") {
            match value.split_once(':') {
                Some((name, text)) if valid(name) => {
                    found.texts.retain(|(known, _)| known != name);
                    found.texts.push((name.to_owned(), text.to_owned()));
                }
                _ => section.warn("SetCredential", &value),
            }
        }
        found
    }

    /// Returns whether the service needs no directory of credentials.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.texts.is_empty()
    }
}

/// Returns whether a credential's name is a valid file name.
fn valid(name: &str) -> bool {
    !name.is_empty() && !matches!(name, "." | "..") && !name.contains('/') && name.len() <= 255
}
