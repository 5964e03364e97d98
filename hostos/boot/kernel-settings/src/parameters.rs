//! Kernel parameters in the format of sysctl.d(5).

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use unit_file::glob;

use crate::{Problem, directories};

/// An assignment to one kernel parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameter {
    /// The path below `/proc/sys`, such as `net/ipv4/ip_forward`. It may have wildcards.
    pub path: String,
    /// The value, or `None` for a line that only excludes a parameter from patterns.
    pub value: Option<String>,
    /// Whether the line starts with `-`, so that a failure is ignored.
    pub may_fail: bool,
    /// The file name and line number of the assignment.
    pub place: String,
}

/// A parameter that could not be set.
#[derive(Debug)]
pub struct ParameterError {
    /// The assignment that failed.
    pub parameter: Parameter,
    /// The error from writing the parameter.
    pub source: io::Error,
}

impl ParameterError {
    /// Returns whether the kernel lacks the parameter. It may still appear with a module or a network interface.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        self.source.kind() == io::ErrorKind::NotFound
    }
}

impl std::fmt::Display for ParameterError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let value = self.parameter.value.as_deref().unwrap_or_default();
        let name = name_of(&self.parameter.path);
        write!(f, "{}: could not set {name} to '{value}': {}", self.parameter.place, self.source)
    }
}

/// The assignments from a set of files. If a parameter is assigned twice, the later assignment wins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameters {
    list: Vec<Parameter>,
    /// Lines without effect.
    pub problems: Vec<Problem>,
}

impl Parameters {
    /// Reads the assignments in `sysctl.d` below `root`, then those in `/etc/sysctl.conf`.
    #[must_use]
    pub fn read(root: &Path) -> Self {
        let mut all = Self::default();
        for path in Self::files(root) {
            all.add_file(&path);
        }
        all
    }

    /// Lists the files that [`Parameters::read`] reads. `sysctl.conf` comes last. Debian achieves the same order with a
    /// link in `sysctl.d`.
    pub(crate) fn files(root: &Path) -> Vec<PathBuf> {
        let mut files = directories::files(root, "sysctl.d");
        let old = root.join("etc/sysctl.conf");
        let real = |path: &PathBuf| path.canonicalize().ok();
        if old.is_file() && !files.iter().any(|file| real(file) == real(&old)) {
            files.push(old);
        }
        files
    }

    pub(crate) fn add_file(&mut self, path: &Path) {
        let lines = directories::lines(path, &mut self.problems);
        self.add_lines(lines);
    }

    pub(crate) fn add_text(&mut self, text: &str, shown: &str) {
        self.add_lines(directories::content(text, shown));
    }

    fn add_lines(&mut self, lines: Vec<(String, String)>) {
        for (place, line) in lines {
            match Parameter::parse(&line, &place) {
                Some(parameter) => {
                    self.list.retain(|known| known.path != parameter.path);
                    self.list.push(parameter);
                }
                None => {
                    let message =
                        format!("`{line}` is not an assignment such as `vm.swappiness = 10`, ignoring");
                    self.problems.push(Problem { place, message });
                }
            }
        }
    }

    /// Sets all parameters below `sys`, which is `/proc/sys` on a machine. Calls `set` for each success. Returns the
    /// failures, except those of assignments that are marked as allowed to fail.
    pub fn apply(&self, sys: &Path, mut set: impl FnMut(&Parameter)) -> Vec<ParameterError> {
        let mut failed = Vec::new();
        for parameter in &self.list {
            let Some(value) = &parameter.value else { continue };
            for path in self.expand(sys, &parameter.path) {
                let one = Parameter { path, ..parameter.clone() };
                match write(sys, &one.path, value) {
                    Ok(()) => set(&one),
                    Err(_) if one.may_fail => {}
                    Err(source) => failed.push(ParameterError { parameter: one, source }),
                }
            }
        }
        failed
    }

    /// What [`Parameters::apply`] would set.
    pub(crate) fn assignments(&self, sys: &Path) -> Vec<Parameter> {
        let with_values = self.list.iter().filter(|parameter| parameter.value.is_some());
        let each = |parameter: &Parameter| {
            let paths = self.expand(sys, &parameter.path).into_iter();
            paths.map(|path| Parameter { path, ..parameter.clone() }).collect::<Vec<_>>()
        };
        with_values.flat_map(each).collect()
    }

    /// Collects failed assignments for a retry, since a module may have added their parameters.
    #[must_use]
    pub fn only(errors: Vec<ParameterError>) -> Self {
        Self { list: errors.into_iter().map(|error| error.parameter).collect(), problems: Vec::new() }
    }

    /// Returns the existing parameters that match the pattern `path`, except for those that another line names
    /// explicitly. A path without wildcards is returned unchanged.
    fn expand(&self, sys: &Path, path: &str) -> Vec<String> {
        if !glob::is_pattern(path) {
            return vec![path.to_owned()];
        }
        let mut found = vec![String::new()];
        for part in path.split('/') {
            let below = |base: &String| {
                let entries = fs::read_dir(sys.join(base)).into_iter().flatten().flatten();
                let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
                let mut names: Vec<_> = names.filter(|name| glob::matches(part, name)).collect();
                names.sort();
                let joined = |name| if base.is_empty() { name } else { format!("{base}/{name}") };
                names.into_iter().map(joined).collect::<Vec<_>>()
            };
            found = found.iter().flat_map(below).collect();
        }
        found.retain(|path| !self.list.iter().any(|known| known.path == *path));
        found
    }
}

