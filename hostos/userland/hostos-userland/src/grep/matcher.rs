//! Finds grep's patterns in a line. All literal patterns are searched for in a single pass.

use std::io;
use std::ops::Range;

use aho_corasick::{AhoCorasick, Input, MatchKind};
use onig::{EncodedBytes, MatchParam, RegexOptions, Region, SearchOptions, SyntaxOperator};
use posix_regex::{Encoding, Options, Regex, Syntax};

use super::{Grep, pcre};

/// The Oniguruma option that restricts `\d`, `\w`, `\s`, `\b` and `[:alpha:]` to ASCII. The Rust binding has no
/// constant for it.
const POSIX_IS_ASCII: RegexOptions = RegexOptions::from_bits_retain(1 << 19);

type Found = io::Result<Option<Range<usize>>>;

pub(super) struct Matcher {
    patterns: Vec<Pattern>,
    extent: Extent,
    pub(super) encoding: Encoding,
}

/// What a match must cover.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Any,
    Word,
    Line,
}

enum Pattern {
    Texts(AhoCorasick),
    Posix(Box<Regex>),
    /// A `-P` pattern. Lines with invalid UTF-8 are searched as bytes, because Oniguruma must not receive invalid
    /// UTF-8.
    Perl {
        text: onig::Regex,
        bytes: Option<onig::Regex>,
        is_utf8: bool,
    },
}

impl Matcher {
    pub(super) fn new(call: &Grep, sources: &[Vec<u8>]) -> io::Result<Self> {
        let encoding = Encoding::from_env();
        let extent = match (call.line_regexp, call.word_regexp) {
            (true, _) => Extent::Line,
            (false, true) => Extent::Word,
            (false, false) => Extent::Any,
        };
        if call.perl_regexp {
            let patterns = sources.iter().map(|source| perl(source, extent, call.ignore_case, encoding));
            return Ok(Self {
                patterns: patterns.collect::<io::Result<_>>()?,
                extent: Extent::Any,
                encoding,
            });
        }
        let operators: &[u8] = if call.extended_regexp { br"\.[*^$+?{(|" } else { br"\.[*^$" };
        let is_text = |source: &&Vec<u8>| {
            let is_plain = call.fixed_strings || !source.iter().any(|byte| operators.contains(byte));
            is_plain && !source.is_empty() && (source.is_ascii() || !call.ignore_case)
        };
        let (texts, expressions): (Vec<_>, Vec<_>) = sources.iter().partition(is_text);
        let mut patterns = Vec::new();
        if !texts.is_empty() {
            let mut builder = AhoCorasick::builder();
            builder.match_kind(MatchKind::LeftmostLongest).ascii_case_insensitive(call.ignore_case);
            patterns.push(Pattern::Texts(builder.build(texts).map_err(io::Error::other)?));
        }
        let mut options =
            Options::new(if call.extended_regexp { Syntax::Extended } else { Syntax::Basic }, encoding);
        options.ignore_case = call.ignore_case;
        for source in expressions {
            let source = match (call.fixed_strings, call.extended_regexp) {
                (true, _) => escaped(source, operators),
                (false, true) => without_stray_operators(source),
                (false, false) => source.clone(),
            };
            patterns.push(Pattern::Posix(Box::new(Regex::new(&source, options).map_err(io::Error::other)?)));
        }
        Ok(Self { patterns, extent, encoding })
    }

    /// Returns the number of leading bytes of `lines` that certainly contain no match.
    pub(super) fn skippable(&self, lines: &[u8]) -> usize {
        match &self.patterns[..] {
            [Pattern::Texts(texts)] => texts.find(lines).map_or(lines.len(), |found| found.start()),
            _ => 0,
        }
    }

