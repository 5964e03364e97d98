//! hexdump's format strings. A format is a list of units of the form `COUNT/BYTES "TEXT"`. All formats are applied to
//! the same block of input.

const ESCAPES: [(char, char); 8] = [
    ('0', '\0'),
    ('a', '\x07'),
    ('b', '\x08'),
    ('f', '\x0c'),
    ('n', '\n'),
    ('r', '\r'),
    ('t', '\t'),
    ('v', '\x0b'),
];

pub(super) struct Formats {
    lines: Vec<Vec<Unit>>,
    /// The unit with `%_A`, which is printed once, at the end.
    end: Option<Unit>,
    pub(super) block_size: usize,
}

struct Unit {
    count: Option<usize>,
    /// The number of input bytes that each repetition consumes.
    size: usize,
    /// The conversions, each with the literal text that precedes it.
    conversions: Vec<(String, Conversion)>,
    tail: String,
}

struct Conversion {
    flags: String,
    width: usize,
    precision: Option<usize>,
    /// The conversion specifier, such as `x` or `_ad`.
    kind: String,
    size: usize,
}

impl Formats {
    pub(super) fn parse(sources: &[String]) -> Result<Self, String> {
        let mut formats = Self { lines: Vec::new(), end: None, block_size: 0 };
        for source in sources {
            let mut units = Vec::new();
            let mut rest = source.trim();
            while !rest.is_empty() {
                let unit = Unit::parse(&mut rest)
                    .map_err(|problem| format!("bad format {{{source}}}: {problem}"))?;
                if unit.conversions.iter().any(|(_, it)| it.kind.starts_with("_A")) {
                    formats.end = Some(unit);
                } else {
                    units.push(unit);
                }
            }
            formats.lines.push(units);
        }
        let size = |units: &Vec<Unit>| units.iter().map(|it| it.size * it.count.unwrap_or(1)).sum::<usize>();
        formats.block_size = formats.lines.iter().map(size).max().unwrap_or(0);
        // A last unit without a count fills the block.
        for units in &mut formats.lines {
            let spare = formats.block_size - size(units);
            if let Some(last) = units.last_mut() {
                last.count.get_or_insert(1 + spare.checked_div(last.size).unwrap_or(0));
            }
        }
        Ok(formats)
    }

    pub(super) fn render(&self, block: &[u8], offset: u64) -> Vec<u8> {
        let mut out = Vec::new();
        for units in &self.lines {
            let mut at = 0;
            for unit in units {
                let count = unit.count.unwrap_or(1);
                for _ in 0..count {
                    for (text, conversion) in &unit.conversions {
                        out.extend(text.as_bytes());
                        // Positions past the end of a short block are filled with spaces.
                        if at >= block.len() && block.len() < self.block_size {
                            out.extend(vec![b' '; conversion.width]);
                        } else {
                            out.extend(
                                conversion.render(block.get(at..).unwrap_or_default(), offset + at as u64),
                            );
                        }
                        at += conversion.size;
                    }
                    out.extend(unit.tail.as_bytes());
                }
                if count > 1 && unit.tail.ends_with([' ', '\t', '\n']) {
                    out.pop();
                }
            }
        }
        out
    }

    pub(super) fn render_end(&self, offset: u64) -> Vec<u8> {
        let Some(unit) = &self.end else { return Vec::new() };
        let parts = unit.conversions.iter().flat_map(|(text, it)| text.bytes().chain(it.render(&[], offset)));
        parts.chain(unit.tail.bytes()).collect()
    }
}

impl Unit {
    fn parse(rest: &mut &str) -> Result<Self, String> {
        let unquoted = "the text must be in double quotes";
        let (head, quoted) = rest.split_once('"').ok_or(unquoted)?;
        let (mut text, following) = quoted.split_once('"').ok_or(unquoted)?;
        *rest = following;
        let (count, size) = head.split_once('/').unwrap_or((head, ""));
        let size = number(size)?;
        let mut conversions = Vec::new();
        while let Some((before, specification)) = text.split_once('%') {
            text = specification;
            conversions.push((unescape(before), Conversion::parse(&mut text, size)?));
        }
        let size = size.unwrap_or(conversions.iter().map(|(_, it)| it.size).sum());
        Ok(Self { count: number(count)?, size, conversions, tail: unescape(text) })
    }
}

