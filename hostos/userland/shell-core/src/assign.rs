//! Assignments of strings and of whole arrays.

use crate::ast::{Assignment, Element, Part};
use crate::options::Flag;
use crate::place::{Place, Selector};
use crate::value::Key;
use crate::variables::Attribute;
use crate::{Bytes, Error, Host, Result, expand, parse, print, quote};

/// An element of `(…)` after expansion.
struct Item {
    subscript: Option<Bytes>,
    appends: bool,
    text: Bytes,
}

impl From<Bytes> for Item {
    fn from(text: Bytes) -> Self {
        Self { subscript: None, appends: false, text }
    }
}

/// Performs an assignment that stands alone, without a command after it.
pub fn perform(host: &mut dyn Host, assignment: &Assignment) -> Result<()> {
    let Element { subscript, appends, value } = &assignment.element;
    if let [Part::Array(elements)] = &value.parts[..] {
        if host.is_on(Flag::XTrace) {
            host.trace(&print::assignment(assignment, &value.text));
        }
        let place = Place::named(host, &assignment.name)?.select(host, subscript.as_ref())?;
        return store_elements(host, &place, elements, *appends);
    }
    let text = traced_value(host, assignment)?;
    Place::named(host, &assignment.name)?.select(host, subscript.as_ref())?.set(host, text, *appends)
}

/// Performs an assignment that applies to only one command, as in `A=1 cmd`. The caller must already have pushed a
/// scope for that command.
pub fn temporary(host: &mut dyn Host, assignment: &Assignment) -> Result<()> {
    let mut text = traced_value(host, assignment)?;
    let place = Place::named(host, &assignment.name)?;
    if assignment.element.subscript.is_some() {
        host.warn(&format!("{}: an array element cannot be assigned for one command", place.name));
    } else if host.state().variables.has(&place.name, Attribute::ReadOnly) {
        host.warn(&format!("{}: readonly variable", place.name));
    } else {
        if assignment.element.appends {
            text = [place.get(host).unwrap_or_default(), &text].concat();
        }
        host.state_mut().variables.bind_temporary(&place.name, text);
    }
    Ok(())
}

fn traced_value(host: &mut dyn Host, assignment: &Assignment) -> Result<Bytes> {
    let text = expand::assigned(host, &assignment.element.value)?;
    if host.is_on(Flag::XTrace) {
        let shown =
            if text.is_empty() { Bytes::new() } else { quote::traced(&text, host.state().encoding()) };
        host.trace(&print::assignment(assignment, &shown));
    }
    Ok(text)
}

/// Assigns a string to what `target` names, such as `a` or `a[1]`.
pub fn text(host: &mut dyn Host, target: &[u8], text: Bytes) -> Result<()> {
    Place::parse(host, target)?.set(host, text, false)
}

/// Replaces a variable with an indexed array.
pub fn list(host: &mut dyn Host, target: &[u8], items: Vec<Bytes>) -> Result<()> {
    let place = Place::parse(host, target)?;
    if place.is_associative(host) {
        return Err(Error::about(target, "not an indexed array"));
    }
    store(host, &place, items.into_iter().map(Item::from).collect(), false)
}

/// Parses, expands and assigns a text such as `(a [5]=b)`.
pub fn array(host: &mut dyn Host, place: &Place<'_>, text: &[u8], appends: bool) -> Result<()> {
    store_elements(host, place, &parse::array(text)?, appends)
}

fn store_elements(host: &mut dyn Host, place: &Place<'_>, elements: &[Element], appends: bool) -> Result<()> {
    let is_associative = place.is_associative(host);
    let items = expand_items(host, elements, is_associative)?;
    store(host, place, items, appends)
}

/// Expands the elements of an array literal, and returns them as fully quoted text that [`array`] can parse. Arrays are
/// passed to `declare` in this form, because their values must be expanded before `declare` runs. Otherwise the new
/// local variable could shadow a variable that the values refer to.
pub(crate) fn quoted_array(host: &mut dyn Host, elements: &[Element], is_associative: bool) -> Result<Bytes> {
    let quoted = |item: Item| {
        let operator: &[u8] = if item.appends { b"]+=" } else { b"]=" };
        let target =
            item.subscript.map(|subscript| [b"[", &quote::single(&subscript)[..], operator].concat());
        [target.unwrap_or_default(), quote::single(&item.text)].concat()
    };
    let items: Vec<Bytes> = expand_items(host, elements, is_associative)?.into_iter().map(quoted).collect();
    Ok([b"(", &items.join(&b' ')[..], b")"].concat())
}

fn expand_items(host: &mut dyn Host, elements: &[Element], is_associative: bool) -> Result<Vec<Item>> {
    let mut items = Vec::new();
    for Element { subscript, appends, value } in elements {
        if subscript.is_none() && !is_associative {
            items.extend(expand::fields(host, std::slice::from_ref(value))?.into_iter().map(Item::from));
            continue;
        }
        let subscript = subscript.as_ref().map(|word| expand::text(host, word)).transpose()?;
        let text =
            if is_associative { expand::associated(host, value)? } else { expand::assigned(host, value)? };
        items.push(Item { subscript, appends: *appends, text });
    }
    Ok(items)
}

fn store(host: &mut dyn Host, place: &Place<'_>, items: Vec<Item>, appends: bool) -> Result<()> {
    if !place.is_whole() {
        return Err(Error::about(&*place.name, "cannot assign list to array member"));
    }
    let variable = place.writable(host)?;
    variable.set(Attribute::Reference, false);
    variable.make_array();
    if !appends {
        variable.clear();
    }
    let mut next = variable.value.end();
    let is_associative = variable.has(Attribute::Associative);
    let is_pairs = is_associative && items.first().is_some_and(|item| item.subscript.is_none());
    let mut items = items.into_iter();
    while let Some(mut item) = items.next() {
        if is_pairs {
            let value = items.next().map(|value| value.text).unwrap_or_default();
            item.subscript = Some(std::mem::replace(&mut item.text, value));
        }
        let element = match item.subscript {
            Some(subscript) => place.clone().element(host, subscript)?,
            None if is_associative => {
                host.warn(&format!("{}: must use subscript when assigning associative array", place.name));
                continue;
            }
            None => Place { selector: Selector::Element(Key::Index(next)), ..place.clone() },
        };
        if let Selector::Element(Key::Index(index)) = element.selector {
            next = index.wrapping_add(1);
        }
        element.set(host, item.text, item.appends)?;
    }
    Ok(())
}
