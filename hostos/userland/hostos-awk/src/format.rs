//! Implements `printf` and the conversion of numbers to text.

use std::rc::Rc;

use posix_regex::Encoding;

use crate::value::{Text, Value};
use crate::{Error, shown};

const MAX_WIDTH: usize = 100_000_000;
const MAX_DECIMALS: usize = 10_000;

/// Converts a value to text. `format` is `CONVFMT` or `OFMT`, and does not apply to integers.
pub(crate) fn to_text(value: &Value, format: &Value) -> Text {
    Rc::new(match *value {
        Value::Text(ref text) | Value::Input(ref text) => return text.clone(),
        Value::Unset => Vec::new(),
        Value::Number(number) if !number.is_finite() => not_finite(number).into(),
        Value::Number(number) if number.fract() == 0.0 => integer(number).into(),
        Value::Number(number) => {
            let custom = match format {
                Value::Text(format) | Value::Input(format) => {
                    printf(format, std::slice::from_ref(value), &Value::Unset, Encoding::Bytes).ok()
                }
                _ => None,
            };
            custom.unwrap_or_else(|| general(number, 6, false).into())
        }
    })
}

fn integer(number: f64) -> String {
    if number.abs() < 1e18 { (number as i64).to_string() } else { format!("{number:.0}") }
}

fn not_finite(number: f64) -> String {
    format!(
        "{}{}",
        if number.is_sign_negative() { '-' } else { '+' },
        if number.is_nan() { "nan" } else { "inf" }
    )
}

/// The flags, width and precision of one `printf` conversion.
#[derive(Default)]
struct Specification {
    flags: Vec<u8>,
    width: usize,
    precision: Option<usize>,
}

/// Formats values for `printf`. `conversion_format` is the value of `CONVFMT`.
pub(crate) fn printf(
    format: &[u8],
    values: &[Value],
    conversion_format: &Value,
    encoding: Encoding,
) -> Result<Vec<u8>, Error> {
    let failed = |problem: &str| Error::Failed(format!("{problem} in the format {:?}", shown(format)));
    let mut rest = format;
    let mut values = values.iter();
    let mut out = Vec::new();
    let mut next_value = || values.next().ok_or_else(|| failed("not enough arguments for the conversions"));
    while let Some(at) = rest.iter().position(|byte| *byte == b'%') {
        out.extend_from_slice(&rest[..at]);
        let written = &rest[at..];
        rest = &written[1..];
        let specification = Specification::take(&mut rest, || Ok(next_value()?.to_number()))?;
        let Specification { width, precision, .. } = specification;
        let letter = rest.split_off_first().copied().unwrap_or(0);
        if width > MAX_WIDTH || letter != b's' && precision > Some(MAX_DECIMALS) {
            return Err(failed(&format!("a width above {MAX_WIDTH} or a precision above {MAX_DECIMALS}")));
        }
        let body = match letter {
            b'c' => character(next_value()?, encoding),
            b's' => {
                let text = to_text(next_value()?, conversion_format);
                let length = precision.map_or(text.len(), |max_chars| {
                    encoding.chars(&text).take(max_chars).map(<[u8]>::len).sum()
                });
                text[..length].to_vec()
            }
            b'd' | b'i' | b'o' | b'u' | b'x' | b'X' | b'e' | b'E' | b'f' | b'F' | b'g' | b'G' => {
                let mut text = specification.number(letter.to_ascii_lowercase(), next_value()?.to_number());
                if letter.is_ascii_uppercase() {
                    text.make_ascii_uppercase();
                }
                text.into_bytes()
            }
            b'a' | b'A' | b'$' => return Err(failed("`%a` and `%1$s` are not supported")),
            _ => {
                out.extend_from_slice(if letter == b'%' {
                    b"%"
                } else {
                    &written[..written.len() - rest.len()]
                });
                continue;
            }
        };
        let padding = std::iter::repeat_n(b' ', width.saturating_sub(encoding.count(&body)));
        if specification.has(b'-') {
            out.extend(body.into_iter().chain(padding));
        } else {
            out.extend(padding.chain(body));
        }
    }
    out.extend_from_slice(rest);
    Ok(out)
}

fn character(value: &Value, encoding: Encoding) -> Vec<u8> {
    let mut bytes = Vec::new();
    match (value.as_number(), value) {
        (None, Value::Text(text) | Value::Input(text)) => {
            bytes.extend(encoding.chars(text).next().unwrap_or(b"\0"))
        }
        _ => encoding.push(value.to_number() as i64 as u32, &mut bytes),
    }
    bytes
}

