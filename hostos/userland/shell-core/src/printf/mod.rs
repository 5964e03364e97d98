//! The formats of `printf`.

mod float;
mod layout;

use layout::Layout;

use crate::escapes::{self, Dialect};
use crate::text::{self, show};
use crate::{Bytes, Error, Host, Result, assign, quote};

/// The largest width or precision.
const MAX_WIDTH: u128 = 100_000_000;

/// Formats the arguments, repeating the format until all are used. Returns the output and whether formatting succeeded.
/// Errors are reported to the host instead of being returned, because the output produced before an error must still be
/// printed.
pub fn format(host: &mut dyn Host, format: &[u8], arguments: &[Bytes]) -> (Bytes, bool) {
    let mut formatter = Formatter { host, arguments, out: Bytes::new(), is_valid: true };
    loop {
        let before = formatter.arguments.len();
        if let Err(error) = formatter.pass(format) {
            formatter.fail(&error);
            break;
        }
        if [0, before].contains(&formatter.arguments.len()) {
            break;
        }
    }
    (formatter.out, formatter.is_valid)
}

struct Formatter<'a> {
    host: &'a mut dyn Host,
    arguments: &'a [Bytes],
    out: Bytes,
    is_valid: bool,
}

impl<'a> Formatter<'a> {
    fn pass(&mut self, mut format: &[u8]) -> Result<()> {
        while let Some(&byte) = format.split_off_first() {
            match byte {
                b'\\' => escapes::decode_one(&mut format, Dialect::Format, &mut self.out),
                b'%' if format.starts_with(b"%") => self.out.extend(format.split_off_first()),
                b'%' => {
                    let converted = self.conversion(&mut format)?;
                    self.out.extend(converted);
                }
                _ => self.out.push(byte),
            }
        }
        Ok(())
    }

    fn conversion(&mut self, format: &mut &[u8]) -> Result<Bytes> {
        let layout = self.layout(format)?;
        let letter = *format.split_off_first().ok_or_else(|| Error::new("`%': missing format character"))?;
        Ok(match letter {
            b's' => layout.text(self.argument()),
            b'c' => layout.pad(self.argument().get(..1).unwrap_or(&[0])),
            b'q' => layout.text(&quote::backslashes(self.argument(), self.host.state().encoding())),
            b'Q' => {
                layout.pad(&quote::backslashes(layout.cut(self.argument()), self.host.state().encoding()))
            }
            b'b' => {
                let mut text = Bytes::new();
                let ends_output = escapes::decode(self.argument(), Dialect::Argument, &mut text);
                if ends_output {
                    *format = &[];
                    self.arguments = &[];
                }
                layout.text(&text)
            }
            b'd' | b'i' => layout.integer(self.integer_within(i64::MIN.into()..=i64::MAX.into()), letter),
            b'u' | b'o' | b'x' | b'X' => layout.integer(self.integer(), letter),
            b'f' | b'F' | b'e' | b'E' | b'g' | b'G' => self.float(&layout, letter),
            b'(' => layout.text(&self.time(format)?),
            b'n' => {
                let target = self.argument();
                assign::text(self.host, target, text::decimal(self.out.len()))?;
                Bytes::new()
            }
            b'a' | b'A' => return Err(Error::unsupported([b'%', letter])),
            _ => return Err(Error::new(format!("`{}': invalid format character", show(&[letter])))),
        })
    }

