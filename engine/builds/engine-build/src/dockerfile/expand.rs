//! Expands variables and removes quotes and escapes in Dockerfile arguments, following Docker's shell lexer.

use super::pattern::Pattern;

/// How deep substitutions may be nested.
const DEEPEST: usize = 100;
/// The maximum number of bytes that substitutions may add to one word. The kernel does not pass larger variables to a
/// program.
const LARGEST: usize = 128 << 10;

/// Expands words using a list of `NAME=value` pairs. If a name is repeated, the first value wins.
pub struct Expander<'a> {
    pub escape: char,
    pub environment: &'a [String],
}

impl Expander<'_> {
    /// Expands one word: removes quotes, substitutes variables and preserves white space.
    pub fn word(&self, text: &str) -> Result<String, String> {
        let mut scan = Scan::new(text, self);
        let result = scan.until(None).map_err(|reason| format!("failed to process {text:?}: {reason}"))?;
        Ok(result)
    }

    /// Expands text like [`Expander::word`], then splits it at unquoted white space.
    pub fn words(&self, text: &str) -> Result<Vec<String>, String> {
        let mut scan = Scan::new(text, self);
        scan.until(None).map_err(|reason| format!("failed to process {text:?}: {reason}"))?;
        Ok(scan.words.finish())
    }

    /// Expands the body of a here-document: substitutes variables and preserves quotes.
    pub(crate) fn document(&self, text: &str) -> Result<String, String> {
        let mut scan = Scan { keeps_quotes: true, ..Scan::new(text, self) };
        scan.until(None).map_err(|reason| format!("failed to process {text:?}: {reason}"))
    }

    /// Expands text for display: substitutes `$NAME` and `${NAME}` if the variable is set, and changes nothing else.
    pub(crate) fn shown(&self, text: &str) -> String {
        let mut pieces = text.split('$');
        let mut shown = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let end = piece.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(piece.len());
            let braced = piece.strip_prefix('{').and_then(|inner| inner.split_once('}'));
            let (name, rest) = braced.unwrap_or(piece.split_at(end));
            let is_literal = shown.ends_with(self.escape) || shown.matches('\'').count() % 2 == 1;
            match self.value(name) {
                Some(value) if !is_literal => shown.extend([value, rest]),
                _ => shown.extend(["$", piece]),
            }
        }
        shown
    }

    pub(crate) fn value(&self, name: &str) -> Option<&str> {
        self.environment
            .iter()
            .find_map(|pair| pair.split_once('=').filter(|(key, _)| *key == name).map(|(_, v)| v))
    }
}

#[derive(Default)]
struct Words {
    done: Vec<String>,
    current: Option<String>,
}

impl Words {
    fn raw(&mut self, text: &str) {
        self.current.get_or_insert_default().push_str(text);
    }

    fn split(&mut self, text: &str) {
        for c in text.chars() {
            if c.is_whitespace() {
                self.done.extend(self.current.take());
            } else {
                self.current.get_or_insert_default().push(c);
            }
        }
    }

    fn finish(mut self) -> Vec<String> {
        self.done.extend(self.current);
        self.done
    }
}

struct Scan<'a, 'b> {
    rest: &'a str,
    expander: &'b Expander<'b>,
    words: Words,
    /// Whether escapes are preserved, which is needed inside a pattern.
    keeps_escapes: bool,
    keeps_quotes: bool,
    depth: usize,
    /// Bytes that substitutions have produced.
    produced: usize,
}

impl<'a, 'b> Scan<'a, 'b> {
    fn new(rest: &'a str, expander: &'b Expander<'b>) -> Self {
        Self {
            rest,
            expander,
            words: Words::default(),
            keeps_escapes: false,
            keeps_quotes: false,
            depth: 0,
            produced: 0,
        }
    }

    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn next(&mut self) -> Option<char> {
        let c = self.peek()?;
        self.rest = &self.rest[c.len_utf8()..];
        Some(c)
    }

    fn until(&mut self, stop: Option<char>) -> Result<String, String> {
        let mut result = String::new();
        while let Some(c) = self.peek() {
            if stop == Some(c) {
                self.next();
                return Ok(result);
            }
            match c {
                '\'' if !self.keeps_quotes => {
                    let text = self.single_quoted()?;
                    self.words.raw(&text);
                    result.push_str(&text);
                }
                '"' if !self.keeps_quotes => {
                    let text = self.double_quoted()?;
                    self.words.raw(&text);
                    result.push_str(&text);
                }
                '$' => {
                    let text = self.dollar()?;
                    self.words.split(&text);
                    result.push_str(&text);
                }
                _ => {
                    self.next();
                    if c == self.expander.escape {
                        if self.keeps_escapes {
                            result.push(c);
                        }
                        let Some(escaped) = self.next() else { break };
                        self.words.raw(escaped.encode_utf8(&mut [0; 4]));
                        result.push(escaped);
                    } else {
                        self.words.split(c.encode_utf8(&mut [0; 4]));
                        result.push(c);
                    }
                }
            }
        }
        match stop {
            Some(stop) => Err(format!("unexpected end of statement while looking for matching {stop}")),
            None => Ok(result),
        }
    }

