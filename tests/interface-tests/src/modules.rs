//! Reads crates as trees of modules, and follows `use` to where an item is defined.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use syn::{Item, UseTree, Visibility};

use crate::describe;

/// A module's path, beginning with its crate.
type Module = Vec<String>;
/// Re-exports of re-exports end long before this.
const DEPTH: usize = 8;

/// The library crates of a workspace, parsed when they are first needed.
#[derive(Default)]
pub struct Sources {
    unread: RefCell<BTreeMap<String, PathBuf>>,
    modules: RefCell<BTreeMap<Module, Rc<Vec<Item>>>>,
}

/// What a name stands for.
enum Found {
    Module(Module),
    /// With its crate.
    Item(String, Box<Item>),
    /// In another project's crate, or made by a macro.
    Unknown,
}

impl Sources {
    /// Of the crates in `AREA/NAME` below `root`.
    #[must_use]
    pub fn of_workspace(root: &Path) -> Self {
        let entries = |dir: &Path| dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
        let libraries = entries(root).flat_map(|area| entries(&area)).filter_map(|dir| {
            let name = dir.file_name()?.to_str()?.replace('-', "_");
            Some((name, dir.join("src/lib.rs"))).filter(|(_, file)| file.is_file())
        });
        Self { unread: RefCell::new(libraries.collect()), ..Self::default() }
    }

    /// Of crates that are one text each.
    #[must_use]
    pub fn of_texts(crates: &[(&str, &str)]) -> Self {
        let sources = Self::default();
        for (name, text) in crates {
            sources.add(vec![(*name).to_owned()], syn::parse_file(text).expect("Rust").items, Path::new(""));
        }
        sources
    }

    /// One line for each thing that a user of the crate can rely on.
    #[must_use]
    pub fn public_items(&self, name: &str) -> BTreeSet<String> {
        let (name, mut lines) = (name.replace('-', "_"), BTreeSet::new());
        self.list(std::slice::from_ref(&name), &name, &mut lines);
        lines
    }

    fn list(&self, module: &[String], path: &str, lines: &mut BTreeSet<String>) {
        for (name, found) in self.names(module, None, DEPTH) {
            let path = format!("{path}::{name}");
            match found {
                Found::Module(inner) if module.starts_with(&inner) => drop(lines.insert(path)),
                Found::Module(inner) => self.list(&inner, &path, lines),
                Found::Item(owner, item) => {
                    let modules = self.modules.borrow();
                    let beside =
                        modules.iter().filter(|(module, _)| module[0] == owner).flat_map(|(_, it)| it.iter());
                    lines.extend(
                        describe::item(&item, beside).into_iter().map(|fact| format!("{path}{fact}")),
                    );
                }
                Found::Unknown => drop(lines.insert(path)),
            }
        }
    }

    /// The public names of a module, or the one that is `wanted`, whatever its visibility.
    fn names(&self, module: &[String], wanted: Option<&str>, depth: usize) -> Vec<(String, Found)> {
        let mut names = Vec::new();
        let counts = |name: &str| wanted.is_none_or(|wanted| wanted == name);
        for item in self.items(module).iter().filter(|_| depth > 0) {
            let Some((visibility, name)) = describe::head(item) else { continue };
            let is_public = matches!(visibility, Visibility::Public(_));
            if wanted.is_none() && !is_public {
                continue;
            }
            if let Item::Use(import) = item {
                for (name, path) in imports(&import.tree, &[]) {
                    if name == "*" {
                        // Looking up a glob's own path through all other globs would never end.
                        let depth_of_path = usize::from(is_public && depth > 1);
                        if let Found::Module(from) = self.resolve(module, &path, depth_of_path) {
                            names.extend(self.names(&from, wanted, depth - 1));
                        }
                    } else if counts(&name) {
                        names.push((name, self.resolve(module, &path, depth - 1)));
                    }
                }
            } else if counts(&name) && matches!(item, Item::Mod(_)) {
                names.push((name.clone(), Found::Module([module, &[name]].concat())));
            } else if counts(&name) {
                names.push((name, Found::Item(module[0].clone(), Box::new(item.clone()))));
            }
        }
        names
    }

    fn resolve(&self, from: &[String], path: &[String], depth: usize) -> Found {
        let mut found = Found::Module(from.to_vec());
        for (index, part) in path.iter().enumerate() {
            let Found::Module(module) = found else { return Found::Unknown };
            found = match part.as_str() {
                "self" => Found::Module(module),
                "crate" => Found::Module(module[..1].to_vec()),
                "super" => Found::Module(module[..module.len() - 1].to_vec()),
                _ => {
                    // A function may have the name of its module.
                    let is_last = index + 1 == path.len();
                    let mut names = self.names(&module, Some(part), depth);
                    names.sort_by_key(|(_, found)| matches!(found, Found::Module(_)) != is_last);
                    let other_crate = || vec![part.clone()];
                    match names.pop() {
                        Some((_, found)) => found,
                        None if index == 0 && depth > 0 && !self.items(&other_crate()).is_empty() => {
                            Found::Module(other_crate())
                        }
                        None => Found::Unknown,
                    }
                }
            };
        }
        found
    }

    fn items(&self, module: &[String]) -> Rc<Vec<Item>> {
        let unread = self.unread.borrow_mut().remove(&module[0]);
        if let Some(file) = unread {
            self.add(module[..1].to_vec(), parse(&file), file.parent().expect("it is in src"));
        }
        self.modules.borrow().get(module).cloned().unwrap_or_default()
    }

    /// `dir` has the files of its modules.
    fn add(&self, module: Module, items: Vec<Item>, dir: &Path) {
        for item in &items {
            let Item::Mod(inner) = item else { continue };
            let dir = dir.join(inner.ident.to_string());
            let file = [dir.with_extension("rs"), dir.join("mod.rs")].into_iter().find(|file| file.is_file());
            let content = inner.content.clone().map(|(_, items)| items).or_else(|| Some(parse(&file?)));
            if inner.ident != "tests" {
                self.add(
                    [&module[..], &[inner.ident.to_string()]].concat(),
                    content.unwrap_or_default(),
                    &dir,
                );
            }
        }
        self.modules.borrow_mut().insert(module, Rc::new(items));
    }
}

fn parse(file: &Path) -> Vec<Item> {
    let text = std::fs::read_to_string(file).expect("a source file");
    syn::parse_file(&text).unwrap_or_else(|error| panic!("{}: {error}", file.display())).items
}

/// Each name that a `use` declares, or `*`, with its path.
fn imports(tree: &UseTree, prefix: &[String]) -> Vec<(String, Vec<String>)> {
    let with = |ident: &syn::Ident| [prefix, &[ident.to_string()]].concat();
    match tree {
        UseTree::Path(path) => imports(&path.tree, &with(&path.ident)),
        UseTree::Name(name) if name.ident == "self" => {
            vec![(prefix[prefix.len() - 1].clone(), prefix.to_vec())]
        }
        UseTree::Name(name) => vec![(name.ident.to_string(), with(&name.ident))],
        UseTree::Rename(rename) => vec![(rename.rename.to_string(), with(&rename.ident))],
        UseTree::Glob(_) => vec![("*".to_owned(), prefix.to_vec())],
        UseTree::Group(group) => group.items.iter().flat_map(|tree| imports(tree, prefix)).collect(),
    }
}