    pub(super) fn is_match(&self, line: &[u8]) -> io::Result<bool> {
        for pattern in &self.patterns {
            let is_match = match pattern {
                Pattern::Posix(regex) if self.extent == Extent::Any => {
                    regex.is_match(line).map_err(io::Error::other)?
                }
                _ => self.find(pattern, line, 0)?.is_some(),
            };
            if is_match {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the non-empty matches in a line, choosing the leftmost-longest match each time.
    pub(super) fn matches(&self, line: &[u8]) -> io::Result<Vec<Range<usize>>> {
        let mut all = Vec::new();
        let mut from = 0;
        let mut next =
            self.patterns.iter().map(|it| self.find(it, line, 0)).collect::<io::Result<Vec<_>>>()?;
        while from < line.len() {
            for (pattern, found) in self.patterns.iter().zip(&mut next) {
                if found.as_ref().is_some_and(|found| found.start < from) {
                    *found = self.find(pattern, line, from)?;
                }
            }
            let Some(best) = next.iter().flatten().min_by_key(|it| (it.start, std::cmp::Reverse(it.end)))
            else {
                break;
            };
            if best.is_empty() {
                from = self.behind_character(line, best.start);
            } else {
                from = best.end;
                all.push(best.clone());
            }
        }
        Ok(all)
    }

    fn find(&self, pattern: &Pattern, line: &[u8], from: usize) -> Found {
        match self.extent {
            Extent::Any => pattern.find(line, from),
            Extent::Line => Ok(pattern.find(line, from)?.filter(|found| found.len() == line.len())),
            Extent::Word => self.find_word(pattern, line, from),
        }
    }

    /// Finds a whole-word match. If a match ends inside a word, shorter matches at the same position are tried before
    /// the search moves on.
    fn find_word(&self, pattern: &Pattern, line: &[u8], mut from: usize) -> Found {
        let is_word = |character: Option<&[u8]>| {
            let text = character.and_then(|bytes| str::from_utf8(bytes).ok());
            text.is_some_and(|text| text.starts_with(|c: char| c.is_alphanumeric() || c == '_'))
        };
        while from <= line.len()
            && let Some(longest) = pattern.find(line, from)?
        {
            let start = longest.start;
            let is_in_word = is_word(self.encoding.chars(&line[start.saturating_sub(4)..start]).last());
            let mut candidate = (!is_in_word).then_some(longest);
            while let Some(found) = candidate.take() {
                if !is_word(self.encoding.chars(&line[found.end..]).next()) {
                    return Ok(Some(found));
                }
                if found.len() > 1 {
                    candidate = pattern.find(&line[..found.end - 1], start)?.filter(|it| it.start == start);
                }
            }
            from = self.behind_character(line, start);
        }
        Ok(None)
    }

    fn behind_character(&self, line: &[u8], at: usize) -> usize {
        at + self.encoding.first(&line[at..]).map_or(1, |(_, length)| length)
    }
}

impl Pattern {
    fn find(&self, line: &[u8], from: usize) -> Found {
        match self {
            Self::Texts(texts) => Ok(texts.find(Input::new(line).range(from..)).map(|found| found.range())),
            Self::Posix(regex) => regex.find_at(line, from).map_err(io::Error::other),
            Self::Perl { text, bytes, is_utf8 } => match (str::from_utf8(line), bytes) {
                (_, Some(bytes)) if !is_utf8 => find_perl(bytes, EncodedBytes::ascii(line), from),
                (Ok(line), _) => find_perl(text, line, line.ceil_char_boundary(from)),
                (Err(_), Some(bytes)) => find_perl(bytes, EncodedBytes::ascii(line), from),
                (Err(_), None) => Ok(None),
            },
        }
    }
}

fn find_perl(regex: &onig::Regex, line: impl onig::EncodedChars, from: usize) -> Found {
    let mut region = Region::new();
    let end = line.len();
    let options = SearchOptions::SEARCH_OPTION_NONE;
    let found = regex.search_with_param(line, from, end, options, Some(&mut region), MatchParam::default());
    let found = found.map_err(|error| io::Error::other(error.to_string()))?;
    Ok(found.and(region.pos(0)).map(|(start, end)| start.max(from)..end))
}

fn perl(source: &[u8], extent: Extent, ignore_case: bool, encoding: Encoding) -> io::Result<Pattern> {
    let source = str::from_utf8(source).map_err(io::Error::other)?;
    let wrapped = |source: String| match extent {
        Extent::Any => source,
        Extent::Word => format!(r"(?<!\w)(?:{source})(?!\w)"),
        Extent::Line => format!("^(?:{source})$"),
    };
    let mut syntax = *onig::Syntax::perl_ng();
    // Enable `(?P<name>…)`. The crate's constant for this operator sets a bit in the wrong half of the 64-bit mask.
    syntax.enable_operators(SyntaxOperator::from_bits_retain(1 << 63));
    let options =
        if ignore_case { RegexOptions::REGEX_OPTION_IGNORECASE } else { RegexOptions::REGEX_OPTION_NONE };
    let options = options | POSIX_IS_ASCII | RegexOptions::REGEX_OPTION_CAPTURE_GROUP;
    let text = onig::Regex::with_options(&wrapped(pcre::translate(source, true)?), options, &syntax)
        .map_err(|error| io::Error::other(error.to_string()))?;
    let source = wrapped(pcre::translate(source, false)?);
    let bytes =
        onig::Regex::with_options_and_encoding(EncodedBytes::ascii(source.as_bytes()), options, &syntax).ok();
    Ok(Pattern::Perl { text, bytes, is_utf8: matches!(encoding, Encoding::Utf8) })
}

fn escaped(text: &[u8], operators: &[u8]) -> Vec<u8> {
    text.iter()
        .flat_map(|byte| operators.contains(byte).then_some(b'\\').into_iter().chain([*byte]))
        .collect()
}

/// Rewrites misplaced operators in an extended pattern, because our regex engine follows the stricter rules of `sed
/// -E`. In grep, an unmatched `)` is a literal, and so is a `{` without a count. A repetition is ignored if it has
/// nothing to repeat.
fn without_stray_operators(mut rest: &[u8]) -> Vec<u8> {
    let mut pattern = Vec::new();
    let mut depth = 0_usize;
    let mut previous = b'(';
    while let [first, following @ ..] = rest {
        let digits = following.iter().take_while(|byte| byte.is_ascii_digit() || **byte == b',').count();
        let is_count = *first == b'{' && digits > 0 && following.get(digits) == Some(&b'}');
        let length = match first {
            b'\\' => rest.len().min(2),
            b'[' => 1 + posix_regex::brackets_length(following).unwrap_or(following.len()),
            _ if is_count => digits + 2,
            _ => 1,
        };
        let token = &rest[..length];
        rest = &rest[length..];
        let is_repetition = is_count || b"*+?".contains(first);
        match first {
            _ if is_repetition && b"(|".contains(&previous) => continue,
            _ if is_repetition && b"^$".contains(&previous) => {
                // An optional anchor matches everywhere, so it is dropped.
                if b"*?".contains(first) {
                    pattern.pop();
                    previous = b'(';
                }
                continue;
            }
            b'(' => depth += 1,
            b')' if depth > 0 => depth -= 1,
            b')' | b'{' if !is_count => pattern.push(b'\\'),
            _ => {}
        }
        pattern.extend(token);
        previous = *first;
    }
    pattern
}
