//! Finds the library crates of a workspace, and reads them as trees of modules.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use proc_macro2::TokenStream;
use syn::{Item, ItemImpl, ItemMacro, ItemMod, UseTree, Visibility};

use crate::outline::outline;
use crate::{Interface, macros};

/// An index into [`Sources::modules`].
pub(crate) type ModuleId = usize;
/// An index into [`Sources::items`].
pub(crate) type ItemId = usize;

/// The top-level directories of crates that only developers run.
const DEVELOPMENT_AREAS: [&str; 4] = ["images", "target", "tests", "xtask"];
const DEVELOPMENT_SUFFIXES: [&str; 3] = ["-bench", "-sim", "-testbed"];

/// The declarations in some library crates.
#[derive(Default)]
pub struct Sources {
    pub(crate) crates: BTreeMap<String, ModuleId>,
    pub(crate) modules: Vec<Module>,
    pub(crate) items: Vec<(ModuleId, Item)>,
    pub(crate) impls: Vec<(ModuleId, ItemImpl)>,
    /// The macros of the crate that is being read.
    macro_definitions: Vec<(ModuleId, ItemMacro)>,
    macro_calls: Vec<(ModuleId, syn::Macro)>,
}

pub(crate) struct Module {
    pub(crate) crate_name: String,
    pub(crate) parent: Option<ModuleId>,
    /// The module's declarations by name. Glob imports have the name `*`.
    pub(crate) names: BTreeMap<String, Vec<(Visibility, Declaration)>>,
    /// The directory that holds the files of the submodules.
    dir: PathBuf,
}

pub(crate) enum Declaration {
    Module(ModuleId),
    Item(ItemId),
    Import(Vec<String>),
}

impl Sources {
    /// Reads the shipped crates at any depth below `root`. A crate's directory has the crate's name.
    #[must_use]
    pub fn of_workspace(root: &Path) -> Self {
        let mut sources = Self::default();
        let mut unvisited = subdirectories(root);
        unvisited.retain(|dir| !DEVELOPMENT_AREAS.iter().any(|area| dir.ends_with(area)));
        while let Some(dir) = unvisited.pop() {
            let name = dir.file_name().unwrap_or_default().to_string_lossy();
            let library = dir.join("src/lib.rs");
            if !dir.join("Cargo.toml").is_file() {
                unvisited.extend(subdirectories(&dir));
            } else if library.is_file() && !DEVELOPMENT_SUFFIXES.iter().any(|end| name.ends_with(end)) {
                sources.add_crate(&name, read(&library), dir.join("src"));
            }
        }
        sources
    }

    /// Reads crates that each consist of one source text.
    #[must_use]
    pub fn of_texts(crates: &[(&str, &str)]) -> Self {
        let mut sources = Self::default();
        for (name, text) in crates {
            sources.add_crate(name, syn::parse_str(text).and_then(parse).expect("Rust"), PathBuf::new());
        }
        sources
    }

    /// The lines of the [`Interface`] that are about one crate.
    #[must_use]
    pub fn public_items(&self, name: &str) -> BTreeSet<String> {
        let prefix = format!("{}::", name.replace('-', "_"));
        Interface::of(self).lines().filter(|line| line.starts_with(&prefix)).map(str::to_owned).collect()
    }

    fn add_crate(&mut self, name: &str, items: Vec<Item>, dir: PathBuf) {
        let crate_name = name.replace('-', "_");
        let root = self.modules.len();
        assert!(self.crates.insert(crate_name.clone(), root).is_none(), "two crates are named {name}");
        self.modules.push(Module { crate_name, parent: None, names: BTreeMap::new(), dir });
        self.add_items(root, items);
        while let Some((module, call)) = self.macro_calls.pop() {
            self.add_items(module, self.expand(module, &call).unwrap_or_default());
        }
        self.macro_definitions.clear();
    }

