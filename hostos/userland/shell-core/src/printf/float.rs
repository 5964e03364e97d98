//! Formats `%f`, `%e` and `%g`. Bash converts the number to a `long double` with 64 significant bits, and an `f64`
//! would round differently. This module therefore rounds the decimal digits directly, and consults the binary value
//! only to break a tie.

use crate::text::take_while;

/// The largest decimal exponent of a `long double`.
const MAX_EXPONENT: i64 = 4932;

/// Consumes the unsigned number at the start of `text`, and formats it. `keeps_point` is true if the conversion has the
/// flag `#`.
pub(super) fn format(text: &mut &[u8], letter: u8, precision: usize, keeps_point: bool) -> String {
    if let Some(name) =
        ["inf", "infinity", "nan"].iter().find(|name| text.eq_ignore_ascii_case(name.as_bytes()))
    {
        *text = &[];
        return name[..3].to_owned();
    }
    let mut number = Decimal::read(text);
    if number.point > MAX_EXPONENT {
        return "inf".to_owned();
    }
    let precision = precision as i64;
    let significant = match letter {
        b'f' => number.point + precision,
        b'e' => precision + 1,
        _ => precision.max(1),
    };
    number.round(significant);
    let exponent = number.point - 1;
    let is_scientific = letter == b'e' || (letter == b'g' && !(-4..significant).contains(&exponent));
    let point = if is_scientific { 1 } else { number.point };
    let whole = number.text(point.min(1) - 1..point);
    let fraction = number.text(point..if letter == b'f' { point + precision } else { significant });
    let fraction = if letter == b'g' && !keeps_point { fraction.trim_end_matches('0') } else { &fraction };
    let separator = if fraction.is_empty() && !keeps_point { "" } else { "." };
    let suffix = if is_scientific { format!("e{exponent:+03}") } else { String::new() };
    format!("{whole}{separator}{fraction}{suffix}")
}

/// A decimal number with the value `0.DIGITS * 10^point`.
struct Decimal {
    /// The decimal digits (0 to 9), without leading or trailing zeros.
    digits: Vec<u8>,
    point: i64,
}

impl Decimal {
    fn read(text: &mut &[u8]) -> Self {
        let mut digits = take_while(text, |byte| byte.is_ascii_digit()).to_vec();
        let mut point = digits.len() as i64;
        if let Some(rest) = text.strip_prefix(b".") {
            *text = rest;
            digits.extend(take_while(text, |byte| byte.is_ascii_digit()));
        }
        if let [b'e' | b'E', rest @ ..] = text
            && let Some(exponent) = crate::text::number::<i32>(rest)
        {
            point += i64::from(exponent);
            *text = &[];
        }
        let is_significant = |&digit: &u8| digit != b'0';
        match digits.iter().position(is_significant).zip(digits.iter().rposition(is_significant)) {
            Some((first, last)) => Self {
                digits: digits[first..=last].iter().map(|digit| digit - b'0').collect(),
                point: point - first as i64,
            },
            None => Self { digits: Vec::new(), point: 1 },
        }
    }

    fn digit(&self, index: i64) -> u8 {
        usize::try_from(index).ok().and_then(|index| self.digits.get(index).copied()).unwrap_or(0)
    }

    fn text(&self, range: std::ops::Range<i64>) -> String {
        range.map(|index| char::from(b'0' + self.digit(index))).collect()
    }

    fn round(&mut self, kept: i64) {
        let is_tie = self.digit(kept) == 5 && self.digits.len() as i64 == kept + 1;
        let goes_up = match is_tie {
            true => self.is_larger_in_binary().unwrap_or(self.digit(kept - 1) % 2 == 1),
            false => self.digit(kept) >= 5,
        };
        self.digits.truncate(kept.max(0) as usize);
        if !goes_up {
            return;
        }
        match self.digits.iter().rposition(|&digit| digit < 9) {
            Some(last) => {
                self.digits.truncate(last + 1);
                self.digits[last] += 1;
            }
            None => *self = Self { digits: vec![1], point: self.point + 1 },
        }
    }

    /// Returns whether the nearest `long double` is greater than this number. Returns `None` if the two are equal, or
    /// if the number has too many digits to compare.
    fn is_larger_in_binary(&self) -> Option<bool> {
        let length = self.digits.len() as i64;
        let numerator = u128::from(self.text(0..length).parse::<u64>().ok()?);
        let denominator = u128::from(10_u64.checked_pow(u32::try_from(length - self.point).ok()?)?);
        let mut scaled = numerator;
        while scaled / denominator < 1 << 63 {
            scaled *= 2;
        }
        let remainder = scaled % denominator;
        (remainder != 0).then_some(remainder * 2 > denominator)
    }
}
