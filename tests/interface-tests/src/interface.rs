//! Lists everything that other crates can rely on, as lines of the form `PATH FACT`.
//!
//! A fact refers to our types by one of their public paths. After a type was moved or renamed, a later release may
//! prefer another path. So the paths in a recorded fact are resolved again before the fact is compared.

use std::collections::{BTreeMap, BTreeSet};

use syn::Type;

use crate::describe;
use crate::modules::{ItemId, ModuleId, Sources};
use crate::resolve::{Namespace, Resolver, Target, namespace_of};
use crate::spelling::{self, PRIVATE, Spelling};

/// The public items of some crates.
pub struct Interface {
    lines: BTreeSet<String>,
    /// Maps each public path of a type to the path that facts use.
    preferred: BTreeMap<String, String>,
}

impl Interface {
    /// Collects the public items of all crates in `sources`.
    #[must_use]
    pub fn of(sources: &Sources) -> Self {
        let exports: Vec<_> =
            sources.crates.iter().flat_map(|(name, root)| exports(sources, name, &[*root])).collect();
        let paths = preferred_paths(sources, &exports);
        let facts = facts(sources, &paths);
        let mut lines = BTreeSet::new();
        let mut preferred = BTreeMap::new();
        for (path, target) in exports {
            match target {
                Target::Module(_) => lines.extend([format!("{path} mod")]),
                Target::Foreign(original) => {
                    lines.extend([format!("{path} = {}", spelling::foreign(&original))])
                }
                Target::Item(id) => {
                    lines.extend(facts[&id].iter().map(|fact| format!("{path} {fact}")));
                    if namespace_of(&sources.items[id].1) == Namespace::Types {
                        preferred.insert(path, paths[&id].clone());
                    }
                }
            }
        }
        Self { lines, preferred }
    }

    /// Returns the facts in alphabetical order.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().map(String::as_str)
    }

    /// Returns whether a fact that was recorded from an earlier release still holds for this interface.
    #[must_use]
    pub fn keeps(&self, line: &str) -> bool {
        if self.lines.contains(line) {
            return true;
        }
        let line = self.respelled(line);
        // A type that callers could not name may have got a public path.
        let Some(((start, _), (_, end))) = line.split_once(PRIVATE).zip(line.rsplit_once(PRIVATE)) else {
            return self.lines.contains(&line);
        };
        self.lines().any(|today| today.starts_with(start) && today.ends_with(end))
    }

    /// Rewrites a line recorded from an earlier release to use the current release's preferred paths.
    pub(crate) fn respelled(&self, line: &str) -> String {
        let Some((path, fact)) = line.split_once(' ') else { return line.to_owned() };
        // Replace the path separators, so that the `:` of a trait bound ends a path but `::` does not.
        let fact = fact.replace("::", "/");
        let ends_path = |c: char| !c.is_alphanumeric() && !"_/".contains(c);
        let mut respelled = format!("{path} ");
        for piece in fact.split_inclusive(ends_path) {
            let (word, end) = piece.split_at(piece.find(ends_path).unwrap_or(piece.len()));
            let word = word.replace('/', "::");
            respelled.extend([self.preferred.get(&word).unwrap_or(&word).as_str(), end]);
        }
        respelled
    }
}

/// Returns every public path below `path`. `modules` holds the modules along `path`.
fn exports(sources: &Sources, path: &str, modules: &[ModuleId]) -> Vec<(String, Target)> {
    let mut found = Vec::new();
    for (name, target) in Resolver::new(sources).exports(modules[modules.len() - 1]) {
        let path = format!("{path}::{name}");
        if let Target::Module(inner) = target
            && !modules.contains(&inner)
        {
            found.extend(exports(sources, &path, &[modules, &[inner]].concat()));
        }
        found.push((path, target));
    }
    found
}

/// The shortest path of each item in its own crate.
fn preferred_paths(sources: &Sources, exports: &[(String, Target)]) -> BTreeMap<ItemId, String> {
    let mut paths = BTreeMap::new();
    for (path, target) in exports {
        let Target::Item(id) = *target else { continue };
        let home = format!("{}::", sources.modules[sources.items[id].0].crate_name);
        let cost = |path: &str| (!path.starts_with(&home), path.len());
        let best = paths.entry(id).or_insert_with(|| path.clone());
        if cost(path) < cost(best) {
            best.clone_from(path);
        }
    }
    paths
}

fn facts(sources: &Sources, paths: &BTreeMap<ItemId, String>) -> BTreeMap<ItemId, Vec<String>> {
    let mut facts = BTreeMap::new();
    for &subject in paths.keys() {
        let (module, item) = &sources.items[subject];
        facts.insert(subject, describe::item(item, Spelling { sources, paths, module: *module, subject }));
    }
    for (module, block) in &sources.impls {
        if let Type::Path(implementor) = &*block.self_ty
            && let Some(Target::Item(subject)) = Resolver::new(sources).type_of(*module, &implementor.path)
            && let Some(lines) = facts.get_mut(&subject)
        {
            lines.extend(describe::implementation(
                block,
                Spelling { sources, paths, module: *module, subject },
            ));
        }
    }
    facts
}
