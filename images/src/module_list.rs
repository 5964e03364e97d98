//! Reads the lists in `modules/`, which say which kernel modules an image has and when they are loaded.

use std::fs;
use std::path::Path;

use crate::modinfo;
use crate::modules::ModulesError;

/// What lists request, by section: names of modules, and directories, which end with a slash.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) root: Vec<String>,
    pub(crate) trial: Vec<String>,
    pub(crate) disk: Vec<String>,
    pub(crate) early: Vec<String>,
    pub(crate) late: Vec<String>,
    pub(crate) idle: Vec<String>,
    pub(crate) devices: Vec<String>,
    pub(crate) spare: Vec<String>,
    /// Left out of all directories.
    pub(crate) excluded: Vec<String>,
    /// Names of Debian's packages.
    pub(crate) firmware: Vec<String>,
    /// All lists, as they were read.
    pub(crate) text: String,
}

impl Wanted {
    /// Adds a list: `[section]` lines, words, `#` comments.
    pub(crate) fn read(&mut self, path: &Path) -> Result<(), ModulesError> {
        let text = fs::read_to_string(path)
            .map_err(|source| ModulesError::Read { path: path.to_owned(), source })?;
        self.add(&text, path)
    }

    /// The same for a list that was read from `path`.
    pub(crate) fn add(&mut self, text: &str, path: &Path) -> Result<(), ModulesError> {
        self.text += text;
        self.parse(text).map_err(|(line, problem)| ModulesError::List {
            path: path.to_owned(),
            line,
            problem,
        })
    }

    fn parse(&mut self, text: &str) -> Result<(), (usize, String)> {
        let mut section = "";
        for (line, number) in text.lines().zip(1..) {
            for word in line.split('#').next().unwrap_or_default().split_whitespace() {
                if word.starts_with('[') {
                    section = word;
                    self.section(word).ok_or_else(|| (number, format!("there is no section {word}")))?;
                    continue;
                }
                let is_module = !word.ends_with('/') && section != "[firmware]";
                let word = if is_module { modinfo::normal(word) } else { word.to_owned() };
                match (word.strip_prefix('!'), self.section(section)) {
                    (_, None) => return Err((number, format!("`{word}` is before the first section"))),
                    (Some(name), _) => self.excluded.push(name.to_owned()),
                    (None, Some(words)) => words.push(word),
                }
            }
        }
        Ok(())
    }

    fn section(&mut self, name: &str) -> Option<&mut Vec<String>> {
        Some(match name {
            "[root]" => &mut self.root,
            "[trial]" => &mut self.trial,
            "[disk]" => &mut self.disk,
            "[early]" => &mut self.early,
            "[late]" => &mut self.late,
            "[idle]" => &mut self.idle,
            "[devices]" => &mut self.devices,
            "[spare]" => &mut self.spare,
            "[firmware]" => &mut self.firmware,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_add_up() {
        let mut wanted = Wanted::default();
        wanted.parse("# x\n[root]\nloop # first\n\n[spare]\nnf-tables net/a-b/ !x-y\n").unwrap();
        wanted.parse("[root]\nsquashfs\n[firmware]\nfirmware-bnx2\n").unwrap();
        assert_eq!(wanted.root, ["loop", "squashfs"]);
        assert_eq!(wanted.spare, ["nf_tables", "net/a-b/"]);
        assert_eq!(wanted.excluded, ["x_y"]);
        assert_eq!(wanted.firmware, ["firmware-bnx2"]);
    }

    #[test]
    fn a_stray_line_is_refused_with_its_number() {
        assert_eq!(Wanted::default().parse("\nloop\n").unwrap_err().0, 2);
        assert_eq!(
            Wanted::default().parse("[boot]\n").unwrap_err(),
            (1, "there is no section [boot]".into())
        );
    }

    #[test]
    fn the_lists_of_the_images_parse() {
        for text in [include_str!("../modules/common.list"), include_str!("../modules/metal.list")] {
            Wanted::default().parse(text).unwrap();
        }
    }
}
