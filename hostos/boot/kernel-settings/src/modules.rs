//! Reads `modules-load.d` and `modprobe.d`: the modules to load at boot, and their parameters.

use std::path::Path;

use crate::{Problem, directories};

/// Returns the modules listed in `modules-load.d` below `root` and on the kernel command line.
#[must_use]
pub fn modules_to_load(root: &Path, command_line: &str) -> (Vec<String>, Vec<Problem>) {
    let mut problems = Vec::new();
    let mut names: Vec<String> = Vec::new();
    let mut add = |name: &str| {
        if !name.is_empty() && !names.iter().any(|known| normal(known) == normal(name)) {
            names.push(name.to_owned());
        }
    };
    let on_command_line =
        command_line.split_ascii_whitespace().filter_map(|word| word.strip_prefix("modules_load="));
    on_command_line.flat_map(|list| list.split(',')).for_each(&mut add);
    for path in directories::files(root, "modules-load.d") {
        for (_, line) in directories::lines(&path, &mut problems) {
            add(&line);
        }
    }
    (names, problems)
}

/// The module settings in `modprobe.d`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ModuleOptions {
    options: Vec<(String, String)>,
    blacklist: Vec<String>,
    /// Lines without effect.
    pub problems: Vec<Problem>,
}

impl ModuleOptions {
    /// Reads the files of `modprobe.d` below `root`.
    #[must_use]
    pub fn read(root: &Path) -> Self {
        let mut all = Self::default();
        for path in directories::files(root, "modprobe.d") {
            let lines = directories::lines(&path, &mut all.problems);
            let mut pending = String::new();
            for (place, line) in lines {
                match line.strip_suffix('\\') {
                    Some(start) => pending.push_str(start),
                    None => {
                        let whole = std::mem::take(&mut pending) + &line;
                        all.add(&whole, place);
                    }
                }
            }
        }
        all
    }

    fn add(&mut self, line: &str, place: String) {
        let mut words = line.split_ascii_whitespace();
        let keyword = words.next().unwrap_or_default();
        let module = words.next().unwrap_or_default();
        let rest = words.collect::<Vec<_>>().join(" ");
        match keyword {
            "options" if !rest.is_empty() => self.options.push((normal(module), rest)),
            "blacklist" if !module.is_empty() => self.blacklist.push(normal(module)),
            "options" | "blacklist" => {
                let message = format!("`{line}` names no module or no option, ignoring");
                self.problems.push(Problem { place, message });
            }
            _ => {
                let message =
                    format!("`{keyword}` is not supported, only `options` and `blacklist` are, ignoring");
                self.problems.push(Problem { place, message });
            }
        }
    }

    /// The parameters of a module, as the kernel takes them; empty if there are none.
    #[must_use]
    pub fn parameters(&self, module: &str) -> String {
        let own = self.options.iter().filter(|(name, _)| *name == normal(module));
        own.map(|(_, options)| options.as_str()).collect::<Vec<_>>().join(" ")
    }

    /// Returns whether a module is blacklisted. A blacklisted module is loaded only when it is requested by its own
    /// name.
    #[must_use]
    pub fn is_blacklisted(&self, module: &str) -> bool {
        self.blacklist.contains(&normal(module))
    }

    /// All modules with parameters.
    pub fn modules(&self) -> impl Iterator<Item = &str> {
        let mut names: Vec<_> = self.options.iter().map(|(name, _)| name.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        names.into_iter()
    }
}

/// Normalises a module's name, in which `-` and `_` are equivalent.
fn normal(name: &str) -> String {
    name.replace('-', "_")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn root(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().expect("a temporary directory");
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().expect("has one")).expect("a directory");
            fs::write(path, text).expect("a file");
        }
        root
    }

    #[test]
    fn modules_are_named_once() {
        let root = root(&[
            ("etc/modules-load.d/k8s.conf", "# for Kubernetes\r\nbr_netfilter\r\noverlay\r\n"),
            ("usr/lib/modules-load.d/a.conf", "br-netfilter\nwireguard\n"),
        ]);
        let (names, problems) = modules_to_load(root.path(), "quiet modules_load=nbd,overlay");
        assert_eq!(names, ["nbd", "overlay", "br-netfilter", "wireguard"]);
        assert!(problems.is_empty());
    }

    #[test]
    fn options_add_up_and_other_keywords_are_named() {
        let root = root(&[(
            "etc/modprobe.d/a.conf",
            "options nf-conntrack hashsize=1000\noptions nf_conntrack \\\n  acct=1\nblacklist pcspkr\n\
             install foo /bin/true\noptions loop\n",
        )]);
        let options = ModuleOptions::read(root.path());
        assert_eq!(options.parameters("nf_conntrack"), "hashsize=1000 acct=1");
        assert_eq!(options.parameters("loop"), "");
        assert!(options.is_blacklisted("pcspkr") && !options.is_blacklisted("loop"));
        let places: Vec<_> = options.problems.iter().map(ToString::to_string).collect();
        assert_eq!(places.len(), 2, "{places:?}");
        assert!(places[0].contains("a.conf:5: `install` is not supported"), "{places:?}");
    }
}
