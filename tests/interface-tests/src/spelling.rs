//! Writes each type in one canonical form, regardless of how the module that uses it has imported or aliased it.

use std::collections::BTreeMap;

use proc_macro2::Span;
use quote::ToTokens;
use syn::visit_mut::{self, VisitMut};
use syn::{GenericArgument, Ident, Item, Path, PathArguments, PathSegment, Type};

use crate::modules::{ItemId, ModuleId, Sources};
use crate::resolve::{Resolver, Target};

/// The placeholder for a type or trait that other crates cannot name.
pub(crate) const PRIVATE: &str = "__private";

/// Rewrites the paths in a declaration.
#[derive(Clone, Copy)]
pub(crate) struct Spelling<'a> {
    pub(crate) sources: &'a Sources,
    /// The preferred public path of each item.
    pub(crate) paths: &'a BTreeMap<ItemId, String>,
    /// Where the declaration is.
    pub(crate) module: ModuleId,
    /// The item that is spelled `Self`.
    pub(crate) subject: ItemId,
}

impl Spelling<'_> {
    pub(crate) fn of_type(mut self, of: &Type) -> String {
        let mut of = of.clone();
        self.visit_type_mut(&mut of);
        text(&of)
    }

    pub(crate) fn of_path(mut self, of: &Path) -> String {
        let mut of = of.clone();
        self.visit_path_mut(&mut of);
        text(&of)
    }

    pub(crate) fn of_generics(mut self, of: &syn::Generics) -> String {
        let mut of = of.clone();
        self.visit_generics_mut(&mut of);
        text(&of) + text(&of.where_clause).trim_end_matches(',')
    }

    /// The type that an alias stands for.
    fn expanded(mut self, of: &Type) -> Option<Type> {
        let Type::Path(syn::TypePath { qself: None, path, .. }) = of else { return None };
        let Target::Item(id) = Resolver::new(self.sources).type_of(self.module, path)? else { return None };
        let (module, Item::Type(alias)) = &self.sources.items[id] else { return None };
        let mut alias = alias.clone();
        Self { module: *module, ..self }.visit_item_type_mut(&mut alias);

        let mut given = path.segments.last()?.arguments.clone();
        self.visit_path_arguments_mut(&mut given);
        let mut given = types_in(given).into_iter();
        let arguments = alias.generics.type_params().filter_map(|parameter| {
            Some((parameter.ident.clone(), given.next().or_else(|| Some(parameter.default.clone()?.1))?))
        });
        Substitution { types: arguments.collect() }.visit_type_mut(&mut alias.ty);
        Some(*alias.ty)
    }
}

impl VisitMut for Spelling<'_> {
    fn visit_type_mut(&mut self, of: &mut Type) {
        match self.expanded(of) {
            Some(expanded) => *of = expanded,
            None => visit_mut::visit_type_mut(self, of),
        }
    }

    fn visit_path_mut(&mut self, path: &mut Path) {
        visit_mut::visit_path_mut(self, path);
        let name = match Resolver::new(self.sources).type_of(self.module, path) {
            Some(Target::Item(id)) if id == self.subject => "Self".to_owned(),
            Some(Target::Item(id)) => self.paths.get(&id).map_or(PRIVATE, String::as_str).to_owned(),
            Some(Target::Foreign(path)) => foreign(&path),
            Some(Target::Module(_)) | None => return,
        };
        let arguments = path.segments.pop().expect("a path has a segment").arguments;
        let segment =
            |word: &str| PathSegment::from(Ident::new(word.trim_start_matches("r#"), Span::call_site()));
        *path = Path { leading_colon: None, segments: name.split("::").map(segment).collect() };
        path.segments.last_mut().expect("a name has a segment").arguments = arguments;
    }
}

/// Spells a third-party item by its crate and name only, since it may be exported in several modules.
pub(crate) fn foreign(path: &[String]) -> String {
    let path: Vec<&str> = path.iter().map(String::as_str).collect();
    match path[..] {
        ["std", module @ ("io" | "fmt"), name @ ("Error" | "Result" | "Write")] => {
            format!("{module}::{name}")
        }
        ["std" | "core" | "serde" | "thiserror", .., name] => name.to_owned(),
        [home, .., name] => format!("{home}::{name}"),
        _ => path.concat(),
    }
}

fn types_in(arguments: PathArguments) -> Vec<Type> {
    let PathArguments::AngleBracketed(list) = arguments else { return Vec::new() };
    let as_type = |argument| if let GenericArgument::Type(it) = argument { Some(it) } else { None };
    list.args.into_iter().filter_map(as_type).collect()
}

/// Replaces type parameters with their arguments.
struct Substitution {
    types: BTreeMap<Ident, Type>,
}

impl VisitMut for Substitution {
    fn visit_type_mut(&mut self, of: &mut Type) {
        let name = if let Type::Path(it) = &*of { it.path.get_ident() } else { None };
        match name.and_then(|name| self.types.get(name)) {
            Some(argument) => *of = argument.clone(),
            None => visit_mut::visit_type_mut(self, of),
        }
    }
}

/// Formats tokens with spaces only between words, and without trailing commas.
pub(crate) fn text(of: &dyn ToTokens) -> String {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let text = of.to_token_stream().to_string().split(' ').fold(String::new(), |text, token| {
        let space = if text.ends_with(is_word) && token.starts_with(is_word) { " " } else { "" };
        text + space + token
    });
    if text.contains(',') { text.replace(",>", ">").replace(",)", ")") } else { text }
}