    fn single_quoted(&mut self) -> Result<String, String> {
        self.next();
        let Some((inside, rest)) = self.rest.split_once('\'') else {
            return Err("unexpected end of statement while looking for matching single-quote".into());
        };
        self.rest = rest;
        Ok(inside.to_owned())
    }

    fn double_quoted(&mut self) -> Result<String, String> {
        self.next();
        let mut result = String::new();
        loop {
            match self.peek() {
                None => {
                    return Err("unexpected end of statement while looking for matching double-quote".into());
                }
                Some('"') => {
                    self.next();
                    return Ok(result);
                }
                Some('$') => result.push_str(&self.dollar()?),
                Some(c) => {
                    self.next();
                    if c == self.expander.escape {
                        if self.keeps_escapes {
                            result.push(c);
                        }
                        match self.peek() {
                            None => continue,
                            Some(escaped) if escaped == '"' || escaped == '$' || escaped == c => {
                                self.next();
                                result.push(escaped);
                                continue;
                            }
                            Some(_) => {}
                        }
                    }
                    result.push(c);
                }
            }
        }
    }

    fn dollar(&mut self) -> Result<String, String> {
        if self.depth == DEEPEST {
            return Err(format!("substitutions are nested more than {DEEPEST} deep"));
        }
        let before = self.produced;
        self.depth += 1;
        let value = self.substitution()?;
        self.depth -= 1;
        self.produced = before + value.len();
        if self.produced > LARGEST { Err(too_large()) } else { Ok(value) }
    }

    fn substitution(&mut self) -> Result<String, String> {
        self.next();
        if self.peek() != Some('{') {
            let name = self.name();
            if name.is_empty() {
                return Ok("$".into());
            }
            return Ok(self.expander.value(&name).unwrap_or_default().to_owned());
        }
        self.next();
        match self.peek() {
            None => return Err("syntax error: missing '}'".into()),
            Some('{' | '}' | ':') => return Err("syntax error: bad substitution".into()),
            _ => {}
        }
        let name = self.name();
        let value = self.expander.value(&name).map(str::to_owned);
        match self.next() {
            Some('}') => Ok(value.unwrap_or_default()),
            Some(':') => {
                let modifier = self.next();
                self.modified(&name, value, modifier, true)
            }
            Some(modifier @ ('+' | '-' | '?' | '#' | '%')) => {
                self.modified(&name, value, Some(modifier), false)
            }
            Some('/') => self.replaced(&value.unwrap_or_default()),
            _ => Err("missing ':' in substitution".into()),
        }
    }

    /// Expands `${name:-word}` and similar forms. The word may contain variables. With the colon, an empty variable
    /// counts as unset.
    fn modified(
        &mut self,
        name: &str,
        value: Option<String>,
        modifier: Option<char>,
        colon: bool,
    ) -> Result<String, String> {
        let word = self.part('}', matches!(modifier, Some('#' | '%')))?;
        let full = value.clone().filter(|value| !colon || !value.is_empty());
        match modifier {
            Some('+') => Ok(full.map_or(String::new(), |_| word)),
            Some('-') => Ok(full.unwrap_or(word)),
            Some('?') => match (full, value) {
                (Some(full), _) => Ok(full),
                (None, None) => Err(complaint(name, &word, "is not allowed to be unset")),
                (None, Some(_)) => Err(complaint(name, &word, "is not allowed to be empty")),
            },
            Some(mark @ ('#' | '%')) => {
                let (pattern, longest) = match word.strip_prefix(mark) {
                    Some(pattern) => (pattern, true),
                    None => (word.as_str(), false),
                };
                let pattern = Pattern::new(pattern).map_err(in_substitution(pattern))?;
                let value = value.unwrap_or_default();
                Ok(match mark {
                    '#' => pattern.without_prefix(&value, longest).to_owned(),
                    _ => pattern.without_suffix(&value, longest).to_owned(),
                })
            }
            other => Err(format!("unsupported modifier ({}) in substitution", other.unwrap_or(' '))),
        }
    }

    /// Expands `${name/pattern/replacement}`. Two slashes after the name replace all occurrences.
    fn replaced(&mut self, value: &str) -> Result<String, String> {
        let all = self.peek() == Some('/');
        if all {
            self.next();
        }
        let pattern = self.part('/', true)?;
        let replacement = self.part('}', true)?;
        let pattern = Pattern::new(&pattern).map_err(in_substitution(&pattern))?;
        if all && pattern.count(value).saturating_mul(replacement.len()) > LARGEST {
            return Err(too_large());
        }
        Ok(pattern.replace(value, &replacement, all))
    }