impl Specification {
    /// Parses the specification that follows a `%`. `star` supplies the value for a `*`.
    fn take(rest: &mut &[u8], mut star: impl FnMut() -> Result<f64, Error>) -> Result<Self, Error> {
        fn take_any<'a>(rest: &mut &'a [u8], bytes: &[u8]) -> &'a [u8] {
            rest.split_off(..rest.iter().take_while(|byte| bytes.contains(byte)).count()).unwrap_or_default()
        }
        let mut count = |rest: &mut &[u8]| match rest.strip_prefix(b"*") {
            Some(after) => {
                *rest = after;
                star()
            }
            None => Ok(take_any(rest, b"0123456789")
                .iter()
                .fold(0.0, |sum, it| sum * 10.0 + f64::from(it - b'0'))),
        };
        let mut new = Self { flags: take_any(rest, b"-+ #0'").to_vec(), ..Self::default() };
        let width = count(rest)?;
        new.flags.extend((width < 0.0).then_some(b'-'));
        new.width = width.abs() as usize;
        if !take_any(rest, b".").is_empty() {
            new.precision = Some(count(rest)?).filter(|it| *it >= 0.0).map(|it| it as usize);
        }
        take_any(rest, b"hlLjtz");
        Ok(new)
    }

    fn has(&self, flag: u8) -> bool {
        self.flags.contains(&flag)
    }

    /// Formats a number with its sign and leading zeros, but without space padding.
    fn number(&self, letter: u8, number: f64) -> String {
        if !number.is_finite() {
            return not_finite(number);
        }
        let sign = |is_negative| match (is_negative, self.has(b'+'), self.has(b' ')) {
            (true, _, _) => "-",
            (_, true, _) => "+",
            (_, _, true) => " ",
            _ => "",
        };
        let is_alternate = self.has(b'#');
        let whole = number.trunc();
        let decimals = self.precision.unwrap_or(6);
        let bits = if whole < 0.0 { whole as i64 as u64 } else { whole as u64 };
        let fits = (i64::MIN as f64..u64::MAX as f64).contains(&whole);
        let (prefix, mut digits) = match letter {
            b'd' | b'i' => (sign(whole < 0.0), integer(whole.abs())),
            b'u' if fits => ("", bits.to_string()),
            b'o' if fits => ("", format!("{}{bits:o}", if is_alternate && bits > 0 { "0" } else { "" })),
            b'x' if fits => (if is_alternate && bits > 0 { "0x" } else { "" }, format!("{bits:x}")),
            b'e' => (sign(number.is_sign_negative()), scientific(number.abs(), decimals)),
            b'f' => (sign(number.is_sign_negative()), format!("{:.decimals$}", number.abs())),
            _ => (sign(number.is_sign_negative()), general(number.abs(), decimals, is_alternate)),
        };
        let is_integer = b"diuox".contains(&letter);
        if is_alternate && !is_integer && !digits.contains('.') {
            digits.insert(digits.find('e').unwrap_or(digits.len()), '.');
        }
        let least_digits = match self.precision {
            Some(0) if is_integer && whole == 0.0 && !is_alternate => return prefix.into(),
            Some(precision) if is_integer => precision,
            _ if self.has(b'0') && !self.has(b'-') => self.width.saturating_sub(prefix.len()),
            _ => 0,
        };
        [prefix, &"0".repeat(least_digits.saturating_sub(digits.len())), &digits].concat()
    }
}

/// Formats a number for `%e`.
fn scientific(number: f64, decimals: usize) -> String {
    let (mantissa, exponent) = mantissa_and_exponent(number, decimals);
    format!("{mantissa}e{exponent:+03}")
}

fn mantissa_and_exponent(number: f64, decimals: usize) -> (String, i64) {
    let text = format!("{number:.decimals$e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    (mantissa.to_owned(), exponent.parse().unwrap_or(0))
}

/// Formats a number for `%g`.
fn general(number: f64, precision: usize, keeps_zeros: bool) -> String {
    let decimals = precision.saturating_sub(1);
    let (mantissa, exponent) = mantissa_and_exponent(number, decimals);
    let (digits, suffix) = match usize::try_from(decimals as i64 - exponent) {
        Ok(decimals) if exponent >= -4 => (format!("{number:.decimals$}"), String::new()),
        _ => (mantissa, format!("e{exponent:+03}")),
    };
    let is_trimmed = digits.contains('.') && !keeps_zeros;
    [if is_trimmed { digits.trim_end_matches('0').trim_end_matches('.') } else { &digits }, &suffix].concat()
}
