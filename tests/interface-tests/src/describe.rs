//! What a user can rely on in one item, as one line for each fact. An addition that breaks nobody only adds lines.

use quote::ToTokens;
use syn::punctuated::Punctuated;
use syn::visit_mut::{self, VisitMut};
use syn::{
    Attribute, Fields, FnArg, ImplItem, Item, ItemImpl, Signature, Token, TraitItem, Type, Visibility,
};

/// The visibility and name of an item that has them; a `use` has no name of its own.
pub(crate) fn head(item: &Item) -> Option<(&Visibility, String)> {
    let (visibility, name) = match item {
        Item::Const(it) => (&it.vis, &it.ident),
        Item::Enum(it) => (&it.vis, &it.ident),
        Item::Fn(it) => (&it.vis, &it.sig.ident),
        Item::Mod(it) => (&it.vis, &it.ident),
        Item::Static(it) => (&it.vis, &it.ident),
        Item::Struct(it) => (&it.vis, &it.ident),
        Item::Trait(it) => (&it.vis, &it.ident),
        Item::Type(it) => (&it.vis, &it.ident),
        Item::Use(it) => return Some((&it.vis, String::new())),
        _ => return None,
    };
    Some((visibility, name.to_string()))
}

/// Each line continues the item's path. `beside` are the items of its crate.
pub(crate) fn item<'a>(item: &Item, beside: impl Iterator<Item = &'a Item>) -> Vec<String> {
    let mut lines = match item {
        Item::Const(it) => return vec![format!(": {}", of_type(&it.ty))],
        Item::Static(it) => return vec![format!(": {}", of_type(&it.ty))],
        Item::Fn(it) => return vec![signature(&it.sig)],
        Item::Type(it) => return vec![format!(" = {}", of_type(&it.ty))],
        Item::Struct(it) => [derives(&it.attrs), fields(&it.fields, &it.attrs, false)].concat(),
        Item::Enum(it) => {
            let mut lines = derives(&it.attrs);
            for variant in &it.variants {
                let facts = fields(&variant.fields, &variant.attrs, true).into_iter();
                lines.extend(facts.map(|fact| format!("::{}{fact}", variant.ident)));
            }
            let names = it.variants.iter().map(|variant| variant.ident.to_string());
            lines.extend(is_exhaustive(&it.attrs).then(|| list(" is one of", names)));
            lines
        }
        Item::Trait(it) => {
            let methods =
                it.items.iter().filter_map(|item| if let TraitItem::Fn(it) = item { Some(it) } else { None });
            let required =
                methods.clone().filter(|it| it.default.is_none()).map(|it| it.sig.ident.to_string());
            methods.map(|it| method(&it.sig)).chain([list(" requires", required)]).collect()
        }
        _ => Vec::new(),
    };
    let name = head(item).map(|(_, name)| name).unwrap_or_default();
    let blocks = beside.filter_map(|item| if let Item::Impl(block) = item { Some(block) } else { None });
    let is_own = |block: &&ItemImpl| matches!(&*block.self_ty, Type::Path(it) if it.path.segments.last().is_some_and(|last| last.ident == name));
    lines.extend(blocks.filter(is_own).flat_map(implemented));
    lines
}

fn implemented(block: &ItemImpl) -> Vec<String> {
    if let Some((_, path, _)) = &block.trait_ {
        return vec![format!(" impl {}", of_type(&syn::parse_quote!(#path)))];
    }
    let line = |item: &ImplItem| match item {
        ImplItem::Fn(it) if is_public(&it.vis) => Some(method(&it.sig)),
        ImplItem::Const(it) if is_public(&it.vis) => Some(format!("::{}: {}", it.ident, of_type(&it.ty))),
        _ => None,
    };
    block.items.iter().filter_map(line).collect()
}

/// A literal or a pattern may name all fields, if all are public and none may be added.
fn fields(fields: &Fields, attributes: &[Attribute], all_public: bool) -> Vec<String> {
    let public =
        || fields.iter().zip(fields.members()).filter(|(field, _)| all_public || is_public(&field.vis));
    let mut lines: Vec<String> =
        public().map(|(it, name)| format!(".{}: {}", text(&name), of_type(&it.ty))).collect();
    if public().count() == fields.len() && is_exhaustive(attributes) {
        lines.push(list("", public().map(|(_, name)| text(&name))));
    }
    lines
}

fn derives(attributes: &[Attribute]) -> Vec<String> {
    let lists = attributes.iter().filter(|attribute| attribute.path().is_ident("derive"));
    let traits = lists.flat_map(|list| list.parse_args_with(Punctuated::<Type, Token![,]>::parse_terminated));
    traits.flatten().map(|name| format!(" impl {}", of_type(&name))).collect()
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn is_exhaustive(attributes: &[Attribute]) -> bool {
    !attributes.iter().any(|attribute| attribute.path().is_ident("non_exhaustive"))
}

fn list(lead: &str, names: impl Iterator<Item = String>) -> String {
    let mut names: Vec<String> = names.collect();
    names.sort();
    format!("{lead} {{{}}}", names.join(", "))
}

fn method(of: &Signature) -> String {
    format!("::{}{}", of.ident, signature(of))
}

fn signature(of: &Signature) -> String {
    let mut of = of.clone();
    LastSegments.visit_signature_mut(&mut of);
    let types = of.inputs.iter().map(|input| match input {
        FnArg::Receiver(receiver) => text(&receiver.ty),
        FnArg::Typed(typed) => text(&typed.ty),
    });
    let (generics, types) = (text(&of.generics), types.collect::<Vec<_>>().join(","));
    format!("{generics}({types}){}{}", text(&of.output), if of.asyncness.is_some() { " async" } else { "" })
}

fn of_type(of: &Type) -> String {
    let mut of = of.clone();
    LastSegments.visit_type_mut(&mut of);
    text(&of)
}

/// With spaces only between words.
fn text(of: &dyn ToTokens) -> String {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    of.to_token_stream().to_string().split(' ').fold(String::new(), |text, token| {
        let space = if text.ends_with(is_word) && token.starts_with(is_word) { " " } else { "" };
        text + space + token
    })
}

/// Makes `std::path::PathBuf` and an imported `PathBuf` the same.
struct LastSegments;

impl VisitMut for LastSegments {
    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        path.leading_colon = None;
        path.segments = path.segments.last().cloned().into_iter().collect();
        visit_mut::visit_path_mut(self, path);
    }
}
