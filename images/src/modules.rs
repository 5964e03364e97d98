//! Selects kernel modules according to the module lists, and sorts them into load order.
//!
//! The vm flavor strips the modules' signatures. Its kernel loads unsigned modules and only marks itself as tainted,
//! and the release's signature still covers the modules. The metal flavor keeps the signatures, because Secure Boot
//! requires them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use crate::{modinfo, packed};

/// Why modules could not be chosen.
#[derive(Debug, thiserror::Error)]
pub enum ModulesError {
    /// A module list has a syntax error.
    #[error("module list {}, line {line}: {problem}", path.display())]
    List {
        /// The path of the list.
        path: PathBuf,
        /// The line number, counted from 1.
        line: usize,
        /// What is wrong with the line.
        problem: String,
    },
    /// A file or directory of the kernel package could not be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// The path that could not be read.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The kernel lacks a requested module.
    #[error("the kernel has no module `{name}`, which {wanted_by} needs")]
    Missing {
        /// The name of the missing module.
        name: String,
        /// The module that needs the missing one, or the text `the list`.
        wanted_by: String,
    },
}

/// The modules of a kernel, found below its `kernel/` directory.
pub(crate) struct Modules {
    files: BTreeMap<String, PathBuf>,
    base: PathBuf,
}

impl Modules {
    /// Every module below `base`, which is `lib/modules/RELEASE` of an unpacked package.
    pub(crate) fn find(base: &Path) -> Result<Self, ModulesError> {
        let mut files = BTreeMap::new();
        let mut todo = vec![base.join("kernel")];
        while let Some(dir) = todo.pop() {
            let fail = |source| ModulesError::Read { path: dir.clone(), source };
            for entry in fs::read_dir(&dir).map_err(fail)? {
                let entry = entry.map_err(fail)?;
                let path = entry.path();
                if entry.file_type().map_err(fail)?.is_dir() {
                    todo.push(path);
                } else if let Some(stem) = entry.file_name().to_str().and_then(packed::module_name) {
                    files.insert(modinfo::normal(stem), path);
                }
            }
        }
        Ok(Self { files, base: base.to_owned() })
    }

    /// Expands a list's words to module names. A directory stands for all modules below it that are not `excluded`.
    pub(crate) fn expand(&self, words: &[String], excluded: &[String]) -> Result<Vec<String>, ModulesError> {
        let tree = self.base.join("kernel");
        let covers = |word: &String, (name, path): (&String, &PathBuf)| {
            word == name || (word.ends_with('/') && path.starts_with(tree.join(word)))
        };
        let mut names = Vec::new();
        for word in words {
            if let Some(optional) = word.strip_prefix('?') {
                names.extend(self.files.contains_key(optional).then(|| optional.to_owned()));
                continue;
            }
            if !word.ends_with('/') {
                names.push(word.clone());
                continue;
            }
            if !tree.join(word).is_dir() {
                return Err(ModulesError::Missing { name: word.clone(), wanted_by: "the list".to_owned() });
            }
            let below = self.files.iter().filter(|module| covers(word, *module));
            let kept = below.filter(|module| !excluded.iter().any(|word| covers(word, *module)));
            names.extend(kept.map(|(name, _)| name.clone()));
        }
        Ok(names)
    }

    /// Returns `names` and their dependencies in load order. Modules in `loaded` are skipped, and the returned modules
    /// are added to it.
    pub(crate) fn ordered(
        &self,
        names: &[String],
        loaded: &mut BTreeSet<String>,
    ) -> Result<Vec<Module>, ModulesError> {
        let mut order = Vec::new();
        for name in names {
            self.visit(name, "the list", loaded, &mut order)?;
        }
        Ok(order)
    }

