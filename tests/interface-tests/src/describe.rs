//! Describes the public interface of one item, with one line per fact. A backward-compatible change only adds lines.

use syn::punctuated::Punctuated;
use syn::{
    Attribute, Fields, FnArg, ImplItem, Item, ItemEnum, ItemImpl, ItemTrait, Path, Receiver, ReceiverKind,
    ReturnType, Safety, Signature, Token, TraitItem, Type, TypeParamBound,
};

use crate::modules::is_public;
use crate::spelling::{PRIVATE, Spelling, text};

pub(crate) fn item(item: &Item, spelling: Spelling<'_>) -> Vec<String> {
    match item {
        Item::Const(it) => vec![format!("const {}", spelling.of_type(&it.ty))],
        Item::Static(it) => vec![format!("static {}", spelling.of_type(&it.ty))],
        Item::Fn(it) => vec![format!("fn{}", signature(&it.sig, spelling))],
        Item::Type(it) => {
            vec![format!("type{} = {}", spelling.of_generics(&it.generics), spelling.of_type(&it.ty))]
        }
        Item::Macro(_) => vec!["macro".to_owned()],
        Item::Struct(it) => {
            let head = vec![format!("struct{}", spelling.of_generics(&it.generics))];
            [head, derives(&it.attrs, spelling), fields(&it.fields, &it.attrs, None, spelling)].concat()
        }
        Item::Enum(it) => enumeration(it, spelling),
        Item::Trait(it) => contract(it, spelling),
        _ => Vec::new(),
    }
}

pub(crate) fn implementation(block: &ItemImpl, spelling: Spelling<'_>) -> Vec<String> {
    let member = |item: &ImplItem| match item {
        ImplItem::Fn(it) => Some(method(&it.sig, spelling)),
        ImplItem::Const(it) => Some(format!("const {}: {}", it.ident, spelling.of_type(&it.ty))),
        ImplItem::Type(it) => Some(format!(", {} = {}", it.ident, spelling.of_type(&it.ty))),
        _ => None,
    };
    // The outline has kept only the public members, and the associated types of a trait implementation.
    let members = block.items.iter().filter_map(member);
    let Some((path, _)) = &block.trait_ else { return members.collect() };
    let name = spelling.of_path(path).replace("Deserialize<'de>", "Deserialize");
    if name == "Drop" || name.contains(PRIVATE) {
        return Vec::new();
    }
    vec![format!("impl {name}{}", members.collect::<String>())]
}

fn enumeration(item: &ItemEnum, spelling: Spelling<'_>) -> Vec<String> {
    let mut lines = derives(&item.attrs, spelling);
    lines.push(format!("enum{}", spelling.of_generics(&item.generics)));
    for variant in &item.variants {
        lines.extend(fields(&variant.fields, &variant.attrs, Some(&variant.ident.to_string()), spelling));
    }
    if !has(&item.attrs, "non_exhaustive") {
        lines.push(list("is one of", item.variants.iter().map(|variant| variant.ident.to_string())));
    }
    lines
}

/// Describes what a trait offers its callers, and what it requires of its implementations.
fn contract(item: &ItemTrait, spelling: Spelling<'_>) -> Vec<String> {
    let mut lines = vec![format!("trait{}", spelling.of_generics(&item.generics))];
    let bound = |bound: &TypeParamBound| match bound {
        TypeParamBound::Trait(it) => spelling.of_path(&it.path),
        other => text(other),
    };
    let mut required: Vec<String> = item.supertraits.iter().map(bound).collect();
    for member in &item.items {
        let (name, has_default, line) = match member {
            TraitItem::Fn(it) => (&it.sig.ident, it.default.is_some(), method(&it.sig, spelling)),
            TraitItem::Const(it) => {
                (&it.ident, it.default.is_some(), format!("const {}: {}", it.ident, spelling.of_type(&it.ty)))
            }
            TraitItem::Type(it) => {
                (&it.ident, false, list(&format!("type {}", it.ident), it.bounds.iter().map(bound)))
            }
            _ => continue,
        };
        lines.push(line);
        required.extend((!has_default).then(|| name.to_string()));
    }
    lines.push(list("requires", required.into_iter()));
    lines
}

/// Describes the public fields. If all fields are public and the type is exhaustive, a further line says so, because
/// other crates can then list all fields in a literal or pattern.
fn fields(
    fields: &Fields,
    attributes: &[Attribute],
    variant: Option<&str>,
    spelling: Spelling<'_>,
) -> Vec<String> {
    let mut lines = Vec::new();
    let mut public = Vec::new();
    for (field, name) in fields.iter().zip(fields.members()) {
        if variant.is_some() || is_public(&field.vis) {
            lines.push(format!(
                "{}.{}: {}",
                variant.unwrap_or_default(),
                text(&name),
                spelling.of_type(&field.ty)
            ));
            public.push(text(&name));
        }
        if has(&field.attrs, "from") {
            lines.push(format!("impl From<{}>", spelling.of_type(&field.ty)));
        }
    }
    if public.len() == fields.len() && !has(attributes, "non_exhaustive") {
        lines.push(list(variant.unwrap_or("has only"), public.into_iter()));
    }
    lines
}

fn derives(attributes: &[Attribute], spelling: Spelling<'_>) -> Vec<String> {
    let lists = attributes.iter().filter(|attribute| attribute.path().is_ident("derive"));
    let paths = lists.flat_map(|list| list.parse_args_with(Punctuated::<Path, Token![,]>::parse_terminated));
    let mut lines = Vec::new();
    for path in paths.flatten() {
        if path.segments.last().is_some_and(|last| last.ident == "Error") {
            lines.extend(["impl Error".to_owned(), "impl Display".to_owned()]);
        } else {
            lines.push(format!("impl {}", spelling.of_path(&path)));
        }
    }
    lines
}

fn has(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident(name))
}

fn list(lead: &str, names: impl Iterator<Item = String>) -> String {
    let mut names: Vec<String> = names.collect();
    names.sort();
    format!("{lead} {{{}}}", names.join(", "))
}

fn method(of: &Signature, spelling: Spelling<'_>) -> String {
    format!("fn {}{}", of.ident, signature(of, spelling))
}

/// Returns the type that a `self` parameter stands for, such as `&mut Self`.
fn type_of(receiver: &Receiver) -> Type {
    match &receiver.kind {
        ReceiverKind::Reference(_, lifetime, mutability) => syn::parse_quote!(& #lifetime #mutability Self),
        ReceiverKind::Typed(_, written) => (**written).clone(),
        _ => syn::parse_quote!(Self),
    }
}

fn signature(of: &Signature, spelling: Spelling<'_>) -> String {
    let inputs = of.inputs.iter().map(|input| match input {
        FnArg::Receiver(receiver) => spelling.of_type(&type_of(receiver)).replace("Self", "self"),
        FnArg::Typed(typed) => spelling.of_type(&typed.ty),
    });
    let mut line =
        format!("{}({})", spelling.of_generics(&of.generics), inputs.collect::<Vec<_>>().join(","));
    if let ReturnType::Type(_, output) = &of.output {
        line += &format!("->{}", spelling.of_type(output));
    }
    line.extend(of.asyncness.map(|_| " async"));
    line.extend(matches!(of.safety, Safety::Unsafe(_)).then_some(" unsafe"));
    line
}
