//! Expands `$name` and `${…}` by looking up the value and appending the result.

use super::buffer::{Mark, Purpose};
use super::parts::Expander;
use super::{operators, slice, transform};
use crate::ast::{Fallback, Operator, Parameter, Word};
use crate::options::Flag;
use crate::place::{Place, Selector};
use crate::text::{self, Reference, decimal, show};
use crate::variables::Attribute;
use crate::{Bytes, Error, Host, Result, arithmetic};

/// The value of a parameter.
pub(super) enum Operand {
    Unset,
    One(Bytes),
    Many(Vec<Bytes>),
}

impl Operand {
    pub(super) fn map(self, mut change: impl FnMut(&[u8]) -> Bytes) -> Self {
        match self {
            Self::Unset => Self::Unset,
            Self::One(text) => Self::One(change(&text)),
            Self::Many(items) => Self::Many(items.iter().map(|item| change(item)).collect()),
        }
    }
}

impl Expander<'_> {
    pub(super) fn parameter(&mut self, parameter: &Parameter, mark: Mark) -> Result<()> {
        let host = &mut *self.host;
        let mut place = locate(host, &parameter.name)?.select(host, parameter.subscript.as_ref())?;
        let is_reference = || host.state().variables.has(&parameter.name, Attribute::Reference);
        let yields_name = parameter.is_indirect && parameter.subscript.is_none() && is_reference();
        if parameter.is_indirect && !yields_name {
            place = follow(host, &place)?;
        }
        let operand = match &parameter.operator {
            Operator::Names { is_joined } => {
                place.selector = Selector::All { is_joined: *is_joined };
                Operand::Many(names(host, &parameter.name))
            }
            Operator::Keys => {
                let entries = place.variable(host).into_iter().flat_map(|variable| variable.value.entries());
                Operand::Many(entries.map(|(key, _)| key.text()).collect())
            }
            Operator::Length => Operand::One(decimal(length(host, &place)?)),
            Operator::Slice { offset, length } => slice::apply(host, &place, offset, length.as_ref())?,
            Operator::Transform(letter) => transform::apply(host, &place, *letter)?,
            Operator::Fallback { kind, if_empty, word } => {
                let operand = if yields_name {
                    Operand::One(place.name.as_bytes().into())
                } else {
                    fetch(host, &place)
                };
                let is_missing = self.is_missing(&operand, &place, *if_empty, mark);
                match (kind, is_missing) {
                    (Fallback::Alternative, false) | (Fallback::Default, true) => {
                        return self.parts(&word.parts, mark);
                    }
                    (Fallback::Assign, true) => assign_default(self.host, &place, word)?,
                    (Fallback::Error, true) => {
                        return Err(missing(&place, &super::text(self.host, word)?, *if_empty));
                    }
                    _ => operand,
                }
            }
            operator => {
                let operand = if yields_name {
                    Operand::One(place.name.as_bytes().into())
                } else {
                    require(host, &place)?
                };
                operators::apply(host, operand, operator)?
            }
        };
        match operand {
            Operand::Unset => {}
            Operand::One(text) => self.out.push(&text, mark),
            Operand::Many(items) if let Some(glue) = self.glue(&parameter.operator, &place, mark) => {
                self.out.push(&items.join(&glue[..]), mark)
            }
            Operand::Many(items) => self.list(&items, is_joined(&place), mark),
        }
        Ok(())
    }

    /// Returns the separator with which to join array keys (`${!a[@]}`) or variable names (`${!prefix@}`) into one
    /// string. Returns `None` in the usual case, where bash treats them like array elements. There are two exceptions:
    ///
    /// - If `IFS` is empty, the `*` form gives a single field even without quotes.
    /// - If `IFS` is not empty and the result is a single string, as in an assignment, the `@` form is joined like the
    ///   `*` form. This does not apply to unquoted keys.
    fn glue(&self, operator: &Operator, place: &Place<'_>, mark: Mark) -> Option<Bytes> {
        let is_keys = match operator {
            Operator::Keys => true,
            Operator::Names { .. } => false,
            _ => return None,
        };
        let state = self.host.state();
        let separator = state.encoding().chars(state.separators()).next();
        match (self.out.purpose, separator, mark == Mark::Quoted) {
            (Purpose::Fields, None, false) if is_joined(place) => Some(if is_keys { " " } else { "" }.into()),
            (Purpose::Text, Some(separator), is_quoted) if is_quoted || !is_keys => Some(separator.to_vec()),
            _ => None,
        }
    }

    fn is_missing(&self, operand: &Operand, place: &Place<'_>, if_empty: bool, mark: Mark) -> bool {
        match operand {
            Operand::Unset => true,
            Operand::One(text) => if_empty && text.is_empty(),
            Operand::Many(items) => {
                let is_glued =
                    is_joined(place) && mark == Mark::Quoted && self.host.state().separators().is_empty();
                let is_empty = (is_glued || items.len() == 1) && items.iter().all(Vec::is_empty);
                items.is_empty() || (if_empty && is_empty)
            }
        }
    }

    fn list(&mut self, items: &[Bytes], is_joined: bool, mark: Mark) {
        let state = self.host.state();
        let separator = state.encoding().chars(state.separators()).next().unwrap_or_default();
        if self.out.purpose != Purpose::Fields {
            return self.out.push(&items.join(if is_joined { separator } else { b" " }), mark);
        }
        let stays_apart = if mark == Mark::Quoted { !is_joined } else { separator.is_empty() };
        if !stays_apart {
            return self.out.push(&items.join(separator), mark);
        }
        self.saw_empty_list |= items.is_empty();
        for (index, item) in items.iter().enumerate() {
            if index > 0 {
                self.out.push(b" ", Mark::Boundary);
            }
            if mark == Mark::Quoted { self.out.push_quoted(item) } else { self.out.push(item, mark) }
        }
    }
}