    fn visit(
        &self,
        name: &str,
        wanted_by: &str,
        loaded: &mut BTreeSet<String>,
        order: &mut Vec<Module>,
    ) -> Result<(), ModulesError> {
        if !loaded.insert(name.to_owned()) {
            return Ok(());
        }
        let missing = || ModulesError::Missing { name: name.to_owned(), wanted_by: wanted_by.to_owned() };
        let path = self.files.get(name).ok_or_else(missing)?;
        let content =
            packed::read(path).map_err(|source| ModulesError::Read { path: path.clone(), source })?;
        let info = modinfo::parse(&content).unwrap_or_default();
        // Soft dependencies without a module file are names of algorithms, which the kernel requests by itself.
        let soft = info.soft_before.into_iter().filter(|name| self.files.contains_key(name));
        let needs: Vec<String> = soft.chain(info.depends).collect();
        for needed in &needs {
            self.visit(needed, name, loaded, order)?;
        }
        // Modules are stored uncompressed, because the image is compressed as a whole.
        let relative = path.strip_prefix(&self.base).expect("found below the base").with_file_name("");
        let file = path.file_name().and_then(|name| name.to_str()).and_then(packed::module_name);
        let file = format!("{}.ko", file.expect("it was found by its name"));
        order.push(Module {
            name: name.to_owned(),
            path: relative.join(file).to_string_lossy().into_owned(),
            needs,
            aliases: info.aliases,
            firmware: info.firmware,
            content,
        });
        Ok(())
    }
}

/// A module that was chosen.
#[derive(Default)]
pub(crate) struct Module {
    pub(crate) name: String,
    /// The module's path, relative to `lib/modules/RELEASE`.
    pub(crate) path: String,
    /// The names of the modules that must be loaded first.
    pub(crate) needs: Vec<String>,
    pub(crate) aliases: Vec<String>,
    /// The module's firmware files, relative to `lib/firmware`.
    pub(crate) firmware: Vec<String>,
    pub(crate) content: Vec<u8>,
}

/// The marker that the kernel's build appends to a module, after the signature.
const SIGNED: &[u8] = b"~Module signature appended~\n";
/// The size of `struct module_signature`, which ends with the signature's length in big-endian order.
const SIGNATURE_INFO: usize = 12;

impl Module {
    /// Removes the module's signature, for kernels that accept unsigned modules. This speeds up loading, since an
    /// emulated CPU needs ten milliseconds to check a signature.
    pub(crate) fn unsigned(mut self) -> Self {
        let bare = || {
            let info = self.content.strip_suffix(SIGNED)?;
            let length = u32::from_be_bytes(*info.last_chunk()?);
            info.len().checked_sub(SIGNATURE_INFO + usize::try_from(length).ok()?)
        };
        if let Some(length) = bare() {
            self.content.truncate(length);
        }
        self
    }
}

/// Renders `modules.dep` as depmod does: each file, followed by all its dependencies in reverse load order.
///
/// `modules` are in load order.
pub(crate) fn dependency_table(modules: &[&Module]) -> String {
    let line = |module: &&Module| {
        let needed = needed_paths(module, modules).into_iter().rev().map(|path| format!(" {path}"));
        format!("{}:{}\n", module.path, needed.collect::<String>())
    };
    modules.iter().map(line).collect()
}

/// Returns the paths of all modules that `module` depends on, in load order.
fn needed_paths<'a>(module: &Module, modules: &[&'a Module]) -> Vec<&'a str> {
    let mut all = BTreeSet::new();
    let mut todo: Vec<&String> = module.needs.iter().collect();
    while let Some(name) = todo.pop() {
        // What is built in, or loaded before the root, has no file here.
        let Some(at) = modules.iter().position(|module| module.name == *name) else { continue };
        if all.insert(at) {
            todo.extend(&modules[at].needs);
        }
    }
    all.into_iter().map(|at| modules[at].path.as_str()).collect()
}

