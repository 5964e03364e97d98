//! Follows a path through modules, imports and crates to the item that it names.

use std::collections::BTreeSet;

use syn::{Item, Type, Visibility};

use crate::modules::{Declaration, ItemId, ModuleId, Sources, is_public};

/// What a name stands for.
pub(crate) enum Target {
    Module(ModuleId),
    Item(ItemId),
    /// The path of an item whose source is not read, because the item is generated or is in another project's crate.
    Foreign(Vec<String>),
}

/// The namespace of a name. A function and a module may have the same name.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Namespace {
    Types,
    Values,
}

pub(crate) struct Resolver<'a> {
    sources: &'a Sources,
    /// The lookups in progress. Imports may form a cycle.
    stack: Vec<(ModuleId, String, Namespace)>,
}

impl<'a> Resolver<'a> {
    pub(crate) fn new(sources: &'a Sources) -> Self {
        Self { sources, stack: Vec::new() }
    }

    /// Returns the names that a module exports to other crates, with their targets.
    pub(crate) fn exports(&mut self, module: ModuleId) -> Vec<(String, Target)> {
        let mut exports = Vec::new();
        for name in self.public_names(module, &mut BTreeSet::new()) {
            for namespace in [Namespace::Types, Namespace::Values] {
                let target = self.lookup(module, &name, namespace, None);
                exports.extend(target.map(|target| (name.clone(), self.behind_alias(target))));
            }
        }
        exports
    }

    /// The type or trait that a path names in a module.
    pub(crate) fn type_of(&mut self, module: ModuleId, path: &syn::Path) -> Option<Target> {
        let path: Vec<String> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        let target = self.resolve(module, &path, Namespace::Types)?;
        Some(self.behind_alias(target))
    }

    /// Follows a type alias such as `type Old = New` to its target, as if it were a re-export. A renamed type keeps its
    /// old name through an alias, because an alias can be deprecated and a `use` cannot.
    fn behind_alias(&mut self, target: Target) -> Target {
        if let Target::Item(id) = target
            && let (module, Item::Type(alias)) = &self.sources.items[id]
            && let Type::Path(aliased) = &*alias.ty
            && let Some(last) = aliased.path.segments.last()
            && crate::spelling::text(&last.arguments) == crate::spelling::text(&alias.generics)
            && let Some(item @ Target::Item(_)) = self.type_of(*module, &aliased.path)
        {
            return item;
        }
        target
    }

    fn public_names(&mut self, module: ModuleId, visited: &mut BTreeSet<ModuleId>) -> BTreeSet<String> {
        let declared = self.sources.modules[module].names.keys();
        let mut names: BTreeSet<String> = declared.filter(|name| *name != "*").cloned().collect();
        for from in self.globs(module, None) {
            if visited.insert(from) {
                names.extend(self.public_names(from, visited));
            }
        }
        names
    }

    fn resolve(&mut self, from: ModuleId, path: &[String], namespace: Namespace) -> Option<Target> {
        let Some((name, parents)) = path.split_last() else { return Some(Target::Module(from)) };
        let module = match self.resolve(from, parents, Namespace::Types)? {
            Target::Module(module) => module,
            Target::Foreign(parents) => return Some(Target::Foreign([parents, vec![name.clone()]].concat())),
            Target::Item(_) => return None,
        };
        let found = match name.as_str() {
            "self" => Some(Target::Module(module)),
            "crate" => Some(Target::Module(self.sources.root(module))),
            "super" => self.sources.modules[module].parent.map(Target::Module),
            _ => self.lookup(module, name, namespace, Some(from)),
        };
        if found.is_some() || namespace == Namespace::Values {
            return found;
        }
        if parents.is_empty() {
            let root = self.sources.crates.get(name);
            return Some(root.map_or_else(|| Target::Foreign(path.to_vec()), |root| Target::Module(*root)));
        }
        let is_generated = self.lookup(module, name, Namespace::Values, Some(from)).is_none();
        is_generated
            .then(|| Target::Foreign(vec![self.sources.modules[module].crate_name.clone(), name.clone()]))
    }

    /// Looks a name up. `user` is the module that uses the name, or `None` for a program outside the workspace.
    fn lookup(
        &mut self,
        module: ModuleId,
        name: &str,
        namespace: Namespace,
        user: Option<ModuleId>,
    ) -> Option<Target> {
        let mut imports = Vec::new();
        for declaration in self.visible(module, name, user) {
            match *declaration {
                Declaration::Module(inner) if namespace == Namespace::Types => {
                    return Some(Target::Module(inner));
                }
                Declaration::Item(id) if namespace == namespace_of(&self.sources.items[id].1) => {
                    return Some(Target::Item(id));
                }
                Declaration::Import(ref path) => imports.push(path),
                _ => {}
            }
        }
        let lookup = (module, name.to_owned(), namespace);
        if self.stack.contains(&lookup) {
            return None;
        }
        self.stack.push(lookup);
        let found =
            imports.into_iter().find_map(|path| self.resolve(module, path, namespace)).or_else(|| {
                let importer = user.map(|_| module);
                self.globs(module, user)
                    .into_iter()
                    .find_map(|from| self.lookup(from, name, namespace, importer))
            });
        self.stack.pop();
        found
    }

    /// Returns the modules from which `module` has a glob import.
    fn globs(&mut self, module: ModuleId, user: Option<ModuleId>) -> Vec<ModuleId> {
        let mut modules = Vec::new();
        for declaration in self.visible(module, "*", user) {
            if let Declaration::Import(path) = declaration
                && let Some(Target::Module(from)) = self.resolve(module, path, Namespace::Types)
            {
                modules.push(from);
            }
        }
        modules
    }

    fn visible(&self, module: ModuleId, name: &str, user: Option<ModuleId>) -> Vec<&'a Declaration> {
        let sources = self.sources;
        let Some(declarations) = sources.modules[module].names.get(name) else { return Vec::new() };
        let is_visible = |visibility: &Visibility| {
            let scope =
                if matches!(visibility, Visibility::Inherited) { module } else { sources.root(module) };
            let mut around_user = std::iter::successors(user, |inner| sources.modules[*inner].parent);
            is_public(visibility) || around_user.any(|it| it == scope)
        };
        declarations.iter().filter(|(visibility, _)| is_visible(visibility)).map(|(_, it)| it).collect()
    }
}

pub(crate) fn namespace_of(item: &Item) -> Namespace {
    match item {
        Item::Const(_) | Item::Fn(_) | Item::Macro(_) | Item::Static(_) => Namespace::Values,
        _ => Namespace::Types,
    }
}
