//! Splits a line that was read into words by `IFS`, as POSIX has it for `read`.

/// A character, and whether a backslash stood before it: then it separates nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Char {
    pub(crate) char: char,
    pub(crate) escaped: bool,
}

/// How many words there may be.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Field {
    All,
    /// So many; the last one is the rest of the line.
    Last(usize),
}

pub(crate) fn text(chars: &[Char]) -> String {
    chars.iter().map(|char| char.char).collect()
}

pub(crate) fn fields(line: &[Char], ifs: &str, limit: Field) -> Vec<String> {
    let splitter = Splitter { ifs };
    let mut found = Vec::new();
    let mut rest = splitter.without_leading_blanks(line);
    while !rest.is_empty() {
        let (word, after) = splitter.first(rest);
        if let Field::Last(count) = limit
            && found.len() + 1 == count
        {
            // A separator behind the last word belongs to it only if something follows.
            found.push(text(if after.is_empty() { word } else { splitter.without_trailing_blanks(rest) }));
            break;
        }
        found.push(text(word));
        rest = after;
    }
    found
}

struct Splitter<'a> {
    ifs: &'a str,
}

impl Splitter<'_> {
    fn separates(&self, char: &Char) -> bool {
        !char.escaped && self.ifs.contains(char.char)
    }

    /// Blanks count as one separator, also around another one.
    fn is_blank(&self, char: &Char) -> bool {
        self.separates(char) && matches!(char.char, ' ' | '\t' | '\n')
    }

    fn without_leading_blanks<'c>(&self, chars: &'c [Char]) -> &'c [Char] {
        let from = chars.iter().position(|char| !self.is_blank(char)).unwrap_or(chars.len());
        &chars[from..]
    }

    fn without_trailing_blanks<'c>(&self, chars: &'c [Char]) -> &'c [Char] {
        let to = chars.iter().rposition(|char| !self.is_blank(char)).map_or(0, |last| last + 1);
        &chars[..to]
    }

    /// The first word, and what stands behind its separator.
    fn first<'c>(&self, chars: &'c [Char]) -> (&'c [Char], &'c [Char]) {
        let end = chars.iter().position(|char| self.separates(char)).unwrap_or(chars.len());
        let (word, after) = chars.split_at(end);
        let after = self.without_leading_blanks(after);
        match after.first() {
            Some(char) if self.separates(char) => (word, self.without_leading_blanks(&after[1..])),
            _ => (word, after),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &str, ifs: &str, limit: Field) -> Vec<String> {
        let mut chars = Vec::new();
        let mut escaped = false;
        for char in line.chars() {
            if char == '\\' && !escaped {
                escaped = true;
            } else {
                chars.push(Char { char, escaped: std::mem::take(&mut escaped) });
            }
        }
        fields(&chars, ifs, limit)
    }

    #[test]
    fn the_last_word_is_the_rest_of_the_line() {
        assert_eq!(split("  a  b c  ", " \t\n", Field::Last(2)), ["a", "b c"]);
        assert_eq!(split("a:b:", ":", Field::Last(2)), ["a", "b"]);
        assert_eq!(split("a:b::", ":", Field::Last(2)), ["a", "b::"]);
        assert_eq!(split("a : b", ": ", Field::Last(2)), ["a", "b"]);
        assert_eq!(split("::x", ":", Field::Last(3)), ["", "", "x"]);
        assert_eq!(split(" a b ", "", Field::Last(1)), [" a b "]);
        assert_eq!(split("a\\ b c", " ", Field::Last(2)), ["a b", "c"]);
        assert_eq!(split("aöb", "ö", Field::All), ["a", "b"]);
        assert_eq!(split("a,b,,c,", ",", Field::All), ["a", "b", "", "c"]);
        assert!(split("   ", " ", Field::All).is_empty());
    }
}