fn is_joined(place: &Place<'_>) -> bool {
    matches!(place.selector, Selector::All { is_joined: true })
}

/// Returns whether `name` is a variable rather than a positional or special parameter.
pub(super) fn is_variable(name: &str) -> bool {
    matches!(name.as_bytes(), [b'a'..=b'z' | b'A'..=b'Z' | b'_', ..])
}

fn locate<'a>(host: &mut dyn Host, name: &'a str) -> Result<Place<'a>> {
    match name {
        "@" | "*" => Ok(Place { name: name.into(), selector: Selector::All { is_joined: name == "*" } }),
        _ => Place::named(host, name),
    }
}

/// Resolves the indirection `${!pointer}`.
fn follow(host: &mut dyn Host, pointer: &Place<'_>) -> Result<Place<'static>> {
    let target = match fetch(host, pointer) {
        Operand::One(text) => text,
        Operand::Many(items) if !items.is_empty() => items.join(&b' '),
        _ if is_variable(&pointer.name) && pointer.variable(host).is_none() => {
            return Err(Error::about(&*pointer.name, "invalid indirect expansion"));
        }
        // No parameter has such a name, so it is unset.
        _ => return Ok(Place { name: format!("!{}", pointer.name).into(), selector: Selector::Whole }),
    };
    if text::is_digits(&target) || matches!(target[..], [b'@' | b'*' | b'#' | b'?' | b'-' | b'$' | b'!']) {
        return locate(host, &show(&target)).map(Place::into_owned);
    }
    let reference =
        Reference::whole(&target).ok_or_else(|| Error::about(&target, "invalid variable name"))?;
    arithmetic::nested(host, |host| Place::of(host, reference)).map(Place::into_owned)
}

fn fetch(host: &mut dyn Host, place: &Place<'_>) -> Operand {
    if is_variable(&place.name) {
        return match place.selector {
            Selector::All { .. } => {
                Operand::Many(place.variable(host).map(|it| it.value.items()).unwrap_or_default())
            }
            _ => place.get(host).map_or(Operand::Unset, |text| Operand::One(text.to_vec())),
        };
    }
    let state = host.state();
    let text = match &*place.name {
        "@" | "*" => return Operand::Many(state.arguments.clone()),
        "#" => Some(decimal(state.arguments.len())),
        "?" => Some(decimal(state.status)),
        "$" => Some(decimal(state.pid)),
        "!" => state.last_background.map(decimal),
        "-" => Some(state.options.letters()),
        digits => digits
            .parse()
            .ok()
            .and_then(|index| std::iter::once(&state.name).chain(&state.arguments).nth(index).cloned()),
    };
    text.map_or(Operand::Unset, Operand::One)
}

/// Returns a parameter's value. Under `set -u`, fails if the parameter is unset.
pub(super) fn require(host: &mut dyn Host, place: &Place<'_>) -> Result<Operand> {
    match fetch(host, place) {
        Operand::Unset if host.is_on(Flag::NoUnset) => Err(Error::unbound(&match &place.selector {
            Selector::Element(key) => format!("{}[{}]", place.name, show(&key.text())),
            _ if text::is_digits(place.name.as_bytes()) => format!("${}", place.name),
            _ => place.name.to_string(),
        })),
        operand => Ok(operand),
    }
}

fn length(host: &mut dyn Host, place: &Place<'_>) -> Result<usize> {
    if is_variable(&place.name) && !place.is_whole() {
        let count = place.variable(host).filter(|it| it.is_set()).map(|it| it.value.count());
        return match place.selector {
            _ if count.is_none() && host.is_on(Flag::NoUnset) => {
                Err(Error::about(&*place.name, "unbound variable"))
            }
            Selector::All { .. } => Ok(count.unwrap_or(0)),
            _ => Ok(host.state().encoding().count(place.get(host).unwrap_or_default())),
        };
    }
    Ok(match require(host, place)? {
        Operand::Unset => 0,
        Operand::One(text) => host.state().encoding().count(&text),
        Operand::Many(items) => items.len(),
    })
}

fn names(host: &dyn Host, prefix: &str) -> Vec<Bytes> {
    let visible = host.state().variables.visible().into_iter();
    visible
        .filter(|(name, variable)| name.starts_with(prefix) && variable.is_set())
        .map(|(name, _)| name.into())
        .collect()
}

fn assign_default(host: &mut dyn Host, place: &Place<'_>, word: &Word) -> Result<Operand> {
    if !is_variable(&place.name) {
        return Err(Error::new(format!("${}: cannot assign in this way", place.name)));
    }
    let text = super::text(host, word)?;
    place.set(host, text, false)?;
    Ok(fetch(host, place))
}

fn missing(place: &Place<'_>, message: &[u8], if_empty: bool) -> Error {
    let message = match message {
        [] if if_empty => "parameter null or not set".into(),
        [] => "parameter not set".into(),
        _ => show(message),
    };
    Error::about(&*place.name, &message).fatal()
}
