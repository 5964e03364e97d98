//! Splits a file into its sections. Sections may repeat: each `[Address]` and each `[Route]` is separate.

use unit_file::UnitFile;

use super::Warning;

/// One section and what is set in it.
pub(super) struct Section {
    pub(super) name: String,
    pub(super) settings: Vec<Setting>,
}

/// A `Key=Value` setting with its line number.
#[derive(Clone, Debug)]
pub(super) struct Setting {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) line: usize,
}

/// The sections of a text in their order.
pub(super) fn settings(text: &str, warnings: &mut Vec<Warning>) -> Vec<Section> {
    let mut pieces: Vec<(usize, String)> = vec![(0, String::new())];
    for (index, line) in text.lines().enumerate() {
        if line.trim_start().starts_with('[') {
            pieces.push((index, String::new()));
        }
        let (_, piece) = pieces.last_mut().expect("there is always one");
        piece.push_str(line);
        piece.push('\n');
    }
    let mut sections = Vec::new();
    for (before, piece) in pieces {
        match UnitFile::parse(&piece) {
            Ok(file) => {
                warnings.extend(
                    file.problems
                        .into_iter()
                        .map(|problem| Warning { line: before + problem.line, message: problem.message }),
                );
                let Some(name) = file.sections.first() else { continue };
                let settings = file.assignments.into_iter().map(|assignment| Setting {
                    key: assignment.key,
                    value: assignment.value,
                    line: before + assignment.line,
                });
                sections.push(Section { name: name.clone(), settings: settings.collect() });
            }
            Err(error) => warnings.push(Warning { line: before + error.line, message: error.message }),
        }
    }
    sections
}

impl Setting {
    pub(super) fn boolean(&self) -> Result<bool, String> {
        unit_file::parse_bool(&self.value).ok_or_else(|| self.bad("yes or no"))
    }

    pub(super) fn mtu(&self) -> Result<u32, String> {
        let bytes = unit_file::parse_size(&self.value).and_then(|size| u32::try_from(size).ok());
        let sane = bytes.filter(|bytes| (68..=65_535).contains(bytes));
        sane.ok_or_else(|| self.bad("a number of bytes from 68 to 65535"))
    }

    pub(super) fn link_name(&self) -> Result<String, String> {
        let is_valid = crate::is_name(&self.value) && self.value.len() < 16;
        is_valid.then(|| self.value.clone()).ok_or_else(|| self.bad("a link's name of up to 15 characters"))
    }

    /// Adds each word of the value to `list`. An empty value clears the list.
    pub(super) fn list<T>(&self, list: &mut Vec<T>, read: impl Fn(&str) -> Option<T>) -> Result<(), String> {
        if self.value.is_empty() {
            list.clear();
            return Ok(());
        }
        for word in self.value.split_whitespace() {
            list.push(read(word).ok_or_else(|| format!("{}: `{word}` is not understood", self.key))?);
        }
        Ok(())
    }

    pub(super) fn bad(&self, wanted: &str) -> String {
        format!("{}= wants {wanted}, not `{}`", self.key, self.value)
    }

    pub(super) fn unknown(&self, section: &str) -> String {
        format!("{}= of [{section}] is not understood and not done", self.key)
    }
}
