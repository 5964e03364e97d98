//! Reads the lists in `modules/`, which say which kernel modules an image has and when they are loaded.

use std::fs;
use std::path::Path;

use hostos_api::Arch;

use crate::modinfo;
use crate::modules::ModulesError;

/// The entries of the module lists, grouped by section. An entry is a module name, or a directory if it ends with a
/// slash.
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
    /// The modules to omit when directories are expanded.
    pub(crate) excluded: Vec<String>,
    /// The names of Debian's firmware packages.
    pub(crate) firmware: Vec<String>,
    /// All lists, as they were read.
    pub(crate) text: String,
}

impl Wanted {
    /// Adds the list in the file `path`, which consists of `[section]` lines, words and `#` comments. Words for
    /// architectures other than `arch` are omitted.
    pub(crate) fn read(&mut self, path: &Path, arch: Arch) -> Result<(), ModulesError> {
        let text = fs::read_to_string(path)
            .map_err(|source| ModulesError::Read { path: path.to_owned(), source })?;
        self.add(&text, path, arch)
    }

    /// Adds the list `text`, which was read from `path`. Words for other architectures than `arch` are omitted.
    pub(crate) fn add(&mut self, text: &str, path: &Path, arch: Arch) -> Result<(), ModulesError> {
        self.text += text;
        self.parse(text, arch).map_err(|(line, problem)| ModulesError::List {
            path: path.to_owned(),
            line,
            problem,
        })
    }

    fn parse(&mut self, text: &str, arch: Arch) -> Result<(), (usize, String)> {
        let mut section = "";
        for (line, number) in text.lines().zip(1..) {
            for word in line.split('#').next().unwrap_or_default().split_whitespace() {
                if word.starts_with('[') {
                    section = word;
                    self.section(word).ok_or_else(|| (number, format!("there is no section {word}")))?;
                    continue;
                }
                let (word, only) = word.split_once(':').unwrap_or((word, arch.name()));
                if only.parse::<Arch>().map_err(|error| (number, error.to_string()))? != arch {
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
        wanted.parse("# x\n[root]\nloop # first\n\n[spare]\nnf-tables net/a-b/ !x-y\n", Arch::Amd64).unwrap();
        wanted.parse("[root]\nsquashfs\n[firmware]\nfirmware-bnx2\n", Arch::Amd64).unwrap();
        assert_eq!(wanted.root, ["loop", "squashfs"]);
        assert_eq!(wanted.spare, ["nf_tables", "net/a-b/"]);
        assert_eq!(wanted.excluded, ["x_y"]);
        assert_eq!(wanted.firmware, ["firmware-bnx2"]);
    }

    #[test]
    fn a_word_may_be_for_one_architecture() {
        for (arch, expected) in [(Arch::Amd64, ["a", "c"]), (Arch::Arm64, ["b_1", "c"])] {
            let mut wanted = Wanted::default();
            wanted.parse("[root]\na:amd64 b-1:arm64 c\n", arch).unwrap();
            assert_eq!(wanted.root, expected);
        }
        assert_eq!(Wanted::default().parse("[root]\na:arm\n", Arch::Amd64).unwrap_err().0, 2);
    }

    #[test]
    fn a_stray_line_is_refused_with_its_number() {
        assert_eq!(Wanted::default().parse("\nloop\n", Arch::Amd64).unwrap_err().0, 2);
        assert_eq!(
            Wanted::default().parse("[boot]\n", Arch::Amd64).unwrap_err(),
            (1, "there is no section [boot]".into())
        );
    }

    #[test]
    fn the_lists_of_the_images_parse() {
        for text in [include_str!("../modules/common.list"), include_str!("../modules/metal.list")] {
            Wanted::default().parse(text, Arch::Amd64).unwrap();
        }
    }
}