impl Parameter {
    /// Parses `name = value`, `-name = value` or `-name`.
    pub(crate) fn parse(line: &str, place: &str) -> Option<Self> {
        let (may_fail, rest) = line.strip_prefix('-').map_or((false, line), |rest| (true, rest));
        let (name, value) = match rest.split_once('=') {
            Some((name, value)) => (name, Some(value.trim().to_owned())),
            None if may_fail => (rest, None),
            None => return None,
        };
        let path = path_of(name.trim())?;
        Some(Self { path, value, may_fail, place: place.to_owned() })
    }
}

pub(crate) fn write(sys: &Path, path: &str, value: &str) -> io::Result<()> {
    // Never create the file, even if `sys` is an ordinary directory instead of /proc/sys.
    let mut file = fs::OpenOptions::new().write(true).open(sys.join(path))?;
    io::Write::write_all(&mut file, format!("{value}\n").as_bytes())
}

/// Converts a parameter's name to its path below `/proc/sys`. Whichever of `.` and `/` comes first is the separator. In
/// a dotted name, `/` means a literal dot: `net.ipv4.conf.eth0/200.forwarding` belongs to the interface `eth0.200`.
pub(crate) fn path_of(name: &str) -> Option<String> {
    let swapped = |c| match c {
        '.' => '/',
        '/' => '.',
        c => c,
    };
    let first = name.find(['.', '/']);
    let path: String = match first.map(|at| name.as_bytes()[at]) {
        Some(b'.') => name.chars().map(swapped).collect(),
        _ => name.to_owned(),
    };
    let path = path.trim_matches('/');
    (!path.is_empty() && !path.split('/').any(|part| part == ".." || part.is_empty()))
        .then(|| path.to_owned())
}

/// Converts a parameter's path to its dotted name.
pub(crate) fn name_of(path: &str) -> String {
    path.chars()
        .map(|c| {
            if c == '/' {
                '.'
            } else if c == '.' {
                '/'
            } else {
                c
            }
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sys() -> tempfile::TempDir {
        let sys = tempfile::tempdir().expect("a temporary directory");
        for path in ["vm/max_map_count", "net/conf/all/rp", "net/conf/eth0/rp", "net/conf/eth0.200/rp"] {
            let path = sys.path().join(path);
            fs::create_dir_all(path.parent().expect("has one")).expect("a directory");
            fs::write(path, "0\n").expect("a file");
        }
        sys
    }

    fn read(sys: &tempfile::TempDir, path: &str) -> String {
        fs::read_to_string(sys.path().join(path)).expect("readable").trim().to_owned()
    }

    #[test]
    fn names_have_two_spellings() {
        for (name, path) in [
            ("vm.max_map_count", "vm/max_map_count"),
            ("vm/max_map_count", "vm/max_map_count"),
            ("net.ipv4.conf.eth0/200.forwarding", "net/ipv4/conf/eth0.200/forwarding"),
            ("net/ipv4/conf/eth0.200/forwarding", "net/ipv4/conf/eth0.200/forwarding"),
        ] {
            assert_eq!(path_of(name).as_deref(), Some(path));
        }
        assert_eq!(name_of("net/ipv4/conf/eth0.200/forwarding"), "net.ipv4.conf.eth0/200.forwarding");
        assert_eq!(path_of("../../etc/passwd"), None);
        assert_eq!(path_of(""), None);
    }

    #[test]
    fn the_last_assignment_counts_and_patterns_leave_out_what_has_its_own() {
        let sys = sys();
        let mut parameters = Parameters::default();
        parameters.add_text("vm.max_map_count=1\nnet.conf.*.rp = 2\r\n-net.conf.eth0.rp\n# c\n", "a.conf");
        parameters.add_text(
            "vm/max_map_count = 262144\nnet.conf.all.rp=1\n-no.such=1\nno.other=1\nwhat\n",
            "b.conf",
        );
        let mut set = Vec::new();
        let failed = parameters.apply(sys.path(), |parameter| set.push(parameter.path.clone()));
        assert_eq!(read(&sys, "vm/max_map_count"), "262144");
        let values = ["all", "eth0", "eth0.200"].map(|link| read(&sys, &format!("net/conf/{link}/rp")));
        assert_eq!(values, ["1", "0", "2"]);
        assert_eq!(set, ["net/conf/eth0.200/rp", "vm/max_map_count", "net/conf/all/rp"]);
        assert_eq!(failed.len(), 1, "{failed:?}");
        assert!(failed[0].is_missing());
        assert!(
            failed[0].to_string().starts_with("b.conf:4: could not set no.other to '1': "),
            "{}",
            failed[0]
        );
        assert_eq!(parameters.problems[0].place, "b.conf:5");
    }
}
