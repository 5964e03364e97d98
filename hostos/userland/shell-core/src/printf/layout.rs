//! The flags, width and precision of one conversion. As in C, the width and precision count bytes.

use crate::Bytes;

pub(super) struct Layout<'a> {
    pub(super) flags: &'a [u8],
    pub(super) is_left: bool,
    pub(super) width: usize,
    pub(super) precision: Option<usize>,
}

impl Layout<'_> {
    pub(super) fn text(&self, text: &[u8]) -> Bytes {
        self.pad(self.cut(text))
    }

    pub(super) fn cut<'t>(&self, text: &'t [u8]) -> &'t [u8] {
        self.precision.and_then(|length| text.get(..length)).unwrap_or(text)
    }

    pub(super) fn pad(&self, text: &[u8]) -> Bytes {
        let blanks = vec![b' '; self.width.saturating_sub(text.len())];
        if self.is_left { [text, &blanks].concat() } else { [&blanks, text].concat() }
    }

    pub(super) fn integer(&self, number: i128, letter: u8) -> Bytes {
        let signed = number.clamp(i64::MIN.into(), i64::MAX.into());
        let unsigned = if number.unsigned_abs() > u64::MAX.into() { u64::MAX } else { number as u64 };
        let marked = |prefix| if self.flags.contains(&b'#') && number != 0 { prefix } else { "" };
        let (prefix, digits) = match letter {
            b'u' => ("", unsigned.to_string()),
            b'o' => ("", format!("{}{unsigned:o}", marked("0"))),
            b'x' => (marked("0x"), format!("{unsigned:x}")),
            b'X' => (marked("0X"), format!("{unsigned:X}")),
            _ => (self.sign(signed < 0), signed.unsigned_abs().to_string()),
        };
        self.number(
            prefix,
            if number == 0 && self.precision == Some(0) { "" } else { &digits },
            self.precision,
        )
    }

    pub(super) fn sign(&self, is_negative: bool) -> &'static str {
        match is_negative {
            true => "-",
            false if self.flags.contains(&b'+') => "+",
            false if self.flags.contains(&b' ') => " ",
            false => "",
        }
    }

    pub(super) fn number(&self, prefix: &str, digits: &str, least_digits: Option<usize>) -> Bytes {
        let fills = self.flags.contains(&b'0') && !self.is_left;
        let least_digits =
            least_digits.unwrap_or(if fills { self.width.saturating_sub(prefix.len()) } else { 0 });
        let zeros = "0".repeat(least_digits.saturating_sub(digits.len()));
        self.pad([prefix, &zeros, digits].concat().as_bytes())
    }
}