    /// Reads one operand of a substitution, up to `end`. The operand is not added to the list of words collected for
    /// the line.
    fn part(&mut self, end: char, keeps_escapes: bool) -> Result<String, String> {
        let words = std::mem::take(&mut self.words);
        let outer = std::mem::replace(&mut self.keeps_escapes, keeps_escapes);
        let part = self.until(Some(end)).map_err(|reason| match (self.rest.is_empty(), end) {
            (true, '/') => "syntax error: missing '/' in ${}".to_owned(),
            (true, _) => format!("syntax error: missing '{end}'"),
            (false, _) => reason,
        });
        self.words = words;
        self.keeps_escapes = outer;
        part
    }

    /// Reads a variable's name, a number, or one of the shell's special parameters.
    fn name(&mut self) -> String {
        let take = |text: &str, fits: fn(char) -> bool| text.find(|c| !fits(c)).unwrap_or(text.len());
        let length = match self.peek() {
            Some(c) if c.is_ascii_digit() => take(self.rest, |c| c.is_ascii_digit()),
            Some('@' | '*' | '#' | '?' | '-' | '$' | '!') => 1,
            _ => take(self.rest, |c| c.is_alphanumeric() || c == '_'),
        };
        let (name, rest) = self.rest.split_at(length);
        self.rest = rest;
        name.to_owned()
    }
}

fn too_large() -> String {
    format!("variables expand to more than {} KiB", LARGEST >> 10)
}

fn in_substitution(pattern: &str) -> impl FnOnce(String) -> String {
    move |reason| format!("invalid pattern ({pattern}) in substitution: {reason}")
}

fn complaint(name: &str, word: &str, default: &str) -> String {
    format!("{name}: {}", if word.is_empty() { default } else { word })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_expand_as_dockers() {
        let environment: Vec<String> =
            ["A=1", "E=", "S=x y", "A=2", "F=a.b.tar.gz", "P=/usr/lib", "U=**b"].map(str::to_owned).to_vec();
        let expander = Expander { escape: '\\', environment: &environment };
        let cases = [
            ("$A-${A}", "1-1"),
            ("$N.${N}", "."),
            ("${N:-d$A}", "d1"),
            ("${E:-d}", "d"),
            ("${A:+w}", "w"),
            ("${N:+w}", ""),
            ("'$A'", "$A"),
            ("\"$A\\$A\\x\"", "1$A\\x"),
            ("\\$A", "$A"),
            ("a$", "a$"),
            ("$S", "x y"),
            ("${N-w} ${E-w} ${E:-w}", "w  w"),
            ("${N+w} ${E+w} ${E:+w}", " w "),
            ("${F#*.}-${F##*.}", "b.tar.gz-gz"),
            ("${F%.*}-${F%%.*}", "a.b.tar-a"),
            ("${F#x}${F%?}", "a.b.tar.gza.b.tar.g"),
            ("${F/./_} ${F//./_} ${F//[.]/}", "a_b.tar.gz a_b_tar_gz a.b.tar.gz"),
            ("${P//\\//-}", "-usr-lib"),
            ("${F/$A/}${F/tar/$A}", "a.b.tar.gza.b.1.gz"),
            ("${U#\\*}${U/\\*/x}", "*bx*b"),
        ];
        for (text, expected) in cases {
            assert_eq!(expander.word(text).as_deref(), Ok(expected), "{text}");
        }
        assert_eq!(expander.words("$S 'a b' z"), Ok(vec!["x".into(), "y".into(), "a b".into(), "z".into()]));
    }

    #[test]
    fn expansion_is_bounded() {
        let expander = Expander { escape: '\\', environment: &[format!("A={}", "x".repeat(100_000))] };
        assert_eq!(expander.word("${N:-${N:-$A}}").map(|word| word.len()), Ok(100_000));
        for text in ["$A$A", "\"$A$A\"", "${A//x/$A}"] {
            assert!(expander.word(text).unwrap_err().ends_with("more than 128 KiB"), "{text}");
        }
        assert!(expander.word(&"${B:-".repeat(100_000)).unwrap_err().ends_with("more than 100 deep"));
    }

    #[test]
    fn errors_are_dockers() {
        let expander = Expander { escape: '\\', environment: &[] };
        let cases = [
            ("${x", "failed to process \"${x\": missing ':' in substitution"),
            ("${x:?no}", "failed to process \"${x:?no}\": x: no"),
            ("${x:?}", "failed to process \"${x:?}\": x: is not allowed to be unset"),
            ("${}", "failed to process \"${}\": syntax error: bad substitution"),
            ("${x:-a", "failed to process \"${x:-a\": syntax error: missing '}'"),
            ("${x/a}", "failed to process \"${x/a}\": syntax error: missing '/' in ${}"),
            ("${x:y}", "failed to process \"${x:y}\": unsupported modifier (y) in substitution"),
            (
                "${x#\\a}",
                "failed to process \"${x#\\\\a}\": invalid pattern (\\a) in substitution: invalid escape '\\a'",
            ),
        ];
        for (text, expected) in cases {
            assert_eq!(expander.word(text), Err(expected.to_owned()));
        }
    }
}
