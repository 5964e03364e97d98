//! Character encodings. A character is either a single byte or a UTF-8 sequence.

/// The base code for invalid bytes. A byte that is not part of a valid sequence has the code `INVALID + byte`, which is
/// above all Unicode code points.
pub(crate) const INVALID: u32 = 0x11_0000;

/// The encoding that maps bytes to characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// The C locale: each byte is a character, and only ASCII has letters.
    Bytes,
    /// UTF-8. An invalid byte counts as one character, which matches only that byte.
    Utf8,
}

impl Encoding {
    /// Returns the encoding of the locale that `LC_ALL`, `LC_CTYPE` or `LANG` names.
    pub fn from_env() -> Self {
        let mut values =
            ["LC_ALL", "LC_CTYPE", "LANG"].into_iter().filter_map(|name| std::env::var(name).ok());
        let locale = values.find(|value| !value.is_empty()).unwrap_or_default();
        if locale.to_ascii_lowercase().replace('-', "").contains("utf8") { Self::Utf8 } else { Self::Bytes }
    }

    /// Returns the code and length of the first character.
    #[inline]
    pub fn first(self, text: &[u8]) -> Option<(u32, usize)> {
        let &lead = text.first()?;
        if lead.is_ascii() || self == Self::Bytes {
            return Some((lead.into(), 1));
        }
        let length = lead.leading_ones() as usize;
        let valid = text.get(..length).and_then(|bytes| str::from_utf8(bytes).ok()?.chars().next());
        Some(valid.map_or((INVALID + u32::from(lead), 1), |c| (c.into(), length)))
    }

    /// Returns the code and length of the last character.
    pub(crate) fn last(self, text: &[u8]) -> Option<(u32, usize)> {
        let ending =
            |length: usize| self.first(&text[text.len() - length..]).filter(|found| found.1 == length);
        let longest = if text.last()?.is_ascii() { 1 } else { text.len().min(4) };
        (1..=longest).rev().find_map(ending)
    }

    /// Returns the bytes of each character.
    pub fn chars(self, mut text: &[u8]) -> impl Iterator<Item = &[u8]> {
        std::iter::from_fn(move || text.split_off(..self.first(text)?.1))
    }

    /// Returns the number of characters.
    pub fn count(self, text: &[u8]) -> usize {
        if self == Self::Bytes || text.is_ascii() { text.len() } else { self.chars(text).count() }
    }

    /// Appends the character with this code.
    pub fn push(self, code: u32, out: &mut Vec<u8>) {
        match char::from_u32(code) {
            Some(c) if self == Self::Utf8 => out.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
            _ => out.push(code as u8),
        }
    }

    /// Converts text to upper case. A letter whose capital form is two letters is left unchanged.
    pub fn to_upper(self, text: &[u8]) -> Vec<u8> {
        self.convert(text, Self::upper)
    }

    /// Returns the text in lower case.
    pub fn to_lower(self, text: &[u8]) -> Vec<u8> {
        self.convert(text, Self::lower)
    }

    fn convert(self, mut text: &[u8], change: fn(Self, u32) -> u32) -> Vec<u8> {
        let mut out = Vec::with_capacity(text.len());
        while let Some((code, length)) = self.first(text) {
            self.push(change(self, code), &mut out);
            text = &text[length..];
        }
        out
    }

    pub(crate) fn upper(self, code: u32) -> u32 {
        self.known(code).and_then(|c| only(c.to_uppercase())).unwrap_or(code)
    }

    pub(crate) fn lower(self, code: u32) -> u32 {
        self.known(code).and_then(|c| only(c.to_lowercase())).unwrap_or(code)
    }

    /// Converts `code` to a `char` if the locale defines its properties. The C locale does so only for ASCII.
    pub(crate) fn known(self, code: u32) -> Option<char> {
        char::from_u32(code).filter(|c| c.is_ascii() || self == Self::Utf8)
    }
}

fn only(mut chars: impl ExactSizeIterator<Item = char>) -> Option<u32> {
    if chars.len() == 1 { chars.next().map(u32::from) } else { None }
}