impl Conversion {
    fn parse(text: &mut &str, size: Option<usize>) -> Result<Self, String> {
        let (flags, rest) = text.split_at(text.find(|c| !"-0#".contains(c)).unwrap_or(0));
        let (numbers, rest) =
            rest.split_at(rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(0));
        let (width, precision) = numbers.split_once('.').unwrap_or((numbers, ""));
        let precision = number(precision)?;
        let (length, size) = match (rest.as_bytes(), size) {
            ([b'_', b'a' | b'A', b'd' | b'o' | b'x', ..], _) => (3, 0),
            ([b'_', b'c' | b'p', ..], None | Some(1)) => (2, 1),
            ([b'c', ..], None | Some(1)) => (1, 1),
            ([b's', ..], _) => (1, size.or(precision).ok_or("%s needs a byte count")?),
            ([b'd' | b'i' | b'o' | b'u' | b'x' | b'X', ..], None | Some(1 | 2 | 4 | 8)) => {
                (1, size.unwrap_or(4))
            }
            _ => return Err(format!("%{text} is not supported, or not with this byte count")),
        };
        *text = &rest[length..];
        Ok(Self {
            flags: flags.into(),
            width: number(width)?.unwrap_or(0),
            precision,
            kind: rest[..length].into(),
            size,
        })
    }

    fn render(&self, bytes: &[u8], offset: u64) -> Vec<u8> {
        let bytes = &bytes[..self.size.min(bytes.len())];
        let value = bytes.iter().rfold(0_u64, |sum, byte| (sum << 8) | u64::from(*byte));
        let first = bytes.first().copied().unwrap_or(0);
        let text: Vec<u8> = match self.kind.as_str() {
            "c" => vec![first],
            "s" => bytes.iter().copied().take_while(|byte| *byte != 0).collect(),
            "_p" => super::printable(first).to_string().into(),
            "_c" => match ESCAPES.iter().find(|(_, character)| *character == char::from(first)) {
                Some((letter, _)) => format!("\\{letter}").into(),
                None if super::printable(first) == char::from(first) => vec![first],
                None => format!("{first:03o}").into(),
            },
            "d" | "i" => {
                let unused = 64 - 8 * self.size;
                let signed = (value << unused).cast_signed() >> unused;
                self.integer(if signed < 0 { "-" } else { "" }, signed.unsigned_abs())
            }
            _ => self.integer("", if self.size == 0 { offset } else { value }),
        };
        let padding = vec![b' '; self.width.saturating_sub(text.len())];
        if self.flags.contains('-') { [text, padding].concat() } else { [padding, text].concat() }
    }

    fn integer(&self, sign: &str, value: u64) -> Vec<u8> {
        let (base, digits) = match self.kind.chars().next_back() {
            Some('x') => ("0x", format!("{value:x}")),
            Some('X') => ("0X", format!("{value:X}")),
            Some('o') => ("0", format!("{value:o}")),
            _ => (sign, value.to_string()),
        };
        let prefix = if self.flags.contains('#') && value != 0 { base } else { sign };
        let has_zeros = self.flags.contains('0') && !self.flags.contains('-');
        let least =
            self.precision.unwrap_or(if has_zeros { self.width.saturating_sub(prefix.len()) } else { 0 });
        format!("{prefix}{digits:0>least$}").into()
    }
}

fn number(text: &str) -> Result<Option<usize>, String> {
    match text.trim() {
        "" => Ok(None),
        text => text
            .parse::<u16>()
            .map(|it| Some(it.into()))
            .map_err(|_| format!("`{text}` is not a number up to 65535")),
    }
}

fn unescape(text: &str) -> String {
    let mut characters = text.chars();
    let escaped = |letter| {
        ESCAPES.iter().find(|(known, _)| *known == letter).map_or(letter, |(_, character)| *character)
    };
    std::iter::from_fn(|| match characters.next()? {
        '\\' => characters.next().map(escaped),
        other => Some(other),
    })
    .collect()
}