/// Renders `load.devices`, which `hostos_stage1::drivers` reads. Each driver that has device patterns gets one line:
/// the files to load in load order, a tab, and the patterns of the devices that the driver supports.
pub(crate) fn device_table(drivers: &[Module], modules: &[&Module]) -> String {
    let mut table = String::new();
    for driver in drivers {
        let is_of_device =
            |alias: &&str| alias.contains(':') && !alias.contains(' ') && !alias.starts_with("devname:");
        let patterns: Vec<&str> = driver.aliases.iter().map(String::as_str).filter(is_of_device).collect();
        if !patterns.is_empty() {
            let mut files = needed_paths(driver, modules);
            files.push(&driver.path);
            table += &format!("{}\t{}\n", files.join(" "), patterns.join(" "));
        }
    }
    table
}

/// Renders `modules.devname` in depmod's format. It lists the character devices that load a module when they are
/// opened.
pub(crate) fn node_table(modules: &[&Module]) -> String {
    let line = |module: &&Module| {
        let alias = |prefix: &str| module.aliases.iter().find_map(|alias| alias.strip_prefix(prefix));
        let numbers = alias("char-major-")?.replace('-', ":");
        Some(format!("{} {} c{numbers}\n", module.name, alias("devname:")?))
    };
    modules.iter().filter_map(line).collect()
}

/// `modules.alias` as depmod writes it.
pub(crate) fn alias_table(modules: &[&Module]) -> String {
    let lines = modules.iter().flat_map(|module| {
        module.aliases.iter().map(move |alias| format!("alias {alias} {}\n", module.name))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_stands_for_what_is_below_it_and_not_excluded() {
        let base = tempfile::tempdir().unwrap();
        for file in ["net/a-1.ko", "net/b.ko", "net/deep/c.ko.xz", "net/old/d.ko", "network/e.ko"] {
            let path = base.path().join("kernel").join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        let modules = Modules::find(base.path()).unwrap();
        let names = modules.expand(&["z".into(), "net/".into()], &["b".into(), "net/old/".into()]);
        assert_eq!(names.unwrap(), ["z", "a_1", "c"]);
        assert_eq!(modules.expand(&["?b".into(), "?z".into()], &[]).unwrap(), ["b"]);
        assert!(modules.expand(&["nett/".into()], &[]).is_err());
    }

    #[test]
    fn tables_are_those_of_depmod() {
        let module = |name: &str, needs: &[&str]| Module {
            name: name.to_owned(),
            path: format!("kernel/{name}.ko"),
            needs: needs.iter().map(|name| (*name).to_owned()).collect(),
            aliases: vec![format!("rtnl-link-{name}")],
            ..Module::default()
        };
        let all = [module("llc", &["builtin"]), module("stp", &["llc"]), module("bridge", &["stp", "llc"])];
        let all: Vec<_> = all.iter().collect();
        assert_eq!(
            dependency_table(&all),
            "kernel/llc.ko:\nkernel/stp.ko: kernel/llc.ko\nkernel/bridge.ko: kernel/stp.ko kernel/llc.ko\n"
        );
        assert_eq!(alias_table(&all[2..]), "alias rtnl-link-bridge bridge\n");
        let aliases = ["pci:v1*", "devname:a/b", "char-major-10-236", "usb:v2*"].map(String::from).into();
        let driver = Module { aliases, ..module("nic", &["stp"]) };
        assert_eq!(node_table(&[all[0], &driver]), "nic a/b c10:236\n");
        assert_eq!(
            device_table(&[module("other", &[]), driver], &all),
            "kernel/llc.ko kernel/stp.ko kernel/nic.ko\tpci:v1* usb:v2*\n"
        );
    }

    #[test]
    fn a_signature_is_taken_off_and_nothing_else() {
        let module = |content: &[u8]| Module { content: content.to_vec(), ..Module::default() };
        let mut signed = b"ELFsignature".to_vec();
        signed.extend([0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 0, 9]);
        signed.extend(SIGNED);
        assert_eq!(module(&signed).unsigned().content, b"ELF");
        assert_eq!(module(b"ELF").unsigned().content, b"ELF");
        // An impossible length is not a signature.
        assert_eq!(module(SIGNED).unsigned().content, SIGNED);
    }
}
