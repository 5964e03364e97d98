//! Rewrites a PCRE pattern for Oniguruma, which would treat an unknown escape as a literal letter.
//!
//! Escapes and groups that mean the same in both engines pass unchanged. Others are rewritten, or rejected with an
//! error that names them.

use std::io;

pub(super) fn translate(pattern: &str, is_utf8: bool) -> io::Result<String> {
    let mut reader = Reader { rest: pattern, is_utf8, is_in_class: false };
    let mut translated = String::new();
    while let Some(character) = reader.character() {
        translated += &reader.token(character)?;
    }
    Ok(translated)
}

struct Reader<'a> {
    rest: &'a str,
    is_utf8: bool,
    is_in_class: bool,
}

impl<'a> Reader<'a> {
    fn token(&mut self, first: char) -> io::Result<String> {
        Ok(match (first, self.is_in_class) {
            ('\\', _) => self.escape()?,
            ('(', false) => self.group()?,
            ('[', false) if self.skip("[:<:]]") => r"\b(?=\w)".into(),
            ('[', false) if self.skip("[:>:]]") => r"\b(?<=\w)".into(),
            ('[', _) if self.is_at_named_class() => {
                let name = self.until("]");
                if !self.is_in_class || !name.starts_with(':') {
                    return Err(unsupported(&format!("[{name}]")));
                }
                format!("[{name}]")
            }
            ('[', false) => {
                self.is_in_class = true;
                let start = if self.skip("^") { "[^" } else { "[" };
                format!("{start}{}", if self.skip("]") { r"\]" } else { "" })
            }
            (']', true) => {
                self.is_in_class = false;
                first.into()
            }
            _ => first.into(),
        })
    }

    fn is_at_named_class(&self) -> bool {
        let name = self.rest.split(']').next().unwrap_or_default();
        name.len() > 2 && ":.=".chars().any(|mark| name.starts_with(mark) && name.ends_with(mark))
    }

    fn group(&mut self) -> io::Result<String> {
        if self.skip("?#") {
            self.until(")");
            return Ok("(?#)".into());
        }
        if self.skip("*F)") || self.skip("*FAIL)") {
            return Ok("(?!)".into());
        }
        // Oniguruma rejects the other groups that it lacks.
        if ["*", "?~", "?{", "?|", "?(?", "?(R", "?(DEFINE", "?(VERSION", "?xx"]
            .iter()
            .any(|it| self.rest.starts_with(it))
        {
            return Err(unsupported(&format!("({})", self.until(")"))));
        }
        if self.skip("?(") {
            let group = self.until(")");
            let is_bare_name = group.starts_with(|it: char| it.is_alphabetic() || it == '_');
            return Ok(if is_bare_name { format!("(?(<{group}>)") } else { format!("(?({group})") });
        }
        Ok("(".into())
    }

    fn escape(&mut self) -> io::Result<String> {
        let letter = self.character().ok_or_else(|| io::Error::other(r"\ at end of pattern"))?;
        Ok(match (letter, self.is_in_class) {
            ('Q', _) => self.until(r"\E").chars().map(literal).collect(),
            ('E', _) => String::new(),
            ('h' | 'v', true) => self.spaces(letter),
            ('h' | 'v', false) => format!("[{}]", self.spaces(letter)),
            ('H' | 'V', false) => format!("[^{}]", self.spaces(letter)),
            ('x' | 'o' | 'p' | 'P', _) if self.skip("{") => {
                format!(r"\{letter}{{{}}}", self.until("}").replace("L&", "LC"))
            }
            ('x', _) => format!(r"\x{{0{}}}", self.digits(16, 2)),
            ('p' | 'P', _) => format!(r"\{letter}{{{}}}", self.character().unwrap_or(' ')),
            ('c', _) => {
                let key = self.character().filter(char::is_ascii).ok_or_else(|| unsupported(r"\c"))?;
                format!(r"\x{{{:x}}}", u32::from(key.to_ascii_uppercase()) ^ 0x40)
            }
            ('N', _) if self.skip("{U+") => format!(r"\x{{{}}}", self.until("}")),
            ('g' | 'k', false) if self.skip("{") => format!(r"\k<{}>", self.until("}")),
            ('g' | 'k', false) if self.rest.starts_with(['<', '\'']) => format!(r"\{letter}"),
            ('g', false) if self.skip("-") => format!(r"\k<-{}>", self.digits(10, 5)),
            ('g', false) => format!(r"\k<{}>", self.digits(10, 5)),
            (_, false) if "ABGKNRXZz".contains(letter) => format!(r"\{letter}"),
            _ if letter.is_ascii_digit() || "abdDefnrsStwW".contains(letter) => format!(r"\{letter}"),
            _ if letter.is_ascii_alphabetic() => return Err(unsupported(&format!(r"\{letter}"))),
            _ => literal(letter),
        })
    }

    /// Returns the characters that `\h` or `\v` matches, as the contents of a character class.
    fn spaces(&self, letter: char) -> String {
        let (narrow, wide) = match letter {
            'h' | 'H' => (r"\t\x{20}\x{a0}", r"\x{1680}\x{180e}\x{2000}-\x{200a}\x{202f}\x{205f}\x{3000}"),
            _ => (r"\n-\r\x{85}", r"\x{2028}\x{2029}"),
        };
        format!("{narrow}{}", if self.is_utf8 { wide } else { "" })
    }

    fn character(&mut self) -> Option<char> {
        let character = self.rest.chars().next()?;
        self.rest = &self.rest[character.len_utf8()..];
        Some(character)
    }

    fn skip(&mut self, text: &str) -> bool {
        self.rest.strip_prefix(text).inspect(|rest| self.rest = rest).is_some()
    }

    fn until(&mut self, end: &str) -> &'a str {
        let (text, rest) = self.rest.split_once(end).unwrap_or((self.rest, ""));
        self.rest = rest;
        text
    }

    fn digits(&mut self, radix: u32, max_digits: usize) -> &'a str {
        let count = self.rest.chars().take(max_digits).take_while(|it| it.is_digit(radix)).count();
        let (digits, rest) = self.rest.split_at(count);
        self.rest = rest;
        digits
    }
}

fn literal(character: char) -> String {
    if character.is_ascii() { format!(r"\x{{{:x}}}", u32::from(character)) } else { character.into() }
}

fn unsupported(construct: &str) -> io::Error {
    io::Error::other(format!("`{construct}` is not supported at this place in a pattern of -P"))
}