    /// Expands a macro call. Returns `None` for a macro of another crate.
    fn expand(&self, module: ModuleId, call: &syn::Macro) -> Option<Vec<Item>> {
        let name = &call.path.segments.last()?.ident;
        let candidates = self.macro_definitions.iter().filter(|(_, it)| it.ident.as_ref() == Some(name));
        let (_, definition) = candidates.max_by_key(|(home, _)| *home == module)?;
        let items = macros::expand(&definition.mac.tokens, &call.tokens).and_then(|it| parse(it).ok());
        if items.is_none() {
            eprintln!("could not expand {name}! in {}", self.modules[module].dir.display());
        }
        items
    }

    fn add_items(&mut self, module: ModuleId, items: Vec<Item>) {
        for item in items {
            match item {
                Item::Mod(inner) => self.add_module(module, inner),
                Item::Impl(block) => self.impls.push((module, block)),
                Item::Macro(item) => self.add_macro(module, item),
                Item::Use(import) => {
                    for (name, path) in imports(&import.tree, &[]) {
                        self.declare(module, name, import.vis.clone(), Declaration::Import(path));
                    }
                }
                item => {
                    let Some((visibility, name)) = head(&item) else { continue };
                    self.declare(
                        module,
                        name.to_string(),
                        visibility.clone(),
                        Declaration::Item(self.items.len()),
                    );
                    self.items.push((module, item));
                }
            }
        }
    }

    fn add_module(&mut self, parent: ModuleId, declared: ItemMod) {
        let name = declared.ident.to_string();
        let dir = self.modules[parent].dir.join(name.trim_start_matches("r#"));
        let file = [dir.with_extension("rs"), dir.join("mod.rs")].into_iter().find(|file| file.is_file());
        let items = declared.content.map(|(_, items)| items).or_else(|| Some(read(&file?)));
        let module = self.modules.len();
        let crate_name = self.modules[parent].crate_name.clone();
        self.modules.push(Module { crate_name, parent: Some(parent), names: BTreeMap::new(), dir });
        self.declare(parent, name, declared.vis, Declaration::Module(module));
        self.add_items(module, items.unwrap_or_default());
    }

    fn add_macro(&mut self, module: ModuleId, item: ItemMacro) {
        let Some(name) = &item.ident else { return self.macro_calls.push((module, item.mac)) };
        if item.attrs.iter().any(|attribute| attribute.path().is_ident("macro_export")) {
            let root = self.root(module);
            self.declare(root, name.to_string(), syn::parse_quote!(pub), Declaration::Item(self.items.len()));
            self.items.push((root, Item::Macro(item.clone())));
        }
        self.macro_definitions.push((module, item));
    }

    fn declare(&mut self, module: ModuleId, name: String, visibility: Visibility, declaration: Declaration) {
        self.modules[module].names.entry(name).or_default().push((visibility, declaration));
    }

    pub(crate) fn root(&self, module: ModuleId) -> ModuleId {
        self.modules[module].parent.map_or(module, |parent| self.root(parent))
    }
}

/// Lists the subdirectories, except hidden ones and symbolic links.
fn subdirectories(dir: &Path) -> Vec<PathBuf> {
    let entries = dir.read_dir().unwrap_or_else(|error| panic!("{}: {error}", dir.display())).flatten();
    let visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    visible.filter(|entry| entry.file_type().is_ok_and(|it| it.is_dir())).map(|entry| entry.path()).collect()
}

fn read(file: &Path) -> Vec<Item> {
    let text = fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let tokens = text.parse::<TokenStream>().map_err(syn::Error::from);
    tokens.and_then(parse).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

fn parse(tokens: TokenStream) -> syn::Result<Vec<Item>> {
    Ok(syn::parse2::<syn::File>(outline(tokens))?.items)
}

pub(crate) fn head(item: &Item) -> Option<(&Visibility, &syn::Ident)> {
    Some(match item {
        Item::Const(it) => (&it.vis, &it.ident),
        Item::Enum(it) => (&it.vis, &it.ident),
        Item::Fn(it) => (&it.vis, &it.sig.ident),
        Item::Static(it) => (&it.vis, &it.ident),
        Item::Struct(it) => (&it.vis, &it.ident),
        Item::Trait(it) => (&it.vis, &it.ident),
        Item::Type(it) => (&it.vis, &it.ident),
        _ => return None,
    })
}

pub(crate) fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

/// Returns each name that a `use` declaration imports, with the path that it refers to. A glob import has the name `*`.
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