    fn layout<'f>(&mut self, format: &mut &'f [u8]) -> Result<Layout<'f>> {
        let flags = text::take_while(format, |byte| b"-+ #0'".contains(&byte));
        let width = self.size(format)?;
        let mut precision = None;
        if let Some(rest) = format.strip_prefix(b".") {
            *format = rest;
            precision = usize::try_from(self.size(format)?).ok();
        }
        text::take_while(format, |byte| b"hjlLtz".contains(&byte));
        Ok(Layout {
            flags,
            is_left: width < 0 || flags.contains(&b'-'),
            width: width.unsigned_abs() as usize,
            precision,
        })
    }

    fn size(&mut self, format: &mut &[u8]) -> Result<i128> {
        let size = match format.strip_prefix(b"*") {
            Some(rest) => {
                *format = rest;
                self.integer()
            }
            None => digits(format, 10),
        };
        if size.unsigned_abs() > MAX_WIDTH {
            return Err(Error::new(format!("{size}: a width or precision may be at most {MAX_WIDTH}")));
        }
        Ok(size)
    }

    fn argument(&mut self) -> &'a [u8] {
        self.arguments.split_off_first().map_or(&[], Vec::as_slice)
    }

    fn integer(&mut self) -> i128 {
        self.integer_within(-i128::from(u64::MAX)..=u64::MAX.into())
    }

    /// Reads the next argument as an integer, and warns if it is outside `range`.
    fn integer_within(&mut self, range: std::ops::RangeInclusive<i128>) -> i128 {
        let argument = self.argument();
        if let [b'\'' | b'"', rest @ ..] = argument {
            let first = self.host.state().encoding().first(rest);
            return first.map_or(0, |(code, length)| if length == 1 { rest[0].into() } else { code.into() });
        }
        let (is_negative, unsigned) = split_sign(argument);
        let (radix, mut rest) = match unsigned {
            [b'0', b'x' | b'X', rest @ ..] => (16, rest),
            [b'0', ..] => (8, unsigned),
            _ => (10, unsigned),
        };
        let lacks_digits = rest.is_empty() && !argument.is_empty();
        let magnitude = digits(&mut rest, radix);
        if lacks_digits || !rest.is_empty() {
            self.fail(&Error::about(argument, "invalid number"));
        }
        let number = if is_negative { -magnitude } else { magnitude };
        if !range.contains(&number) {
            self.host.warn(&format!("printf: warning: {}: Numerical result out of range", show(argument)));
        }
        number
    }

    fn float(&mut self, layout: &Layout<'_>, letter: u8) -> Bytes {
        let argument = match self.arguments.first().map(|it| split_sign(it).1) {
            Some([b'\'' | b'"', ..] | [b'0', b'x' | b'X', ..]) => text::decimal(self.integer()),
            _ => self.argument().to_vec(),
        };
        let (is_negative, mut rest) = split_sign(&argument);
        let mut digits = float::format(
            &mut rest,
            letter.to_ascii_lowercase(),
            layout.precision.unwrap_or(6),
            layout.flags.contains(&b'#'),
        );
        if !rest.is_empty() {
            self.fail(&Error::about(&argument, "invalid number"));
        }
        if letter.is_ascii_uppercase() {
            digits.make_ascii_uppercase();
        }
        layout.number(layout.sign(is_negative), &digits, None)
    }

    fn time(&mut self, format: &mut &[u8]) -> Result<Bytes> {
        let end = format
            .windows(2)
            .position(|pair| pair == b")T")
            .ok_or_else(|| Error::new("`%(': missing `)T'"))?;
        let seconds = if self.arguments.is_empty() { -1 } else { self.integer() as i64 };
        let time = self.host.format_time(&format[..end], seconds);
        *format = &format[end + 2..];
        Ok(time)
    }

    fn fail(&mut self, error: &Error) {
        self.host.warn(&format!("printf: {error}"));
        self.is_valid = false;
    }
}

/// Returns whether a number is negative, and the text after its sign.
fn split_sign(text: &[u8]) -> (bool, &[u8]) {
    match text.trim_ascii_start() {
        [sign @ (b'-' | b'+'), rest @ ..] => (*sign == b'-', rest),
        rest => (false, rest),
    }
}

/// Removes leading digits and returns their value.
fn digits(text: &mut &[u8], radix: u32) -> i128 {
    let digit = |byte: u8| char::from(byte).to_digit(radix);
    let digits = text::take_while(text, |byte| digit(byte).is_some()).iter().filter_map(|&byte| digit(byte));
    digits.fold(0, |number: i128, digit| number.saturating_mul(radix.into()).saturating_add(digit.into()))
}
