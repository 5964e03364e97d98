//! Scalars, and how text is read as a number.

use std::rc::Rc;

/// A shared byte string. A string with only one owner is extended in place, so `all = all $0` takes linear time.
pub(crate) type Text = Rc<Vec<u8>>;

#[derive(Debug, Clone, Default)]
pub(crate) enum Value {
    /// An uninitialized value, which equals both 0 and the empty string.
    #[default]
    Unset,
    Number(f64),
    Text(Text),
    /// Text from outside the program, which is compared as a number if it looks like one.
    Input(Text),
}

impl Value {
    pub(crate) fn text(bytes: impl Into<Vec<u8>>) -> Self {
        Self::Text(Rc::new(bytes.into()))
    }

    pub(crate) fn input(bytes: impl Into<Vec<u8>>) -> Self {
        Self::Input(Rc::new(bytes.into()))
    }

    pub(crate) fn count(count: usize) -> Self {
        Self::Number(count as f64)
    }

    pub(crate) fn truth(is_true: bool) -> Self {
        Self::Number(is_true.into())
    }

    /// Converts the value to a number. Text yields its numeric prefix.
    pub(crate) fn to_number(&self) -> f64 {
        match self {
            Self::Unset => 0.0,
            Self::Number(number) => *number,
            Self::Text(text) | Self::Input(text) => decimal_prefix(text.trim_ascii()).0,
        }
    }

    /// Returns the number if this value is compared numerically.
    pub(crate) fn as_number(&self) -> Option<f64> {
        match self {
            Self::Unset | Self::Number(_) => Some(self.to_number()),
            Self::Text(_) => None,
            Self::Input(text) => {
                let text = text.trim_ascii();
                let (number, length) = decimal_prefix(text);
                (length > 0 && length == text.len()).then_some(number)
            }
        }
    }

    pub(crate) fn is_true(&self) -> bool {
        match (self.as_number(), self) {
            (None, Self::Text(text) | Self::Input(text)) => !text.is_empty(),
            (number, _) => number != Some(0.0),
        }
    }
}

/// Returns the decimal number at the start of `text`, and its length. Infinity and NaN need a sign and must end the
/// text, so that a word such as `nancy` is not a number.
fn decimal_prefix(text: &[u8]) -> (f64, usize) {
    let digits = |from: usize| from + text[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let sign = |at: usize| at + usize::from(matches!(text.get(at), Some(b'+' | b'-')));
    let mut end = digits(sign(0));
    if text.get(end) == Some(&b'.') {
        end = digits(end + 1);
    }
    if matches!(text.get(end), Some(b'e' | b'E')) && digits(sign(end + 1)) > sign(end + 1) {
        end = digits(sign(end + 1));
    }
    if sign(0) == 1 && [b"inf", b"nan"].iter().any(|word| text[1..].eq_ignore_ascii_case(*word)) {
        end = text.len();
    }
    str::from_utf8(&text[..end]).ok().and_then(|it| it.parse().ok()).map_or((0.0, 0), |number| (number, end))
}

/// Returns the number at the start of `text` and its length, also accepting `0x1F` and `017`. Used for constants in
/// programs and for `strtonum`.
pub(crate) fn constant_prefix(text: &[u8]) -> (f64, usize) {
    let whole = |start: usize, radix: u32| {
        let digits = text[start..].iter().map_while(|digit| char::from(*digit).to_digit(radix));
        digits.fold((0.0, start), |(sum, end), digit| (sum * f64::from(radix) + f64::from(digit), end + 1))
    };
    let decimal = decimal_prefix(text);
    match text {
        [b'0', b'x' | b'X', digit, ..] if digit.is_ascii_hexdigit() => whole(2, 16),
        [b'0', ..] if whole(0, 8).1 == decimal.1 => whole(0, 8),
        _ => decimal,
    }
}
