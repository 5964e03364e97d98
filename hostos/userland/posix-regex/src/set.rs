//! Sets of characters: brackets, `.`, `\w` and the like.

use crate::Options;
use crate::encoding::{Encoding, INVALID};

pub(crate) type Class = fn(char) -> bool;

/// A part of a set.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Member {
    Range(u32, u32),
    Class(Class),
}

/// Returns the class that `[:name:]` means.
pub(crate) fn class(name: &[u8]) -> Option<Class> {
    Some(match name {
        b"alnum" => char::is_alphanumeric,
        b"alpha" => char::is_alphabetic,
        b"blank" => |c| c == '\t' || is_space(c) && !c.is_control(),
        b"cntrl" => char::is_control,
        b"digit" => |c| c.is_ascii_digit(),
        b"graph" => |c| !c.is_control() && !is_space(c),
        b"lower" => char::is_lowercase,
        b"print" => |c| !c.is_control(),
        b"punct" => |c| !c.is_control() && !is_space(c) && !c.is_alphanumeric(),
        b"space" => is_space,
        b"upper" => char::is_uppercase,
        b"xdigit" => |c| c.is_ascii_hexdigit(),
        _ => return None,
    })
}

/// Returns whether `c` is whitespace. As in glibc, no-break spaces are not.
pub(crate) fn is_space(c: char) -> bool {
    c.is_whitespace() && !matches!(c, '\u{a0}' | '\u{2007}' | '\u{202f}')
}

pub(crate) fn is_word(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

#[derive(Debug, Clone)]
pub(crate) struct Set {
    members: Vec<Member>,
    is_negated: bool,
    options: Options,
    /// A bitmap of the ASCII characters in the set.
    ascii: u128,
}

impl Set {
    pub(crate) fn new(members: Vec<Member>, is_negated: bool, options: Options) -> Self {
        let mut set = Self { members, is_negated, options, ascii: 0 };
        set.ascii = (0..128).filter(|code| set.compute(*code)).fold(0, |bits, code| bits | 1 << code);
        set
    }

    /// Returns the length of the first character of `text` if that character is in the set.
    #[inline]
    pub(crate) fn accept(&self, text: &[u8]) -> Option<usize> {
        let &byte = text.first()?;
        if byte.is_ascii() {
            return (self.ascii >> byte & 1 == 1).then_some(1);
        }
        let (code, length) = self.options.encoding.first(text)?;
        self.compute(code).then_some(length)
    }

    /// Returns whether a character of the set may start with this byte.
    pub(crate) fn may_start_with(&self, byte: u8) -> bool {
        self.options.encoding == Encoding::Utf8 && byte >= 0xC0 || self.accept(&[byte]).is_some()
    }

    fn compute(&self, code: u32) -> bool {
        let Options { encoding, ignore_case, .. } = self.options;
        let has = |code: u32| {
            self.members.iter().any(|member| match *member {
                Member::Range(first, last) => (first..=last).contains(&code),
                Member::Class(class) => encoding.known(code).is_some_and(class),
            })
        };
        let is_listed = has(code) || ignore_case && (has(encoding.lower(code)) || has(encoding.upper(code)));
        if self.is_negated { !is_listed && code < INVALID } else { is_listed }
    }
}
